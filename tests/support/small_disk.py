"""A small file system for tests that fill it. Needs root."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

CLUSTER_MIB = 1_280
"""A disk size sufficient for a cluster: nodes report DiskPressure with less than 1 GiB free."""


@contextmanager
def small_disk(directory: Path, size_mib: int = CLUSTER_MIB) -> Iterator[Path]:
    """Mount a tmpfs at a new directory for the duration of the context."""
    directory.mkdir()
    options = f"size={size_mib}m"
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", directory], check=True)
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)
