"""A container's /dev. `collect` runs before pivot_root, and `mount_dev` after it.

A "node" is a device file here.

Differs: no device cgroup guards the host's devices. Instead, all that an unprivileged container can
write to is mounted with `nodev`, and each device that it may use is a mount of its own.
"""

import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple

from pybernetes.linux import users
from pybernetes.linux.mounting import MS, copy_mount, is_below, mount, unmount

from ...spec import Spec
from . import mount_points

STANDARD_DEVICES = (
    "/dev/null",
    "/dev/zero",
    "/dev/full",
    "/dev/random",
    "/dev/urandom",
    "/dev/tty",
)
SYMLINKS_TO_PROC = {
    "/dev/fd": "/proc/self/fd",
    "/dev/stdin": "/proc/self/fd/0",
    "/dev/stdout": "/proc/self/fd/1",
    "/dev/stderr": "/proc/self/fd/2",
}
DIRECTORIES = ("/dev/pts", "/dev/mqueue", "/dev/shm")
CONSOLE = "/dev/console"
PTMX = "/dev/ptmx"
NEVER_THE_HOSTS = frozenset({*STANDARD_DEVICES, *SYMLINKS_TO_PROC, *DIRECTORIES, CONSOLE, PTMX})
"""The entries that are a container's own, even if it is privileged."""
TUN = "/dev/net/tun"
"""runc lets every container use this device too, but does not create it."""
TTY_GID = 5
"""The group `tty` of every distribution."""


class DevEntries(NamedTuple):
    """What /dev gets from the host, by the container's path."""

    clones: dict[str, int]
    host_devices: dict[str, os.stat_result]
    """The nodes to create for a privileged container."""


def device_flags(spec: Spec) -> int:
    """Return the mount flags of a file system on which the container may find or create devices."""
    return 0 if spec.privileged else MS.NODEV


def is_harmless(path: str) -> bool:
    """Return whether a path of the host is a device that every container may use."""
    return path in STANDARD_DEVICES or path == TUN


def collect(spec: Spec) -> DevEntries:
    """Clone the host's devices that the container gets, while their paths are still reachable."""
    host_path_by_target = {path: path for path in STANDARD_DEVICES}
    host_path_by_target.update(spec.devices)
    host_path_by_target.pop(PTMX, None)  # as in runc; the host's would create PTYs outside /dev/pts
    clones = _clone_devices(host_path_by_target, spec.scratch)
    if spec.shm:
        clones["/dev/shm"] = copy_mount(spec.shm)
    gets_all_host_devices = spec.privileged and spec.mode.is_host_root
    return DevEntries(clones, host_devices=_list_host_devices() if gets_all_host_devices else {})


def mount_dev(spec: Spec, entries: DevEntries) -> None:
    mount_points.create_for_kernel("/dev")
    options = f"mode=755,size=64m,uid={spec.first_user},gid={spec.first_user}"
    mount("tmpfs", "/dev", "tmpfs", MS.NOSUID | device_flags(spec), options)
    _link_to_proc(spec)
    for path in DIRECTORIES:
        os.mkdir(path)
    _mount_terminals(spec)
    if not (spec.mode.is_rootless and spec.host_ipc):  # only root may mount the host's queues
        mount("mqueue", "/dev/mqueue", "mqueue", MS.INERT)
    if not spec.shm:
        mount("tmpfs", "/dev/shm", "tmpfs", MS.INERT, "mode=1777,size=64m")
    for path, device in entries.host_devices.items():
        os.makedirs(os.path.dirname(path), exist_ok=True)
        _create_node(path, like=device)
    for path, clone in entries.clones.items():
        mount_points.attach(clone, path)


@contextmanager
def keeping_own_devices(spec: Spec) -> Iterator[None]:
    """Put the container's devices back on top of a volume that is mounted on /dev meanwhile.

    The volume's own nodes cannot be opened, because it has `nodev`. Nothing is created in it.
    """
    paths = (*STANDARD_DEVICES, *spec.devices, "/dev/pts", PTMX)
    clones = {path: copy_mount(path) for path in paths if is_below(path, "/dev")}
    yield
    for path, clone in clones.items():
        # A symlink in the volume must not choose which file gets covered.
        if os.path.exists(path) and os.path.realpath(path) == path:
            mount_points.attach(clone, path)
        else:
            os.close(clone)


def mount_console(spec: Spec, terminal_fd: int) -> None:
    """Make the first process's PTY the console, to which init systems write.

    Differs: runc also does so in a volume, from which the mount may propagate to the host.
    """
    is_in_volume = is_below(CONSOLE, *(volume.target for volume in spec.mounts))
    if not is_in_volume:
        mount_points.attach(copy_mount(f"/proc/self/fd/{terminal_fd}"), CONSOLE)


def _link_to_proc(spec: Spec) -> None:
    """Create /dev/stdout and its like, except where a volume takes their place, as in runc."""
    symlinks = dict(SYMLINKS_TO_PROC)
    if os.path.exists("/proc/kcore"):
        symlinks["/dev/core"] = "/proc/kcore"
    volume_targets = {os.path.normpath(volume.target) for volume in spec.mounts}
    for path, link_target in symlinks.items():
        if path not in volume_targets:
            os.symlink(link_target, path)


def _mount_terminals(spec: Spec) -> None:
    options = "newinstance,ptmxmode=0666,mode=0620"
    if users.last_ids().gid >= TTY_GID:  # without subordinate IDs, there is only one group
        options += f",gid={spec.first_user + TTY_GID}"
    mount("devpts", "/dev/pts", "devpts", MS.NOSUID | MS.NOEXEC, options)
    os.symlink("pts/ptmx", PTMX)


def _clone_devices(host_path_by_target: Mapping[str, str], scratch: str) -> dict[str, int]:
    """Return a clone of each device, by its path in the container.

    The new nodes are created in a tmpfs, which is briefly mounted on the directory `scratch`.
    """
    mount("tmpfs", scratch, "tmpfs", MS.NOSUID, "size=64k")  # the clones keep it alive
    clones = {}
    for number, (target, source) in enumerate(host_path_by_target.items()):
        clones[target] = _clone_device(source, new_node=f"{scratch}/{number}")
    unmount(scratch)
    return clones


def _clone_device(source: str, *, new_node: str) -> int:
    """Return a clone of a new node for the device `source`, or else of `source` itself.

    A new node is preferred, so that root in the container cannot chown or chmod the host's node.
    """
    device = os.stat(source)
    if not _is_device(device):
        return copy_mount(source)
    try:
        _create_node(new_node, like=device)
    except PermissionError:  # in a user namespace
        return copy_mount(source, MS.RDONLY)
    return copy_mount(new_node)


def _create_node(path: str, *, like: os.stat_result) -> None:
    os.mknod(path, like.st_mode, like.st_rdev)
    os.chown(path, like.st_uid, like.st_gid)
    os.chmod(path, stat.S_IMODE(like.st_mode))


def _list_host_devices() -> dict[str, os.stat_result]:
    devices = {}
    for directory, subdirectories, names in os.walk("/dev"):
        if directory in NEVER_THE_HOSTS:
            subdirectories.clear()
            continue
        for name in names:
            path = f"{directory}/{name}"
            info = os.lstat(path)
            if _is_device(info) and path not in NEVER_THE_HOSTS:
                devices[path] = info
    return devices


def _is_device(info: os.stat_result) -> bool:
    return stat.S_ISCHR(info.st_mode) or stat.S_ISBLK(info.st_mode)
