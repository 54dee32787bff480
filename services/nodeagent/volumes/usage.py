"""Measures the disk usage of pod volumes. Source: Kubernetes pkg/volume/util/fs (DiskUsage)."""

import os
from collections.abc import Mapping
from pathlib import Path

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.dataclass import dataclass

BLOCK_BYTES = 512
"""In which the kernel counts what a file takes."""


@dataclass(frozen=True, slots=True)
class Usage:
    """What a volume takes of the node."""

    bytes: int = 0
    inodes: int = 0


def of_pod(root: Path, pod: Pod) -> Mapping[str, Usage]:
    """Return what a pod's emptyDir volumes take, by their names; blocks for as long as it takes.

    That of memory is known at once; the files of others are gone through. A pod without such a
    volume costs nothing.
    """
    empty = [each.name for each in pod.spec.volumes if each.empty_dir is not None]
    return {name: of_directory(root / name) for name in empty if (root / name).is_dir()}


def of_directory(directory: Path) -> Usage:
    """Return what a directory takes; a file with several names counts once, a mount not at all."""
    if os.path.ismount(directory):
        found = os.statvfs(directory)
        used = (found.f_blocks - found.f_bfree) * found.f_frsize
        if found.f_blocks:
            return Usage(used, found.f_files - found.f_ffree)
    top = directory.stat()
    taken, seen = top.st_blocks, {top.st_ino}
    left = [os.fspath(directory)]
    while left:
        try:
            with os.scandir(left.pop()) as entries:
                for entry in entries:
                    about = entry.stat(follow_symlinks=False)
                    if about.st_dev != top.st_dev or about.st_ino in seen:
                        continue
                    seen.add(about.st_ino)
                    taken += about.st_blocks
                    if entry.is_dir(follow_symlinks=False):
                        left.append(entry.path)
        except (FileNotFoundError, NotADirectoryError):  # a container has just removed it
            continue
    return Usage(taken * BLOCK_BYTES, len(seen))
