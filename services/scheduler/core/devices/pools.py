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


@dataclass(frozen=True, slots=True)
class PoolContent:
    """The devices and counters of a pool's newest generation."""

    parts: tuple[SliceGroup, ...] = ()
    """The slices, grouped by the nodes that can access them."""
    devices: Mapping[str, Device] = field(default_factory=dict)
    counters: Counters = field(default_factory=dict)
    is_incomplete: bool = False
    """Whether some of the generation's ResourceSlices are missing."""
    is_invalid: bool = False
    """Whether names are duplicated, or a device consumes a counter that does not exist."""
    is_last: bool = False
    """Whether the pool is tried last, because its devices have binding conditions."""


class Pool:
    """Devices of one driver that are managed together."""

    def __init__(self, pool: PoolId) -> None:
        self.id = pool
        self.slices: dict[str, Slice] = {}
        self._content: PoolContent | None = None
        self._remaining: Counters | None = None

    @property
    def content(self) -> PoolContent:
        """The content of the newest generation; cached."""
        if self._content is None:
            newest = max(slice_.spec.pool.generation for slice_ in self.slices.values())
            self._content = _content(
                [
                    self.slices[name]
                    for name in sorted(self.slices)
                    if self.slices[name].spec.pool.generation == newest
                ]
            )
        return self._content

    def invalidate_content(self) -> None:
        """Invalidate the cached content after a ResourceSlice changed."""
        self._content = self._remaining = None

    def invalidate_usage(self) -> None:
        """Invalidate the cached availability after an allocation changed."""
        self._remaining = None
        if self._content is not None:
            for part in self._content.parts:
                part.invalidate_usage()

    def remaining_counters(self, usage: Usage) -> Counters:
        """Return the remaining amounts of the shared counters."""
        if self._remaining is None:
            content = self.content
            self._remaining = dict(content.counters)
            for name in usage.in_pool(self.id):  # the allocated devices
                if (device := content.devices.get(name)) is not None:
                    for key, amount in consumed_counters(device).items():
                        self._remaining[key] -= amount
        return self._remaining


class Pools:
    """All pools, updated by watch events and indexed by node."""

    def __init__(self) -> None:
        self._pools: dict[PoolId, Pool] = {}
        self._pool_by_slice_name: dict[str, Pool] = {}
        self._by_node: dict[str, Counter[PoolId]] = {}
        """How many slices each pool has on a node, by node name; "" for multi-node slices."""

    def set(self, resource_slice: ResourceSlice) -> None:
        """Add or update a ResourceSlice."""
        self.remove(resource_slice.metadata.name)
        parsed = Slice(resource_slice)
        pool_id = (resource_slice.spec.driver, resource_slice.spec.pool.name)
        pool = self._pools.setdefault(pool_id, Pool(pool_id))
        pool.slices[parsed.name] = parsed
        pool.invalidate_content()
        self._pool_by_slice_name[parsed.name] = pool
        self._by_node.setdefault(parsed.spec.node_name or "", Counter())[pool_id] += 1

    def remove(self, name: str) -> None:
        """Remove a ResourceSlice."""
        pool = self._pool_by_slice_name.pop(name, None)
        if pool is None:
            return
        node_name = pool.slices.pop(name).spec.node_name or ""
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
        return None if "" in self._by_node else self._by_node.keys()

    def get(self, pool: PoolId) -> Pool | None:
        return self._pools.get(pool)

    def at(self, node: NodeInfo) -> list[tuple[Pool, Sequence[SliceGroup]]]:
        """Return each pool with the slices of it that a node can access, in allocation order.

        Kubernetes: `GatherPools`.
        """
        pool_parts: list[tuple[Pool, Sequence[SliceGroup]]] = []
        # Visit the pools with multi-node slices and those with slices on this node, once each.
        for pool_id in {**self._by_node.get("", {}), **self._by_node.get(node.name, {})}:
            pool = self._pools[pool_id]
            if parts := [part for part in pool.content.parts if part.reaches(node)]:
                pool_parts.append((pool, parts))
        if len(pool_parts) > 1:
            pool_parts.sort(key=_allocation_order)
        return pool_parts


def _allocation_order(entry: tuple[Pool, Sequence[SliceGroup]]) -> tuple[bool, PoolId]:
    pool, _ = entry
    return pool.content.is_last, pool.id


def consumed_counters(device: Device) -> Counters:
    """Return the shared counters that a device consumes once it is allocated."""
    return {
        (consumption.counter_set, name): quantity.parse(counter.value)
        for consumption in device.consumes_counters
        for name, counter in consumption.counters.items()
    }


def _content(slices: Sequence[Slice]) -> PoolContent:
    """Combine the slices of a pool's generation, and check that they are complete and valid."""
    with_devices = (slice_ for slice_ in slices if not slice_.spec.shared_counters)
    groups = groupby(with_devices, lambda slice_: slice_.node_selection)
    parts = tuple(SliceGroup(node_selection, [*group]) for node_selection, group in groups)
    if len(slices) != slices[0].spec.pool.resource_slice_count:
        return PoolContent(parts, is_incomplete=True)
    all_devices = [device for slice_ in slices for device in slice_.spec.devices]
    devices = {device.name: device for device in all_devices}
    counter_set_names = [
        counter_set.name for slice_ in slices for counter_set in slice_.spec.shared_counters
    ]
    counters = dict(_counters(slices))
    is_invalid = (
        len(devices) < len(all_devices)  # a duplicate device name
        or len({*counter_set_names}) < len(counter_set_names)  # a duplicate counter set
        # A device consumes a counter that does not exist.
        or any(not consumed_counters(device).keys() <= counters.keys() for device in all_devices)
    )
    is_last = any(device.binding_conditions for device in all_devices)
    return PoolContent(parts, devices, counters, is_invalid=is_invalid, is_last=is_last)


def _counters(slices: Sequence[Slice]) -> Iterator[tuple[tuple[str, str], Decimal]]:
    for resource_slice in slices:
        for counter_set in resource_slice.spec.shared_counters:
            for name, counter in counter_set.counters.items():
                yield (counter_set.name, name), quantity.parse(counter.value)
