"""The free storage that CSI drivers report in CSIStorageCapacity objects.

Source: kube-scheduler plugins/volumebinding/binder.go.
"""

from decimal import Decimal
from typing import NamedTuple

from pybernetes.api.storage_v1 import CSIStorageCapacity, StorageClass
from pybernetes.machinery import labels, quantity

from .framework import NodeInfo

_Key = tuple[str, tuple[str, str] | None]
"""The index key of a CSIStorageCapacity, such as `("fast", ("zone", "a"))`.

It holds the name of the StorageClass and the first of the topology's matchLabels, or None if there
are no matchLabels. So the offers for a node are found by looking up each of the node's labels, and
None, instead of testing every offer.
"""


class _Offer(NamedTuple):
    """The storage that one CSIStorageCapacity offers to the nodes of its topology."""

    topology: labels.Selector
    volume_size_max: Decimal
    free: Decimal


class StorageCapacity:
    """The largest volume that can be provisioned, by StorageClass and topology."""

    def __init__(self) -> None:
        self.drivers: set[str] = set()
        """The CSIDrivers with `storageCapacity: true`; other provisioners are not limited."""
        self._offers: dict[_Key, dict[str, _Offer]] = {}  # the inner key is the object's UID

    def add(self, capacity: CSIStorageCapacity) -> None:
        """Add a CSIStorageCapacity; one without a size offers nothing."""
        size = quantity.parse(capacity.maximum_volume_size or capacity.capacity or "0")
        topology = labels.from_label_selector(capacity.node_topology)
        free = quantity.parse(capacity.capacity) if capacity.capacity else size
        offers = self._offers.setdefault(_key(capacity), {})
        offers[capacity.metadata.uid] = _Offer(topology, volume_size_max=size, free=free)

    def remove(self, capacity: CSIStorageCapacity) -> None:
        key = _key(capacity)
        del self._offers[key][capacity.metadata.uid]
        if not self._offers[key]:
            del self._offers[key]

    def suffices(self, storage_class: StorageClass, size: Decimal, node: NodeInfo) -> bool:
        """Whether a volume of this class and size can be provisioned for a node.

        Kubernetes: `hasEnoughCapacity`.
        """
        is_limited = storage_class.provisioner in self.drivers
        return not is_limited or self.free(storage_class, size, node) is not None

    def free(self, storage_class: StorageClass, size: Decimal, node: NodeInfo) -> Decimal | None:
        """Return the largest reported capacity in which such a volume fits, if there is one."""
        if storage_class.provisioner not in self.drivers:
            return None
        name = storage_class.metadata.name
        fitting = (
            offer.free
            for label in (None, *node.labels.items())
            for offer in self._offers.get((name, label), {}).values()
            if size <= offer.volume_size_max and offer.topology.matches(node.labels)
        )
        return max(fitting, default=None)


def _key(capacity: CSIStorageCapacity) -> _Key:
    required = capacity.node_topology.match_labels if capacity.node_topology is not None else {}
    return capacity.storage_class_name, min(required.items(), default=None)
