"""Volume usage metrics of PVCs, which disk-full alerts read. Pure.

Source: kubelet, pkg/kubelet/metrics/collectors/volume_stats.go.
"""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from .families import Family

LABELS: Final = ("namespace", "persistentvolumeclaim")
TOLD: Final = {
    "capacity_bytes": "What the volume's file system holds.",
    "available_bytes": "What is free of it.",
    "used_bytes": "What is in it.",
    "inodes": "How many files it holds.",
    "inodes_free": "How many more it takes.",
    "inodes_used": "How many are in it.",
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
