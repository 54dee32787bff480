"""Creates directories, files and mounts in a container's root, after pivot_root."""

import os
import stat
from collections.abc import Sequence
from contextlib import suppress

from pybernetes.linux.file_systems import is_procfs
from pybernetes.linux.mounting import MS, change, is_below, mount, opened_mount_point, put_mount_at

from ...spec import StartError

DIRECTORY_MODE = 0o755
FILE_MODE = 0o644
HOST_ORIGINALS = "/.machine"
"""Holds the host's directories that `_cover_with_tmpfs` has covered."""
REPLACEABLE_IN_PROC = (
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/slabinfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/sys/crypto/fips_enabled",
    "/proc/sys/kernel/ns_last_pid",
    "/proc/uptime",
)
"""The files that runc lets a volume cover, most of them for LXCFS.

runc also lists /proc/net/dev, but refuses it, because /proc/net is a symlink.
"""


def attach(clone: int, target: str, *, keep: Sequence[str] = ()) -> str:
    """Attach a cloned mount, creating a missing target; return the target without symlinks.

    `keep` lists the paths, such as volumes, below which `create_directory` must not mount a tmpfs.
    Raises StartError if the mount would cover the root or a part of /proc; OSError if it fails.
    """
    target = os.path.realpath(target)
    if stat.S_ISDIR(os.fstat(clone).st_mode):
        create_directory(target, keep=keep)
    elif not os.path.lexists(target):
        create_directory(os.path.dirname(target), keep=keep)
        os.close(os.open(target, os.O_CREAT | os.O_WRONLY, FILE_MODE))
    with opened_mount_point(target) as mount_point:
        _refuse_covering_proc_or_root(clone, mount_point, target)
        put_mount_at(clone, mount_point, target)
    return target


def create_for_kernel(path: str) -> None:
    """Create the mount point of /proc, /sys or /dev, which an image must not redirect."""
    if os.path.islink(path):
        raise StartError(f"the image's {path} is a symlink")
    os.makedirs(path, exist_ok=True)


def create_directory(path: str, *, keep: Sequence[str] = ()) -> None:
    """Create a world-readable directory and its parents. Raises OSError.

    A container without an image sees the host's directories, to which this process may be unable to
    write. Such a directory is covered with a tmpfs, except below the paths in `keep`: in a volume,
    that would send the container's data to memory.
    """
    if os.path.isdir(path):
        return
    path = os.path.realpath(path)
    try:
        os.makedirs(path, DIRECTORY_MODE, exist_ok=True)
    except PermissionError:
        if is_below(path, *keep):
            raise
        ancestor = path
        while not os.path.exists(ancestor):
            ancestor = os.path.dirname(ancestor)
        _cover_with_tmpfs(ancestor)
        os.makedirs(path, DIRECTORY_MODE, exist_ok=True)


def replace_file(path: str, text: str) -> None:
    """Write a file, in place of any existing file or symlink."""
    directory = os.path.realpath(os.path.dirname(path))
    create_directory(directory)
    # On a rootless node, the host's /etc is read-only here if it has mounts inside it.
    if os.statvfs(directory).f_flag & os.ST_RDONLY:
        _cover_with_tmpfs(directory)
    path = f"{directory}/{os.path.basename(path)}"
    if os.path.lexists(path):
        os.unlink(path)
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)


def remount_read_only(path: str) -> None:
    """Make one mount read-only."""
    # A remount clears these flags unless it repeats them.
    kept_flags = os.statvfs(path).f_flag & MS.INERT
    change(path, MS.BIND | MS.REMOUNT | MS.RDONLY | kept_flags)


def _refuse_covering_proc_or_root(clone: int, mount_point: int, target: str) -> None:
    """Raise StartError if a mount would cover a part of /proc, or the whole root.

    A container's processes request their AppArmor profile by writing to its /proc, so that
    directory must remain the kernel's procfs. Source: runc, checkProcMount.
    """
    covered = os.fstat(mount_point)
    if _is_same_file(covered, "/"):
        raise StartError(f"mounting on {target}: it would cover the container's root")
    # The device alone is not enough: until /proc is mounted, it has the device of the root.
    # Nor is the type: a volume may hold another procfs.
    is_in_proc = is_procfs(mount_point) and covered.st_dev == os.stat("/proc").st_dev
    if not is_in_proc or any(_is_same_file(covered, path) for path in REPLACEABLE_IN_PROC):
        return
    if not _is_same_file(covered, "/proc"):
        raise StartError(f"mounting on {target}: it is inside /proc")
    if not is_procfs(clone):
        raise StartError(f"mounting on {target}: only a procfs may cover /proc")


def _is_same_file(file: os.stat_result, path: str) -> bool:
    return os.path.exists(path) and os.path.samestat(file, os.stat(path))


def _cover_with_tmpfs(directory: str) -> None:
    """Cover a directory of the host with a tmpfs that has a symlink to each of its entries."""
    original = f"{HOST_ORIGINALS}{directory}"
    os.makedirs(original, exist_ok=True)
    names = []
    with suppress(PermissionError):  # the directory is private, so the container gets an empty one
        names = os.listdir(directory)
    mount(directory, original, flags=MS.BIND | MS.REC)
    mount("tmpfs", directory, "tmpfs", MS.NOSUID | MS.NODEV, "mode=755")
    for name in names:
        entry = f"{original}/{name}"
        target = os.readlink(entry) if os.path.islink(entry) else entry
        os.symlink(target, f"{directory}/{name}")
