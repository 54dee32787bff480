"""Applies a pod's `fsGroup` to the files of a volume.

Running containers may modify a volume during the walk, so symlinks are never followed. Source:
Kubernetes pkg/volume/volume_linux.go.
"""

import os
import stat
from pathlib import Path

from ..privileges import is_root

READS, WRITES = 0o440, 0o660
ON_ROOT_MISMATCH = "OnRootMismatch"
OF_DIRECTORY = stat.S_ISGID | 0o110
"""Extra mode bits for directories; setgid makes new files inherit the group."""


def give(path: Path, group: int | None, *, read_only: bool = False) -> None:
    """Set the group of a tree; the root comes last, because it marks the tree as done."""
    if group is None or not is_root():
        return
    mode = READS if read_only else WRITES
    if path.is_dir():
        for _, names, files, directory in os.fwalk(path, topdown=False):
            for name in (*files, *names):
                _give(name, directory, group, mode)
    _give(str(path), None, group, mode)


def ensure(path: Path, group: int | None, *, policy: str) -> None:
    """Set the group of a volume; OnRootMismatch skips one whose root already matches."""
    if group is not None and not (policy == ON_ROOT_MISMATCH and _has(path, group)):
        give(path, group)


def _has(path: Path, group: int) -> bool:
    """Return whether a volume's root directory already has the group and mode."""
    seen = path.stat()
    wanted = WRITES | OF_DIRECTORY
    return seen.st_gid == group and seen.st_mode & wanted == wanted and path.is_dir()


def _give(name: str, directory: int | None, group: int, mode: int) -> None:
    try:
        opened = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=directory)
    except FileNotFoundError:  # a running container has removed it
        return
    try:
        found = os.fstat(opened)
        here = f"/proc/self/fd/{opened}"
        if stat.S_ISLNK(found.st_mode):
            os.chown(name, -1, group, dir_fd=directory, follow_symlinks=False)
            return
        os.chown(here, -1, group)
        more = mode | OF_DIRECTORY if stat.S_ISDIR(found.st_mode) else mode
        os.chmod(here, stat.S_IMODE(found.st_mode) | more)
    finally:
        os.close(opened)
