"""Measures disk capacity and usage."""

import os
from collections.abc import Iterable
from pathlib import Path

from ..core.resources.storage import Disk, DiskUsage
from ..volumes.usage import of_directory


def disk_of(path: Path) -> Disk:
    """Return the file system of a path or of its nearest existing parent. Blocks briefly."""
    while not path.exists():
        path = path.parent
    found = os.statvfs(path)
    return Disk(
        found.f_blocks * found.f_frsize,
        found.f_bavail * found.f_frsize,
        found.f_files,
        found.f_favail,
    )


def directory_usage(directory: Path) -> DiskUsage:
    """Return a directory's disk usage; zero if it is missing or unreadable."""
    try:
        found = of_directory(directory)
    except (FileNotFoundError, PermissionError):
        return DiskUsage()
    return DiskUsage(found.bytes, found.inodes)


def files_usage(files: Iterable[Path]) -> DiskUsage:
    """Return the total size of files, skipping those that no longer exist."""
    total = DiskUsage()
    for file in files:
        try:
            total = total.plus(DiskUsage(file.stat().st_size, 1))
        except FileNotFoundError:
            continue
    return total
