"""Measures the disk usage of directories. Source: Kubernetes pkg/volume/util/fs (DiskUsage)."""

import errno
import os
from collections.abc import Iterator
from pathlib import Path

from pybernetes.primitives.dataclass import dataclass

BLOCK_BYTES = 512
"""The unit of st_blocks."""
UNREADABLE = (errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.ENAMETOOLONG, errno.ELOOP)
"""Errors that a container can provoke, for example by deleting files during the walk.

They end the listing of one directory; the other directories are still measured.
"""


@dataclass(frozen=True, slots=True)
class Usage:
    """The bytes and inodes that a directory uses."""

    bytes: int = 0
    inodes: int = 0


def of_directory(directory: Path) -> Usage:
    """Return a directory's usage; hard links count once, and submounts not at all."""
    # For a mount point, the file system's own totals spare us the walk.
    if os.path.ismount(directory):
        file_system = os.statvfs(directory)
        if file_system.f_blocks:  # 0 if it has no size limit, and so keeps no totals
            return Usage(
                bytes=(file_system.f_blocks - file_system.f_bfree) * file_system.f_frsize,
                inodes=file_system.f_files - file_system.f_ffree,
            )
    blocks = 0
    inodes = 0
    for info in _distinct_files(directory):
        blocks += info.st_blocks
        inodes += 1
    return Usage(bytes=blocks * BLOCK_BYTES, inodes=inodes)


def _distinct_files(directory: Path) -> Iterator[os.stat_result]:
    """Yield the status of a directory, and of each inode below it on the same file system."""
    top = directory.stat()
    yield top
    seen_inodes = {top.st_ino}
    unlisted = [os.fspath(directory)]
    while unlisted:
        try:
            with os.scandir(unlisted.pop()) as entries:
                for entry in entries:
                    info = entry.stat(follow_symlinks=False)
                    if info.st_dev != top.st_dev or info.st_ino in seen_inodes:
                        continue
                    is_directory = entry.is_dir(follow_symlinks=False)
                    if is_directory:
                        unlisted.append(entry.path)
                    if is_directory or info.st_nlink > 1:
                        seen_inodes.add(info.st_ino)
                    yield info
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
