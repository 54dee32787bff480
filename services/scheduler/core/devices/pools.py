"""Device pools, which Dynamic Resource Allocation (DRA) drivers publish as ResourceSlices.

Only the slices of a pool's newest generation count. A pool may have shared counters, such as the
memory of a GPU, of which each allocated device (a partition of that GPU) consumes an amount.
Source: structured/internal/incubating/pools_incubating.go. Differs: a pool is validated as a whole,
not only the part that one node can access.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field
from decimal import Decimal
from itertools import groupby

from pybernetes.api.resource_v1 import Device, ResourceSlice
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass

from ..framework import NodeInfo
from .slices import Slice, SliceGroup
from .usage import PoolId, Usage

Counters = dict[tuple[str, str], Decimal]
"""Shared counter amounts by (counter set, counter name)."""

_MULTI_NODE = ""
"""Stands in for the node name of a slice that has none."""


@dataclass(frozen=True, slots=True)
class PoolContent:
    """The devices and counters of a pool's newest generation."""

    slice_groups: tuple[SliceGroup, ...] = ()
    """The slices, grouped by the nodes that can access them."""
    devices: Mapping[str, Device] = field(default_factory=dict)
    counters: Counters = field(default_factory=dict)
    is_incomplete: bool = False
    """Whether some of the generation's ResourceSlices are missing."""
    is_invalid: bool = False
    """Whether names are duplicated, or a device consumes a counter that does not exist."""
    has_binding_conditions: bool = False
    """Whether any device has binding conditions. Such a pool is tried last."""


class Pool:
    """Devices of one driver that are managed together."""

    def __init__(self, pool: PoolId) -> None:
        self.id = pool
        self.slices: dict[str, Slice] = {}
        self._content: PoolContent | None = None
        self._remaining_counters: Counters | None = None

    @property
    def content(self) -> PoolContent:
        """The content of the newest generation; cached."""
        if self._content is None:
            newest = max(slice_.spec.pool.generation for slice_ in self.slices.values())
            self._content = _combine_slices(
                [
                    self.slices[name]
                    for name in sorted(self.slices)
                    if self.slices[name].spec.pool.generation == newest
                ]
            )
        return self._content

    def invalidate_content(self) -> None:
        """Invalidate the cached content after a ResourceSlice changed."""
        self._content = self._remaining_counters = None

    def invalidate_usage(self) -> None:
        """Invalidate the cached availability after an allocation changed."""
        self._remaining_counters = None
        if self._content is not None:
            for slice_group in self._content.slice_groups:
                slice_group.invalidate_usage()

    def remaining_counters(self, usage: Usage) -> Counters:
        """Return the remaining amounts of the shared counters."""
        if self._remaining_counters is None:
            content = self.content
            self._remaining_counters = dict(content.counters)
            for name in usage.in_pool(self.id):  # the allocated devices
                if (device := content.devices.get(name)) is not None:
                    for key, amount in consumed_counters(device).items():
                        self._remaining_counters[key] -= amount
        return self._remaining_counters


