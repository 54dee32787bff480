"""Disk usage statistics."""

from typing import NamedTuple


class DiskUsage(NamedTuple):
    """What somebody keeps on a disk."""

    bytes: int = 0
    inodes: int = 0

    def plus(self, other: "DiskUsage") -> "DiskUsage":
        """Return both together."""
        return DiskUsage(self.bytes + other.bytes, self.inodes + other.inodes)


class Storage(NamedTuple):
    """What a container keeps on the node's disk."""

    layer: DiskUsage = DiskUsage()
    """What it wrote outside its volumes."""
    logs: DiskUsage = DiskUsage()


class Disk(NamedTuple):
    """A file system."""

    size_bytes: int
    free_bytes: int
    """For those who are not root."""
    inodes: int
    inodes_free: int
