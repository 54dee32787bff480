"""The types in which runtimes and the host report disk usage, for statistics and eviction."""

from typing import Final, NamedTuple

SHARED: Final = ""
"""The key, in place of a container's name, for the files in /etc that a pod's containers share."""


class DiskUsage(NamedTuple):
    """Bytes and inodes in use."""

    bytes: int = 0
    inodes: int = 0

    def plus(self, other: DiskUsage) -> DiskUsage:
        return DiskUsage(self.bytes + other.bytes, self.inodes + other.inodes)


class Storage(NamedTuple):
    """A container's disk usage."""

    layer: DiskUsage = DiskUsage()
    """The writable layer."""
    logs: DiskUsage = DiskUsage()


class Disk(NamedTuple):
    """A file system."""

    size_bytes: int
    free_bytes: int
    """The free space available to non-root users."""
    inodes: int
    inodes_free: int
