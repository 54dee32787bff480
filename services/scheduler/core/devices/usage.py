"""Tracks allocated devices, and the consumed capacity of shared ones."""

from collections import Counter
from decimal import Decimal
from typing import Any

from pybernetes.api.resource_v1 import AllocationResult, DeviceRequestAllocationResult
from pybernetes.machinery import quantity
from pybernetes.rules.device_taints import DeviceId

PoolId = tuple[str, str]
"""A pool's driver and name."""


class Usage:
    """The devices allocated to ResourceClaims; adminAccess allocations are not counted.

    Kubernetes: `GatherAllocatedState`.
    """

    def __init__(self) -> None:
        self._exclusive: Counter[DeviceId] = Counter()
        """The number of exclusive allocations of each device."""
        self._shares: Counter[DeviceId] = Counter()
        """The number of allocations of each shared device."""
        self._consumed: dict[DeviceId, dict[str, Decimal]] = {}
        """What those allocations consume in total, by device and capacity name."""
        self._by_pool: dict[PoolId, Counter[str]] = {}
        """The number of allocations of either kind, by pool and device name."""

    def is_exclusive(self, device: DeviceId) -> bool:
        """Whether the device is allocated exclusively."""
        return device in self._exclusive

    def consumed(self, device: DeviceId) -> dict[str, Decimal] | None:
        """Return the consumed capacity of a shared device; None if it is unallocated."""
        return self._consumed.get(device)

    def in_pool(self, pool: PoolId) -> list[str]:
        """Return the names of a pool's allocated devices, exclusive or shared."""
        return [*self._by_pool.get(pool, ())]

    def add(self, allocation: AllocationResult) -> None:
        for result in allocation.devices.results:
            if not result.admin_access:
                self._count(result, 1)

    def remove(self, allocation: AllocationResult) -> None:
        for result in allocation.devices.results:
            if not result.admin_access:
                self._count(result, -1)

    def _count(self, result: DeviceRequestAllocationResult, delta: int) -> None:
        device = (result.driver, result.pool, result.device)
        pool_id = (result.driver, result.pool)
        pool = self._by_pool.setdefault(pool_id, Counter())
        _change(pool, result.device, delta)
        if not pool:
            del self._by_pool[pool_id]
        if result.share_id is None:
            _change(self._exclusive, device, delta)
            return
        consumed = self._consumed.setdefault(device, {})
        for name, amount in result.consumed_capacity.items():
            consumed[name] = consumed.get(name, Decimal()) + delta * quantity.parse(amount)
        _change(self._shares, device, delta)
        if device not in self._shares:
            del self._consumed[device]


def _change(counts: Counter[Any], key: Any, delta: int) -> None:
    """Add `delta` to a count. A count of zero is deleted, so that `in` means "is allocated"."""
    counts[key] += delta
    if not counts[key]:
        del counts[key]
