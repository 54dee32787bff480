"""Applies a pod's `fsGroup` to the files of a volume.

Running containers may modify a volume during the walk, so symlinks are never followed. Source:
Kubernetes pkg/volume/volume_linux.go.
"""

import os
import stat
from pathlib import Path

from pybernetes.engine.host.privileges import is_root
from pybernetes.engine.host.user_namespace import nearest_gid
from pybernetes.linux.files import O_PATH, path_of

READ_BITS, WRITE_BITS = 0o440, 0o660
ON_ROOT_MISMATCH = "OnRootMismatch"
DIRECTORY_BITS = stat.S_ISGID | 0o110
"""Extra mode bits for directories; setgid makes new files inherit the group."""


def set_group(path: Path, group: int | None, *, read_only: bool = False, deep: bool = True) -> None:
    """Set the group of a tree; the root comes last, because it marks the tree as done."""
    if group is None or not is_root():
        return
    group, mode = nearest_gid(group), READ_BITS if read_only else WRITE_BITS
    if deep and path.is_dir():
        for _, names, files, directory in os.fwalk(path, topdown=False):
            for name in (*files, *names):
                _set_entry_group(name, directory, group, mode)
    _set_entry_group(str(path), None, group, mode)


def ensure(path: Path, group: int | None, *, policy: str) -> None:
    """Set the group of a volume; OnRootMismatch skips one whose root already matches."""
    if group is not None and not (policy == ON_ROOT_MISMATCH and _root_matches(path, group)):
        set_group(path, group)


def _root_matches(path: Path, group: int) -> bool:
    """Return whether a volume's root directory already has the group and mode."""
    info = path.stat()
    required = WRITE_BITS | DIRECTORY_BITS
    has_group = info.st_gid == nearest_gid(group)
    return has_group and info.st_mode & required == required and path.is_dir()


def _set_entry_group(name: str, directory: int | None, group: int, mode: int) -> None:
    try:
        descriptor = os.open(name, O_PATH | os.O_NOFOLLOW, dir_fd=directory)
    except FileNotFoundError:  # a running container has removed it
        return
    try:
        entry_stat = os.fstat(descriptor)
        fd_path = path_of(descriptor)
        if stat.S_ISLNK(entry_stat.st_mode):
            os.chown(name, -1, group, dir_fd=directory, follow_symlinks=False)
            return
        os.chown(fd_path, -1, group)
        added = mode | DIRECTORY_BITS if stat.S_ISDIR(entry_stat.st_mode) else mode
        os.chmod(fd_path, stat.S_IMODE(entry_stat.st_mode) | added)
    finally:
        os.close(descriptor)
