"""Measures disk capacity and usage."""

import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from pybernetes.api.core_v1 import Pod
from pybernetes.engine.host.usage import Usage, of_directory

from ..core.resources.storage import Disk, DiskUsage


def disk_of(path: Path) -> Disk:
    """Return the file system of a path or of its nearest existing parent. Blocks briefly."""
    while not path.exists():
        path = path.parent
    fs_stat = os.statvfs(path)
    return Disk(
        size_bytes=fs_stat.f_blocks * fs_stat.f_frsize,
        free_bytes=fs_stat.f_bavail * fs_stat.f_frsize,
        inodes=fs_stat.f_files,
        inodes_free=fs_stat.f_favail,
    )


def directory_usage(directory: Path) -> DiskUsage:
    """Return a directory's disk usage; zero if it is missing or unreadable."""
    try:
        usage = of_directory(directory)
    except FileNotFoundError, PermissionError:
        return DiskUsage()
    return DiskUsage(usage.bytes, usage.inodes)


def files_usage(files: Iterable[Path]) -> DiskUsage:
    """Return the total size of files, skipping those that no longer exist."""
    total = DiskUsage()
    for file in files:
        try:
            total = total.plus(DiskUsage(file.stat().st_size, 1))
        except FileNotFoundError:
            continue
    return total


def empty_dirs_usage(root: Path, pod: Pod) -> Mapping[str, Usage]:
    """Return the usage of a pod's emptyDir volumes by name. May block for a long time.

    `root` has a directory for each volume. A memory-backed volume is a mount, which `of_directory`
    measures with statvfs; it walks the files of the others.
    """
    names = [volume.name for volume in pod.spec.volumes if volume.empty_dir is not None]
    return {name: of_directory(root / name) for name in names if (root / name).is_dir()}
