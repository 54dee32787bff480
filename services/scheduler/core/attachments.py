"""Tracks the volumes attached to each node, and its limit for each CSI driver, incrementally."""

from collections.abc import Iterator

from pybernetes.api.storage_v1 import CSINode, VolumeAttachment


class Attachments:
    """The CSI volume limits and VolumeAttachments of each node."""

    def __init__(self) -> None:
        self.required: set[str] = set()
        """The CSIDrivers with `preventPodSchedulingIfMissing`."""
        self._drivers: dict[str, set[str]] = {}  # by node
        self._limits: dict[str, dict[str, int]] = {}  # by node, then driver
        self._volumes: dict[str, dict[str, str]] = {}  # node to attachment to volume

    def set_limits(self, node: CSINode) -> bool:
        """Store a CSINode's drivers and volume limits; return whether they changed."""
        limits = {
            driver.name: driver.allocatable.count
            for driver in node.spec.drivers
            if driver.allocatable is not None and driver.allocatable.count is not None
        }
        name = node.metadata.name
        drivers = {driver.name for driver in node.spec.drivers}
        old = self._limits.get(name, {}), self._drivers.get(name, set())
        self._limits[name] = limits
        self._drivers[name] = drivers
        return old != (limits, drivers)

    def remove_limits(self, node: str) -> None:
        self._limits.pop(node, None)
        self._drivers.pop(node, None)

    def lacks(self, node: str, driver: str) -> bool:
        """Whether a node lacks a driver without which pods may not be scheduled."""
        return driver in self.required and driver not in self._drivers.get(node, ())

    def attach(self, attachment: VolumeAttachment) -> None:
        """Add a VolumeAttachment, whether or not it is attached yet."""
        volume = attachment.spec.source.persistent_volume_name
        if volume:
            volumes = self._volumes.setdefault(attachment.spec.node_name, {})
            volumes[attachment.metadata.name] = volume

    def detach(self, attachment: VolumeAttachment) -> None:
        """Remove a VolumeAttachment."""
        self._volumes.get(attachment.spec.node_name, {}).pop(attachment.metadata.name, None)

    def limits_of(self, node: str) -> dict[str, int]:
        """Return a node's volume limits by driver; a driver without an entry is unlimited."""
        return self._limits.get(node, {})

    def volumes_at(self, node: str) -> Iterator[str]:
        """Yield the names of the volumes attached to a node."""
        yield from self._volumes.get(node, {}).values()
