"""Volume usage metrics of PVCs, which disk-full alerts read. Pure.

Source: kubelet, pkg/kubelet/metrics/collectors/volume_stats.go.
"""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from .families import Family

LABELS: Final = ("namespace", "persistentvolumeclaim")
HELP: Final = {
    "capacity_bytes": "Capacity of the volume in bytes.",
    "available_bytes": "Available bytes in the volume.",
    "used_bytes": "Used bytes in the volume.",
    "inodes": "Maximum number of inodes in the volume.",
    "inodes_free": "Free inodes in the volume.",
    "inodes_used": "Used inodes in the volume.",
}
"""Help texts by `VolumeCapacity` field; the metric prefix is `kubelet_volume_stats_`."""


class VolumeCapacity(NamedTuple):
    """The capacity and usage of a file system. A block device has only a capacity."""

    capacity_bytes: int
    available_bytes: int = 0
    used_bytes: int = 0
    inodes: int = 0
    inodes_free: int = 0

    @property
    def inodes_used(self) -> int:
        return self.inodes - self.inodes_free


def volume_metrics(claims: Mapping[tuple[str, str], VolumeCapacity]) -> Iterator[Family]:
    """Yield the usage metrics of PVCs, which are keyed by namespace and name."""
    for name, help in HELP.items():
        values = [
            (labels, float(getattr(capacity, name)), None) for labels, capacity in claims.items()
        ]
        yield Family(f"kubelet_volume_stats_{name}", help, LABELS, values)
