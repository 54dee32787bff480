"""Tracks allocated devices, and the consumed capacity of shared ones."""

from collections import Counter
from decimal import Decimal
from typing import Any

from pybernetes.api.resource_v1 import AllocationResult, DeviceRequestAllocationResult
from pybernetes.machinery import quantity

DeviceId = tuple[str, str, str]
"""Driver, pool and name."""
PoolId = tuple[str, str]


class Usage:
    """The devices allocated to ResourceClaims; adminAccess allocations are not counted."""

    def __init__(self) -> None:
        self._exclusive: Counter[DeviceId] = Counter()
        self._shares: Counter[DeviceId] = Counter()
        self._consumed: dict[DeviceId, dict[str, Decimal]] = {}
        self._by_pool: dict[PoolId, Counter[str]] = {}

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
        for given in allocation.devices.results:
            if not given.admin_access:
                self._count(given, 1)

    def remove(self, allocation: AllocationResult) -> None:
        for given in allocation.devices.results:
            if not given.admin_access:
                self._count(given, -1)

    def _count(self, given: DeviceRequestAllocationResult, by: int) -> None:
        device = (given.driver, given.pool, given.device)
        pool = self._by_pool.setdefault(device[:2], Counter())
        _change(pool, given.device, by)
        if not pool:
            del self._by_pool[device[:2]]
        if given.share_id is None:
            _change(self._exclusive, device, by)
            return
        consumed = self._consumed.setdefault(device, {})
        for name, amount in given.consumed_capacity.items():
            consumed[name] = consumed.get(name, Decimal()) + by * quantity.parse(amount)
        _change(self._shares, device, by)
        if device not in self._shares:
            del self._consumed[device]


def _change(counts: Counter[Any], key: Any, by: int) -> None:
    counts[key] += by
    if not counts[key]:
        del counts[key]
