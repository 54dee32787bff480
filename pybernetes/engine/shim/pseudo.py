"""Mounts /proc, /sys and /dev as other container runtimes do."""

import os
import stat
from collections.abc import Sequence
from contextlib import nullcontext, suppress

from pybernetes.linux import users
from pybernetes.linux.mounting import MS, Mounted, change, copy_mount, mount, put_mount, unmount

from ..spec import Spec, StartError

Device = tuple[str, int, int]
"""The path, mode and number of a device."""
MASKED = (
    *("/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys"),
    *("/proc/latency_stats", "/proc/sched_debug", "/proc/scsi", "/proc/timer_list"),
    *("/proc/timer_stats", "/sys/devices/virtual/powercap", "/sys/firmware"),
)
"""Paths that expose information about the host or other containers."""
PROTECTED = ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger")
"""Paths that can modify the host; they are mounted read-only."""
DEVICES = ("null", "zero", "full", "random", "urandom", "tty")
LINKS = {
    "fd": "/proc/self/fd",
    "stdin": "/proc/self/fd/0",
    "stdout": "/proc/self/fd/1",
    "stderr": "/proc/self/fd/2",
    "ptmx": "pts/ptmx",
}
PRIVATE_DEVICES = [f"/dev/{name}" for name in ("pts", "shm", "mqueue", "console", *DEVICES, *LINKS)]
"""The /dev entries that are private to a container even if it is privileged."""
TTY = 5
"""The `tty` group ID in every distribution."""
CGROUPS = "/sys/fs/cgroup"
IGNORED = ("rw", "ro", "release_agent=")
"""Cgroup mount options that are omitted when the hierarchy is mounted again."""


def make_mount_point(path: str) -> None:
    """Create a mount point for a kernel file system, rejecting a symlink."""
    if os.path.islink(path):
        raise StartError(f"the image's {path} is a symlink")
    os.makedirs(path, exist_ok=True)


def make_sys(groups: Sequence[Mounted], host_sys: str, spec: Spec) -> None:
    """Mount /sys, and below it the hierarchies that `cgroup_mounts` returned."""
    flags = MS.INERT | (0 if spec.privileged else MS.RDONLY)
    make_mount_point("/sys")
    try:
        mount("sysfs", "/sys", "sysfs", flags)
    except OSError:  # rootless: in the host's network, or if parts of its /sys are masked
        if spec.mode.is_host_root:
            raise
        copy_sys(host_sys, flags)
    is_v1 = bool(groups) and groups[0].path != CGROUPS  # cgroup v1: one directory per hierarchy
    if is_v1:
        mount("tmpfs", CGROUPS, "tmpfs", MS.INERT, "mode=755,size=64k")
    for path, kind, options, *_ in groups:
        os.makedirs(path, exist_ok=True)
        # Rootless, a sandbox may forbid it. Programs then find no limits, as without cgroups.
        with suppress(OSError) if spec.mode.is_rootless else nullcontext():
            mount(kind, path, kind, flags, options)
    if is_v1:
        change(CGROUPS, MS.BIND | MS.REMOUNT | flags)


def copy_sys(host_sys: str, flags: int) -> None:
    """Show the host's /sys without /sys/fs, whose cgroup mounts could not be removed from a copy.

    In the container's cgroup namespace their roots would be `/..`, which crashes Java.
    """
    mount("tmpfs", "/sys", "tmpfs", MS.INERT, "mode=555,size=64k")
    os.makedirs(CGROUPS)
    for name in sorted(set(os.listdir(host_sys)) - {"fs"}):
        os.mkdir(f"/sys/{name}")
        put_mount(copy_mount(f"{host_sys}/{name}", MS.RDONLY), f"/sys/{name}")
    change("/sys", MS.BIND | MS.REMOUNT | flags)


