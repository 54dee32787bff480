"""A host of its own for one case: processes, mounts, network and cgroups. Needs root.

Only the case's directory is writable, so a product that writes elsewhere fails.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from pybernetes.cluster import forks
from pybernetes.linux import mounting, namespaces
from pybernetes.linux.mounting import MS
from pybernetes.linux.netlink import Netlink
from tests.support.rootless_user import FIRST_ID, ID_COUNT, NOBODY

CGROUPS = Path("/sys/fs/cgroup")
MEMORY_DIRECTORIES = (Path("/run"), Path("/dev/shm"))
LOOPBACK_INDEX = 1
HOST_FILES = {
    "resolv.conf": "nameserver 127.0.0.1\n",
    "subuid": f"{NOBODY}:{FIRST_ID}:{ID_COUNT}\n",
    "subgid": f"{NOBODY}:{FIRST_ID}:{ID_COUNT}\n",
}


def run(directory: Path, main: Callable[[], int]) -> int:
    """Return the result of `main`, which runs in the sandbox. Call this in a fork.

    Whatever `main` leaves is gone afterwards, other than the files in `directory`.
    """
    cgroups = [hierarchy / directory.name for hierarchy in _hierarchies()]
    try:
        for cgroup in cgroups:
            cgroup.mkdir()
        namespaces.unshare(namespaces.PID)
        return forks.wait(forks.fork(partial(_be_init, directory, cgroups, main)))
    finally:
        for cgroup in cgroups:
            for path, _, _ in os.walk(cgroup, topdown=False):
                os.rmdir(path)


def _hierarchies() -> list[Path]:
    mounts = mounting.below(CGROUPS)
    return [Path(mount.path) for mount in mounts if mount.type in ("cgroup", "cgroup2")]


def _be_init(directory: Path, cgroups: list[Path], main: Callable[[], int]) -> int:
    """Reap orphans until `main` ends. The kernel then kills all other processes."""
    namespaces.unshare(namespaces.MOUNT | namespaces.NET | namespaces.IPC)
    _mount_all(directory, cgroups)
    with Netlink() as kernel:
        kernel.set_up(LOOPBACK_INDEX)
    player = forks.fork(main)
    while True:
        pid, status = os.wait()
        if pid == player:
            return os.waitstatus_to_exitcode(status)


def _mount_all(directory: Path, cgroups: list[Path]) -> None:
    mounting.change("/", MS.REC | MS.PRIVATE)
    mounting.mount("proc", "/proc", "proc")
    mounting.mount(str(directory), directory, flags=MS.BIND)
    for path in MEMORY_DIRECTORIES:
        mounting.mount("tmpfs", path, "tmpfs", options=f"mode={path.stat().st_mode & 0o7777:o}")
    for name, text in HOST_FILES.items():
        (directory / name).write_text(text)
        with suppress(FileNotFoundError):  # resolv.conf may be a link into /run
            mounting.mount(str(directory / name), f"/etc/{name}", flags=MS.BIND)
    for cgroup in cgroups:  # a subtree replaces each hierarchy, as in a container
        subtree = mounting.copy_mount(str(cgroup))
        mounting.unmount(cgroup.parent)
        mounting.put_mount(subtree, str(cgroup.parent))
    mounting.change("/", MS.REMOUNT | MS.BIND | MS.RDONLY)
