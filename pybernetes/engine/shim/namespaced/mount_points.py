"""Creates directories, files and mounts in a container's root, after pivot_root."""

import os
import stat
from collections.abc import Sequence
from contextlib import suppress

from pybernetes.linux.mounting import MS, change, is_below, mount, put_mount

from ...spec import StartError

DIRECTORY_MODE = 0o755
FILE_MODE = 0o644
HOST_ORIGINALS = "/.machine"
"""Holds the host's directories that `_make_writable` has covered."""


def attach(clone: int, target: str, *, keep: Sequence[str] = ()) -> str:
    """Attach a cloned mount, creating a missing target; return the target without symlinks."""
    target = os.path.realpath(target)
    if stat.S_ISDIR(os.fstat(clone).st_mode):
        create_directory(target, keep=keep)
    elif not os.path.lexists(target):
        create_directory(os.path.dirname(target), keep=keep)
        os.close(os.open(target, os.O_CREAT | os.O_WRONLY, FILE_MODE))
    put_mount(clone, target)
    return target


def create_for_kernel(path: str) -> None:
    """Create the mount point of /proc, /sys or /dev, which an image must not redirect."""
    if os.path.islink(path):
        raise StartError(f"the image's {path} is a symlink")
    os.makedirs(path, exist_ok=True)


def create_directory(path: str, *, keep: Sequence[str] = ()) -> None:
    """Create a world-readable directory and its parents. Raises OSError.

    A directory of the host that this process may not write to is covered with a tmpfs, unless it is
    below one of `keep`. In a volume, that would send the container's data to memory.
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
        _make_writable(ancestor)
        os.makedirs(path, DIRECTORY_MODE, exist_ok=True)


def replace_file(path: str, text: str) -> None:
    """Write a file, in place of any existing file or symlink."""
    directory = os.path.realpath(os.path.dirname(path))
    create_directory(directory)
    if os.statvfs(directory).f_flag & os.ST_RDONLY:  # rootless, the host's /etc with mounts in it
        _make_writable(directory)
    path = f"{directory}/{os.path.basename(path)}"
    if os.path.lexists(path):
        os.unlink(path)
    with open(path, "w") as file:
        file.write(text)


def remount_read_only(path: str) -> None:
    """Make one mount read-only."""
    kept_flags = os.statvfs(path).f_flag & MS.INERT  # a remount clears those that it does not name
    change(path, MS.BIND | MS.REMOUNT | MS.RDONLY | kept_flags)


def _make_writable(directory: str) -> None:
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
