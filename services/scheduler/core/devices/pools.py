"""Device pools, which DRA drivers publish as ResourceSlices, one generation at a time.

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
from .slices import Part, Slice
from .usage import PoolId, Usage

Counters = dict[tuple[str, str], Decimal]
"""Shared counter amounts by (counter set, counter name)."""


@dataclass(frozen=True, slots=True)
class Content:
    """The devices and counters of a pool's newest generation."""

    parts: tuple[Part, ...] = ()
    devices: Mapping[str, Device] = field(default_factory=dict)
    counters: Counters = field(default_factory=dict)
    is_incomplete: bool = False
    """Whether some of the generation's ResourceSlices are missing."""
    is_invalid: bool = False
    is_last: bool = False
    """Whether the pool is tried last, because its devices have binding conditions."""


class Pool:
    """Devices of one driver that are managed together."""

    def __init__(self, pool: PoolId) -> None:
        self.id = pool
        self.slices: dict[str, Slice] = {}
        self._content: Content | None = None
        self._remaining: Counters | None = None

    @property
    def content(self) -> Content:
        """The content of the newest generation; cached."""
        if self._content is None:
            newest = max(each.spec.pool.generation for each in self.slices.values())
            self._content = _content(
                [
                    self.slices[name]
                    for name in sorted(self.slices)
                    if self.slices[name].spec.pool.generation == newest
                ]
            )
        return self._content

    def change(self) -> None:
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
            for name in usage.in_pool(self.id):
                if (device := content.devices.get(name)) is not None:
                    for key, amount in consumed(device).items():
                        self._remaining[key] -= amount
        return self._remaining


class Pools:
    """All pools, updated by watch events and indexed by node."""

    def __init__(self) -> None:
        self._pools: dict[PoolId, Pool] = {}
        self._slices: dict[str, Pool] = {}
        self._by_node: dict[str, Counter[PoolId]] = {}  # by node name; "" for multi-node slices

    def set(self, resource_slice: ResourceSlice) -> None:
        """Add or update a ResourceSlice."""
        self.remove(resource_slice.metadata.name)
        parsed = Slice(resource_slice)
        pool_id = (resource_slice.spec.driver, resource_slice.spec.pool.name)
        pool = self._pools.setdefault(pool_id, Pool(pool_id))
        pool.slices[parsed.name] = parsed
        pool.change()
        self._slices[parsed.name] = pool
        self._by_node.setdefault(parsed.spec.node_name or "", Counter())[pool_id] += 1

    def remove(self, name: str) -> None:
        """Remove a ResourceSlice."""
        pool = self._slices.pop(name, None)
        if pool is None:
            return
        node_name = pool.slices.pop(name).spec.node_name or ""
        pool.change()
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

    def at(self, node: NodeInfo) -> list[tuple[Pool, Sequence[Part]]]:
        """Return the pools that a node can access, in allocation order."""
        pool_parts: list[tuple[Pool, Sequence[Part]]] = []
        for pool_id in {**self._by_node.get("", {}), **self._by_node.get(node.name, {})}:
            pool = self._pools[pool_id]
            if parts := [part for part in pool.content.parts if part.reaches(node)]:
                pool_parts.append((pool, parts))
        if len(pool_parts) > 1:
            pool_parts.sort(key=lambda each: (each[0].content.is_last, each[0].id))
        return pool_parts


def consumed(device: Device) -> Counters:
    """Return the shared counters that a device consumes once it is allocated."""
    return {
        (each.counter_set, name): quantity.parse(counter.value)
        for each in device.consumes_counters
        for name, counter in each.counters.items()
    }


def _content(slices: Sequence[Slice]) -> Content:
    parts = tuple(
        Part(node_selection, [*found])
        for node_selection, found in groupby(
            (each for each in slices if not each.spec.shared_counters),
            lambda each: each.node_selection,
        )
    )
    if len(slices) != slices[0].spec.pool.resource_slice_count:
        return Content(parts, is_incomplete=True)
    all_devices = [device for each in slices for device in each.spec.devices]
    devices = {device.name: device for device in all_devices}
    sets = [each.name for found in slices for each in found.spec.shared_counters]
    counters = dict(_counters(slices))
    is_invalid = (
        len(devices) < len(all_devices)
        or len({*sets}) < len(sets)
        or any(not consumed(device).keys() <= counters.keys() for device in all_devices)
    )
    is_last = any(device.binding_conditions for device in all_devices)
    return Content(parts, devices, counters, is_invalid=is_invalid, is_last=is_last)


def _counters(slices: Sequence[Slice]) -> Iterator[tuple[tuple[str, str], Decimal]]:
    for resource_slice in slices:
        for each in resource_slice.spec.shared_counters:
            for name, counter in each.counters.items():
                yield (each.name, name), quantity.parse(counter.value)