class Pools:
    """All pools, updated by watch events and indexed by node."""

    def __init__(self) -> None:
        self._pools: dict[PoolId, Pool] = {}
        self._pool_by_slice_name: dict[str, Pool] = {}
        self._by_node: dict[str, Counter[PoolId]] = {}
        """How many slices each pool has on a node, by node name or `_MULTI_NODE`."""

    def set(self, resource_slice: ResourceSlice) -> None:
        """Add or update a ResourceSlice."""
        self.remove(resource_slice.metadata.name)
        parsed = Slice(resource_slice)
        pool_id = (resource_slice.spec.driver, resource_slice.spec.pool.name)
        pool = self._pools.setdefault(pool_id, Pool(pool_id))
        pool.slices[parsed.name] = parsed
        pool.invalidate_content()
        self._pool_by_slice_name[parsed.name] = pool
        self._by_node.setdefault(parsed.spec.node_name or _MULTI_NODE, Counter())[pool_id] += 1

    def remove(self, name: str) -> None:
        """Remove a ResourceSlice."""
        pool = self._pool_by_slice_name.pop(name, None)
        if pool is None:
            return
        node_name = pool.slices.pop(name).spec.node_name or _MULTI_NODE
        pool.invalidate_content()
        if not pool.slices:
            del self._pools[pool.id]
        self._by_node[node_name][pool.id] -= 1
        if not self._by_node[node_name][pool.id]:
            del self._by_node[node_name][pool.id]
            if not self._by_node[node_name]:
                del self._by_node[node_name]

    @property
    def nodes(self) -> Collection[str] | None:
        """The nodes that have local devices; None if some devices are not node-local."""
        return None if _MULTI_NODE in self._by_node else self._by_node.keys()

    def get(self, pool: PoolId) -> Pool | None:
        return self._pools.get(pool)

    def reachable_from(self, node: NodeInfo) -> list[tuple[Pool, Sequence[SliceGroup]]]:
        """Return each pool with the slices of it that a node can access, in allocation order.

        Kubernetes: `GatherPools`.
        """
        reachable: list[tuple[Pool, Sequence[SliceGroup]]] = []
        # Visit the pools with multi-node slices and those with slices on this node, once each.
        for pool_id in {**self._by_node.get(_MULTI_NODE, {}), **self._by_node.get(node.name, {})}:
            pool = self._pools[pool_id]
            if slice_groups := [
                slice_group
                for slice_group in pool.content.slice_groups
                if slice_group.reaches(node)
            ]:
                reachable.append((pool, slice_groups))
        if len(reachable) > 1:
            reachable.sort(key=_allocation_order)
        return reachable


def _allocation_order(entry: tuple[Pool, Sequence[SliceGroup]]) -> tuple[bool, PoolId]:
    pool, _ = entry
    return pool.content.has_binding_conditions, pool.id


def consumed_counters(device: Device) -> Counters:
    """Return the shared counters that a device consumes once it is allocated."""
    return {
        (consumption.counter_set, name): quantity.parse(counter.value)
        for consumption in device.consumes_counters
        for name, counter in consumption.counters.items()
    }


def _combine_slices(slices: Sequence[Slice]) -> PoolContent:
    """Combine the slices of a pool's generation, and check that they are complete and valid."""
    with_devices = (slice_ for slice_ in slices if not slice_.spec.shared_counters)
    groups = groupby(with_devices, lambda slice_: slice_.node_selection)
    slice_groups = tuple(SliceGroup(node_selection, [*group]) for node_selection, group in groups)
    if len(slices) != slices[0].spec.pool.resource_slice_count:
        return PoolContent(slice_groups, is_incomplete=True)
    all_devices = [device for slice_ in slices for device in slice_.spec.devices]
    devices = {device.name: device for device in all_devices}
    counter_set_names = [
        counter_set.name for slice_ in slices for counter_set in slice_.spec.shared_counters
    ]
    counters = dict(_shared_counters(slices))
    is_invalid = (
        len(devices) < len(all_devices)  # a duplicate device name
        or len({*counter_set_names}) < len(counter_set_names)  # a duplicate counter set
        # A device consumes a counter that does not exist.
        or any(not consumed_counters(device).keys() <= counters.keys() for device in all_devices)
    )
    has_binding_conditions = any(device.binding_conditions for device in all_devices)
    return PoolContent(
        slice_groups,
        devices,
        counters,
        is_invalid=is_invalid,
        has_binding_conditions=has_binding_conditions,
    )


def _shared_counters(slices: Sequence[Slice]) -> Iterator[tuple[tuple[str, str], Decimal]]:
    for resource_slice in slices:
        for counter_set in resource_slice.spec.shared_counters:
            for name, counter in counter_set.counters.items():
                yield (counter_set.name, name), quantity.parse(counter.value)
