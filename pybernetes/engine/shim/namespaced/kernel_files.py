"""Mounts a container's /proc, /sys and /sys/fs/cgroup, after pivot_root."""

import os
from collections.abc import Sequence

from pybernetes.formats.mountinfo import Mounted
from pybernetes.linux.mounting import (
    MS,
    atime_flags,
    change,
    copy_mount,
    mount,
    mount_kernel_files,
    put_mount,
)

from ...kernel_paths import MASKED_PATHS, READ_ONLY_PATHS
from ...spec import Spec
from . import mount_points

CGROUPS = "/sys/fs/cgroup"
HOST_ONLY_OPTIONS = ("rw", "ro", "release_agent=")
"""The options of a cgroup hierarchy that are left out when it is mounted again."""


def mount_proc(*, host_atime: int) -> None:
    mount_points.create_for_kernel("/proc")
    mount_kernel_files("proc", "/proc", MS.INERT, host_atime=host_atime)


def mount_sys(spec: Spec, *, host_sys: str) -> None:
    """Mount a new sysfs, or else copy the host's, which is reachable at `host_sys`."""
    mount_points.create_for_kernel("/sys")
    host_atime = atime_flags(host_sys) if os.path.isdir(host_sys) else 0
    try:
        mount_kernel_files("sysfs", "/sys", _sys_flags(spec), host_atime=host_atime)
    except OSError:
        # Without real root, the kernel refuses a new sysfs in the host's network namespace, or if
        # parts of the host's /sys are masked.
        if spec.mode.is_host_root:
            raise
        _copy_sys(host_sys, _sys_flags(spec))


def mount_cgroups(spec: Spec, host_mounts: Sequence[Mounted]) -> None:
    """Mount the hierarchies of the cgroup version that the host uses."""
    # Of several mounts on one path, the last is visible.
    hierarchies = {
        mounted.path: mounted
        for mounted in host_mounts
        if mounted.type in ("cgroup", "cgroup2") and mounted.path.startswith(CGROUPS)
    }
    # A hybrid host's cgroup2 mount is left out, or programs would look for their limits there.
    version_1 = [hierarchy for hierarchy in hierarchies.values() if hierarchy.type == "cgroup"]
    if CGROUPS in hierarchies:
        _mount_hierarchy(hierarchies[CGROUPS], spec)
    elif version_1:
        mount("tmpfs", CGROUPS, "tmpfs", MS.INERT, "mode=755,size=64k")
        for hierarchy in version_1:
            _mount_hierarchy(hierarchy, spec)
            _link_controllers(hierarchy)


def mask() -> None:
    """Cover the paths that reveal the host, and protect those that would change it."""
    for path in filter(os.path.exists, READ_ONLY_PATHS):
        mount(path, path, flags=MS.BIND | MS.REC)
        mount_points.remount_read_only(path)
    for path in filter(os.path.exists, MASKED_PATHS):
        if os.path.isdir(path):
            mount("tmpfs", path, "tmpfs", MS.RDONLY, "size=4k")
        else:
            mount("/dev/null", path, flags=MS.BIND)


def _sys_flags(spec: Spec) -> int:
    return MS.INERT if spec.privileged else MS.INERT | MS.RDONLY


def _copy_sys(host_sys: str, flags: int) -> None:
    """Rebuild /sys from read-only mounts of the host's subdirectories, except /sys/fs.

    A copy of /sys/fs would include the host's cgroup mounts, and they could not be removed from it.
    In the container's cgroup namespace, their roots would appear as `/..`, which crashes Java.
    """
    mount("tmpfs", "/sys", "tmpfs", MS.INERT, "mode=555,size=64k")
    os.makedirs(CGROUPS)
    for name in sorted(set(os.listdir(host_sys)) - {"fs"}):
        os.mkdir(f"/sys/{name}")
        put_mount(copy_mount(f"{host_sys}/{name}", MS.RDONLY), f"/sys/{name}")
    change("/sys", MS.BIND | MS.REMOUNT | flags)


def _mount_hierarchy(hierarchy: Mounted, spec: Spec) -> None:
    host_options = hierarchy.options.split(",")
    options = [option for option in host_options if not option.startswith(HOST_ONLY_OPTIONS)]
    os.makedirs(hierarchy.path, exist_ok=True)
    try:
        mount(hierarchy.type, hierarchy.path, hierarchy.type, _sys_flags(spec), ",".join(options))
    except OSError:
        # A sandbox may forbid this mount to a rootless container. Its programs then find no limits,
        # as on a host without cgroups.
        if not spec.mode.is_rootless:
            raise


def _link_controllers(hierarchy: Mounted) -> None:
    """Let programs find a hierarchy such as `cpu,cpuacct` by the name of each controller."""
    name = os.path.basename(hierarchy.path)
    for controller in name.split(","):
        if not os.path.lexists(f"{CGROUPS}/{controller}"):
            os.symlink(name, f"{CGROUPS}/{controller}")
