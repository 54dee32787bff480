"""Volume usage metrics of PVCs, which disk-full alerts read. Pure.

Source: kubelet, pkg/kubelet/metrics/collectors/volume_stats.go.
"""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from .families import Family

LABELS: Final = ("namespace", "persistentvolumeclaim")
TOLD: Final = {
    "capacity_bytes": "Capacity of the volume in bytes.",
    "available_bytes": "Available bytes in the volume.",
    "used_bytes": "Used bytes in the volume.",
    "inodes": "Maximum number of inodes in the volume.",
    "inodes_free": "Free inodes in the volume.",
    "inodes_used": "Used inodes in the volume.",
}
"""By the names in `VolumeCapacity`, and behind `kubelet_volume_stats_`."""


class VolumeCapacity(NamedTuple):
    """What a file system has, and what is left of it."""

    capacity_bytes: int
    available_bytes: int
    used_bytes: int
    inodes: int
    inodes_free: int

    @property
    def inodes_used(self) -> int:
        """How many files there are."""
        return self.inodes - self.inodes_free


def volume_metrics(claims: Mapping[tuple[str, str], VolumeCapacity]) -> Iterator[Family]:
    """Yield the figures of claims, which are known by namespace and name."""
    for name, help in TOLD.items():
        values = [(labels, float(getattr(room, name)), None) for labels, room in claims.items()]
        yield Family(f"kubelet_volume_stats_{name}", help, LABELS, values)
