"""Image garbage collection: selects the images to delete when the disk fills up. Pure.

Source: kubelet, pkg/kubelet/images/image_gc_manager.go.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta

from pybernetes.primitives.dataclass import dataclass

from ..pods.observed import Image


@dataclass(frozen=True, slots=True)
class Policy:
    """Thresholds for image garbage collection."""

    high_percent: int = 85
    """Disk usage at which garbage collection starts."""
    low_percent: int = 80
    """Disk usage at which garbage collection stops."""
    age_min: timedelta = timedelta(minutes=2)
    """The minimum image age for deletion, since a younger image may be about to be used."""


@dataclass(frozen=True, slots=True)
class Disk:
    """Size and free space of the image file system."""

    size_bytes: int
    free_bytes: int

    @property
    def used_percent(self) -> int:
        """Disk usage, rounded as in the kubelet."""
        return 100 - self.free_bytes * 100 // self.size_bytes if self.size_bytes else 0


def surplus_bytes(disk: Disk, policy: Policy) -> int:
    """Return the number of bytes to free; 0 below the high threshold."""
    if disk.used_percent < policy.high_percent:
        return 0
    target_free_bytes = disk.size_bytes * (100 - policy.low_percent) // 100
    return max(0, target_free_bytes - disk.free_bytes)


def removable_images(
    images: Iterable[Image],
    in_use: Iterable[str],
    first_seen: Mapping[str, datetime],
    policy: Policy,
    now: datetime,
) -> Sequence[Image]:
    """Return the images that may be deleted, least recently used first.

    `in_use` holds image IDs. An image missing from `first_seen` counts as new.

    Kubernetes: `imagesInEvictionOrder`.
    """
    used = frozenset(in_use)
    old = [
        image
        for image in images
        if not image.pinned
        and image.id not in used
        and now - first_seen.get(image.id, now) >= policy.age_min
    ]
    return sorted(old, key=lambda image: (image.used_at or first_seen[image.id], image.id))
