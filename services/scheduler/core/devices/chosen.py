"""The devices that the DRA allocator's backtracking search has chosen so far.

The search calls `evaluate` to test a device, `add` to choose it, and `undo` to backtrack. A choice
counts at once against three kinds of limits. A claim's *constraints* relate its devices to each
other, as `matchAttribute` does. A device that allows multiple allocations has *capacities*, of
which each allocation takes a *share*. A pool has *shared counters* (see `pools`).
"""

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
from .pools import Counters, Pool, consumed_counters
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
        """The claims that have each unshared device; several only with adminAccess."""
        self._shares: dict[DeviceId, list[Mapping[str, str]]] = {}
        """The capacity that each choice takes of a device that allows multiple allocations."""
        self._counters: dict[PoolId, Counters] = {}
        """How much of each pool's shared counters the choices consume."""
        self.allocated: list[list[AllocatedDevice]] = [[] for _ in claims]

    def evaluate(
        self, claim_index: int, request: ClassRequest, candidate: Candidate
    ) -> AllocatedDevice | None:
        """Return the allocation of a device to a request; None if it is not possible.

        Kubernetes: `allocateDevice`.
        """
        device = candidate.device
        holders = self._holders.get(candidate.id, ())
        # With adminAccess, a request may get a device that is in use, unless its own claim has it.
        if request.has_admin_access:
            if claim_index in holders:
                return None
        elif holders or self._usage.is_exclusive(candidate.id):
            return None
        if not _is_tolerated(candidate, request):
            return None
        for constraint in self._constraints[claim_index]:
            if constraint.applies_to(request) and not constraint.allows(candidate):
                return None
        used = self._used_capacity(candidate.id)
        share = capacity.consumption(device, request.capacity, used or {})
        if share is None:  # the device does not have the requested capacity left
            return None
        is_shared = bool(device.allow_multiple_allocations)
        # A shared device consumes its pool's counters only with its first allocation.
        is_first = used is None or not is_shared
        counters = consumed_counters(device) if is_first else {}
        driver, pool, _ = candidate.id
        if counters and not self._has_counters((driver, pool), counters):
            return None
        return AllocatedDevice(request, candidate, share if is_shared else None, counters)

    def add(self, claim_index: int, allocated: AllocatedDevice) -> None:
        device_id = allocated.candidate.id
        for constraint in self._constraints[claim_index]:
            if constraint.applies_to(allocated.request):
                constraint.add(allocated.candidate)
        self.allocated[claim_index].append(allocated)
        if allocated.share is None:
            self._holders.setdefault(device_id, []).append(claim_index)
        else:
            self._shares.setdefault(device_id, []).append(allocated.share)
        driver, pool, _ = device_id
        self._consume_counters((driver, pool), allocated.counters, sign=1)

    def undo(self, claim_index: int) -> None:
        """Undo the last choice for a ResourceClaim."""
        allocated = self.allocated[claim_index].pop()
        device_id = allocated.candidate.id
        for constraint in self._constraints[claim_index]:
            if constraint.applies_to(allocated.request):
                constraint.undo()
        if allocated.share is None:
            self._holders[device_id].pop()
        else:
            self._shares[device_id].pop()
        driver, pool, _ = device_id
        self._consume_counters((driver, pool), allocated.counters, sign=-1)

    def equivalence_key(self, candidate: Candidate) -> tuple[object, ...]:
        """Return a key that is equal for free devices that are interchangeable, selectors aside.

        If one device has led to no solution, the search skips its equivalents. A device that allows
        multiple allocations is equivalent only to itself.
        """
        device = candidate.device
        if device.allow_multiple_allocations:
            return (candidate.id,)
        attributes = tuple(
            constraint.value(candidate)
            for constraints in self._constraints
            for constraint in constraints
        )
        capacities = msgspec.json.encode(device.capacity) if device.capacity else b""
        counters = None
        if device.consumes_counters:
            driver, pool, _ = candidate.id
            counters = driver, pool, msgspec.json.encode(device.consumes_counters)
        return device.taints, attributes, capacities, counters

    def _used_capacity(self, device_id: DeviceId) -> dict[str, Decimal] | None:
        """Return the consumed capacity of a shared device; None if it is unallocated."""
        shares = self._shares.get(device_id)
        before = self._usage.consumed(device_id)
        if not shares:
            return before
        used = dict(before or {})
        for share in shares:
            for name, amount in share.items():
                used[name] = used.get(name, Decimal()) + quantity.parse(amount)
        return used

    def _has_counters(self, pool_id: PoolId, counters: Counters) -> bool:
        """Whether a pool has enough of the shared counters left for a device.

        Kubernetes: `checkAvailableCounters`.
        """
        available = next(
            pool.remaining_counters(self._usage) for pool in self._pools if pool.id == pool_id
        )
        in_use = self._counters.get(pool_id, {})
        return all(
            amount <= available[key] - in_use.get(key, Decimal())
            for key, amount in counters.items()
        )

    def _consume_counters(self, pool_id: PoolId, counters: Counters, sign: int) -> None:
        """Add `counters` to what the choices consume of a pool; with `sign` -1, subtract them."""
        in_use = self._counters.setdefault(pool_id, {}) if counters else {}
        for key, amount in counters.items():
            in_use[key] = in_use.get(key, Decimal()) + sign * amount


def _is_tolerated(candidate: Candidate, request: ClassRequest) -> bool:
    return all(
        any(device_claims.tolerates(toleration, taint) for toleration in request.tolerations)
        for taint in candidate.device.taints
        if taint.effect in BLOCKING_EFFECTS
    )
