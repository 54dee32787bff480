"""Measures the disk usage of directories. Source: Kubernetes pkg/volume/util/fs (DiskUsage)."""

import errno
import os
from pathlib import Path

from pybernetes.primitives.dataclass import dataclass

BLOCK_BYTES = 512
"""The unit of st_blocks."""
UNREADABLE = (errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.ENAMETOOLONG, errno.ELOOP)
"""What a container can cause in its own directory. That must not hide the usage of others."""


@dataclass(frozen=True, slots=True)
class Usage:
    """The bytes and inodes that a directory uses."""

    bytes: int = 0
    inodes: int = 0


def of_directory(directory: Path) -> Usage:
    """Return a directory's usage; hard links count once, and submounts not at all."""
    if os.path.ismount(directory):
        fs_stat = os.statvfs(directory)
        used = (fs_stat.f_blocks - fs_stat.f_bfree) * fs_stat.f_frsize
        if fs_stat.f_blocks:
            return Usage(used, fs_stat.f_files - fs_stat.f_ffree)
    top = directory.stat()
    blocks, inodes, seen = top.st_blocks, 1, {top.st_ino}
    stack = [os.fspath(directory)]
    while stack:
        try:
            with os.scandir(stack.pop()) as entries:
                for entry in entries:
                    info = entry.stat(follow_symlinks=False)
                    if info.st_dev != top.st_dev or info.st_ino in seen:
                        continue
                    if info.st_nlink > 1 or entry.is_dir(follow_symlinks=False):
                        seen.add(info.st_ino)
                    blocks, inodes = blocks + info.st_blocks, inodes + 1
                    if entry.is_dir(follow_symlinks=False):
                        stack.append(entry.path)
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
    return Usage(blocks * BLOCK_BYTES, inodes)
