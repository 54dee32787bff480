"""Measures disk usage, and what causes it."""

import os
from collections.abc import Iterable
from pathlib import Path

from ..core.resources.storage import Disk, DiskUsage
from ..volumes.usage import of_directory


def disk_of(path: Path) -> Disk:
    """Return the file system on which a path is, or will be. Blocks for some microseconds."""
    while not path.exists():
        path = path.parent
    found = os.statvfs(path)
    return Disk(
        found.f_blocks * found.f_frsize,
        found.f_bavail * found.f_frsize,
        found.f_files,
        found.f_favail,
    )


def kept_below(directory: Path) -> DiskUsage:
    """Return what a directory takes; nothing if it is not there, or not ours to see."""
    try:
        found = of_directory(directory)
    except (FileNotFoundError, PermissionError):
        return DiskUsage()
    return DiskUsage(found.bytes, found.inodes)


def kept_in(files: Iterable[Path]) -> DiskUsage:
    """Return what files take; one that has just gone takes nothing."""
    total = DiskUsage()
    for file in files:
        try:
            total = total.plus(DiskUsage(file.stat().st_size, 1))
        except FileNotFoundError:
            continue
    return total
