"""Applies a pod's `fsGroup` to the files of a volume.

Containers that run may change a volume while we go through it: no link is followed, ever.
Source: Kubernetes pkg/volume/volume_linux.go.
"""

import os
import stat
from pathlib import Path

from ..privileges import is_root

READS, WRITES = 0o440, 0o660
ON_ROOT_MISMATCH = "OnRootMismatch"
OF_DIRECTORY = stat.S_ISGID | 0o110
"""What directories get beside: files that are made in them belong to the group, too."""


def give(path: Path, group: int | None, *, read_only: bool = False) -> None:
    """Let a group have a path and all below it; itself last: it says that the others are done."""
    if group is None or not is_root():
        return
    mode = READS if read_only else WRITES
    if path.is_dir():
        for _, names, files, directory in os.fwalk(path, topdown=False):
            for name in (*files, *names):
                _give(name, directory, group, mode)
    _give(str(path), None, group, mode)


def ensure(path: Path, group: int | None, *, policy: str) -> None:
    """Let a group have a volume; with the policy OnRootMismatch only if it seems not to."""
    if group is not None and not (policy == ON_ROOT_MISMATCH and _has(path, group)):
        give(path, group)


def _has(path: Path, group: int) -> bool:
    """Whether a directory says that the group has had all of it already."""
    seen = path.stat()
    wanted = WRITES | OF_DIRECTORY
    return seen.st_gid == group and seen.st_mode & wanted == wanted and path.is_dir()


def _give(name: str, directory: int | None, group: int, mode: int) -> None:
    try:
        opened = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=directory)
    except FileNotFoundError:  # somebody who runs has removed it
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