def mask() -> None:
    """Mask sensitive paths and make the protected ones read-only."""
    for path in filter(os.path.exists, PROTECTED):
        mount(path, path, flags=MS.BIND | MS.REC)
        change(path, MS.BIND | MS.REMOUNT | MS.RDONLY | MS.INERT)
    for path in filter(os.path.exists, MASKED):
        if os.path.isdir(path):
            mount("tmpfs", path, "tmpfs", MS.INERT | MS.RDONLY, "size=4k")
        else:
            mount("/dev/null", path, flags=MS.BIND)


def cgroup_mounts(mounted: Sequence[Mounted]) -> list[Mounted]:
    """Return each hierarchy of the cgroup version in use, as runc."""
    mounts = []
    for path, kind, options, *_ in mounted:
        if kind in ("cgroup", "cgroup2") and path.startswith(CGROUPS):
            valid = [each for each in options.split(",") if not each.startswith(IGNORED)]
            mounts.append(Mounted(path, kind, ",".join(valid)))
    # On a hybrid host, programs that find a cgroup2 mount would look for their limits there.
    unified = [each for each in mounts if each.path == CGROUPS]
    return unified or [each for each in mounts if each.type == "cgroup"]


def devices(spec: Spec) -> dict[str, int]:
    """Return detached mounts of a container's devices, by container path.

    Where possible they are new device nodes, since root in a container may change their owner and
    mode.
    """
    sources = {**{f"/dev/{name}": f"/dev/{name}" for name in DEVICES}, **spec.devices}
    mount("tmpfs", spec.scratch, "tmpfs", MS.NOSUID | MS.NOEXEC, "size=64k")
    mount_fds = {}
    for number, (target, source) in enumerate(sources.items()):
        path, device = f"{spec.scratch}/{number}", os.stat(source)
        if not (stat.S_ISCHR(device.st_mode) or stat.S_ISBLK(device.st_mode)):
            mount_fds[target] = copy_mount(source)
            continue
        try:
            os.mknod(path, device.st_mode, device.st_rdev)
        except PermissionError:  # in a user namespace
            mount_fds[target] = copy_mount(source, MS.RDONLY)
        else:
            os.chown(path, device.st_uid, device.st_gid)
            os.chmod(path, stat.S_IMODE(device.st_mode))
            mount_fds[target] = copy_mount(path)
    unmount(spec.scratch)
    return mount_fds


def host_devices() -> list[Device]:
    """Return (path, mode, device number) of all host devices."""
    device_nodes = []
    for directory, names, files in os.walk("/dev"):
        names[:] = [each for each in names if f"{directory}/{each}" not in PRIVATE_DEVICES]
        for name in files:
            path = f"{directory}/{name}"
            info = os.lstat(path)
            is_device = stat.S_ISCHR(info.st_mode) or stat.S_ISBLK(info.st_mode)
            if is_device and path not in PRIVATE_DEVICES:
                device_nodes.append((path, info.st_mode, info.st_rdev))
    return device_nodes


def make_devices(spec: Spec, extra: Sequence[Device]) -> None:
    """Populate /dev with symlinks, private file systems, and the `extra` host devices."""
    make_mount_point("/dev")
    flags = MS.NOSUID | (0 if spec.privileged else MS.NODEV)
    owner = spec.first_user
    mount("tmpfs", "/dev", "tmpfs", flags, f"mode=755,size=64k,uid={owner},gid={owner}")
    for name, target in LINKS.items():
        os.symlink(target, f"/dev/{name}")
    for name in ("pts", "mqueue", "shm"):
        os.mkdir(f"/dev/{name}")
    group = f",gid={owner + TTY}" if users.last_ids().gid >= TTY else ""
    options = f"newinstance,ptmxmode=0666,mode=0620{group}"
    mount("devpts", "/dev/pts", "devpts", MS.NOSUID | MS.NOEXEC, options)
    if not (spec.mode.is_rootless and spec.host_ipc):  # only root may mount the host's
        mount("mqueue", "/dev/mqueue", "mqueue", MS.INERT)
    if not spec.shm:
        mount("tmpfs", "/dev/shm", "tmpfs", MS.INERT, "mode=1777,size=64m")
    for path, kind, number in extra:
        os.makedirs(os.path.dirname(path), exist_ok=True)
        os.mknod(path, kind, number)
