"""The allocator's tentative choices, which count at once and are undone on backtracking."""

from collections.abc import Mapping, Sequence
from dataclasses import field
from decimal import Decimal

import msgspec

from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import device_claims
from pybernetes.rules.device_taints import DeviceId

from . import capacity
from .constraints import Constraint
from .pools import Counters, Pool, consumed
from .requests import ClassRequest, PendingClaim
from .slices import Candidate
from .usage import PoolId, Usage

BLOCKING_EFFECTS = ("NoSchedule", "NoExecute")
"""Device taints with these effects exclude requests that do not tolerate them."""


@dataclass(frozen=True, slots=True)
class AllocatedDevice:
    """A device allocated to a request."""

    request: ClassRequest
    candidate: Candidate
    share: Mapping[str, str] | None = None
    """The consumed capacity, if the device allows multiple allocations."""
    counters: Counters = field(default_factory=dict)
    """The shared counters consumed from its pool."""


class Chosen:
    """The devices chosen so far for each ResourceClaim, by claim index."""

    def __init__(self, claims: Sequence[PendingClaim], pools: Sequence[Pool], usage: Usage) -> None:
        self._pools = pools
        self._usage = usage
        self._constraints = [[*map(Constraint, pending.constraints)] for pending in claims]
        self._holders: dict[DeviceId, list[int]] = {}
        self._shares: dict[DeviceId, list[Mapping[str, str]]] = {}
        self._counters: dict[PoolId, Counters] = {}
        self.allocated: list[list[AllocatedDevice]] = [[] for _ in claims]

    def evaluate(
        self, claim: int, request: ClassRequest, candidate: Candidate
    ) -> AllocatedDevice | None:
        """Return the allocation of a device to a request; None if it is not possible."""
        device = candidate.device
        holders = self._holders.get(candidate.id, ())
        if request.is_admin:
            if claim in holders:
                return None
        elif holders or self._usage.is_exclusive(candidate.id):
            return None
        if not _is_tolerated(candidate, request):
            return None
        for constraint in self._constraints[claim]:
            if constraint.concerns(request) and not constraint.allows(candidate):
                return None
        used = self._used(candidate.id)
        share = capacity.consumption(device, request.capacity, used or {})
        if share is None:
            return None
        is_shared = bool(device.allow_multiple_allocations)
        is_first = used is None or not is_shared
        counters = consumed(device) if is_first else {}
        if counters and not self._has_counters(candidate.id[:2], counters):
            return None
        return AllocatedDevice(request, candidate, share if is_shared else None, counters)

    def add(self, claim: int, allocated: AllocatedDevice) -> None:
        device = allocated.candidate.id
        for constraint in self._constraints[claim]:
            if constraint.concerns(allocated.request):
                constraint.add(allocated.candidate)
        self.allocated[claim].append(allocated)
        if allocated.share is None:
            self._holders.setdefault(device, []).append(claim)
        else:
            self._shares.setdefault(device, []).append(allocated.share)
        self._count(device[:2], allocated.counters, 1)

    def undo(self, claim: int) -> None:
        """Undo the last choice for a ResourceClaim."""
        allocated = self.allocated[claim].pop()
        device = allocated.candidate.id
        for constraint in self._constraints[claim]:
            if constraint.concerns(allocated.request):
                constraint.undo()
        if allocated.share is None:
            self._holders[device].pop()
        else:
            self._shares[device].pop()
        self._count(device[:2], allocated.counters, -1)

    def kind(self, candidate: Candidate) -> tuple[object, ...]:
        """Return the properties, apart from selectors, that distinguish a free device in this
        search.
        """
        device = candidate.device
        if device.allow_multiple_allocations:
            return (candidate.id,)
        return (
            device.taints,
            tuple(
                each.value(candidate) for constraints in self._constraints for each in constraints
            ),
            msgspec.json.encode(device.capacity) if device.capacity else b"",
            (candidate.id[:2], msgspec.json.encode(device.consumes_counters))
            if device.consumes_counters
            else None,
        )

    def _used(self, device: DeviceId) -> dict[str, Decimal] | None:
        """Return the consumed capacity of a shared device; None if it is unallocated."""
        shares = self._shares.get(device)
        before = self._usage.consumed(device)
        if not shares:
            return before
        used = dict(before or {})
        for share in shares:
            for name, amount in share.items():
                used[name] = used.get(name, Decimal()) + quantity.parse(amount)
        return used

    def _has_counters(self, pool_id: PoolId, counters: Counters) -> bool:
        """Whether a pool has enough of the shared counters left for a device."""
        available = next(
            pool.remaining_counters(self._usage) for pool in self._pools if pool.id == pool_id
        )
        in_use = self._counters.get(pool_id, {})
        return all(
            amount <= available[key] - in_use.get(key, Decimal())
            for key, amount in counters.items()
        )

    def _count(self, pool_id: PoolId, counters: Counters, sign: int) -> None:
        in_use = self._counters.setdefault(pool_id, {}) if counters else {}
        for key, amount in counters.items():
            in_use[key] = in_use.get(key, Decimal()) + sign * amount


def _is_tolerated(candidate: Candidate, request: ClassRequest) -> bool:
    return all(
        any(device_claims.tolerates(each, taint) for each in request.tolerations)
        for taint in candidate.device.taints
        if taint.effect in BLOCKING_EFFECTS
    )
