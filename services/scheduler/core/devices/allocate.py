"""The DRA allocator: finds the first compatible devices on one node for all of a pod's claims.

It is a backtracking search. `_allocate_from` goes through the claims' requests in order, and tries
each request's alternatives. `_choose_devices` picks that request's devices one by one, and undoes a
pick if the rest cannot be satisfied. Of equivalent devices only one is tried: if it leads to no
solution, neither do the others. A budget of backtracking steps bounds the search.

A `SelectorError` among the candidates is raised only if the search gets that far.

Source: structured/internal/incubating/allocator_incubating.go.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import chain

from pybernetes.machinery.releases import Release
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.device_taints import DeviceId

from ..framework import NodeInfo, PluginError
from . import capacity
from .chosen import AllocatedDevice, Chosen
from .pools import Pools
from .requests import ClassRequest, PendingClaim
from .slices import Candidate, SelectorError, SliceGroup
from .usage import Usage

RESULTS_MAX = 32
"""Maximum devices per ResourceClaim."""
BACKTRACKS_PER_NODE = 256
"""The backtracking steps allowed on every node."""
BACKTRACKS_MAX = 10_000
"""Additional backtracking steps per pod, across all nodes. Differs: Kubernetes stops after 10 s."""

TIMED_OUT = "timed out trying to allocate devices"
CANNOT_ALLOCATE = "cannot allocate all claims"
INVALID_POOLS = "invalid resource pools were encountered"


class AllocationError(PluginError):
    """A claim cannot be evaluated, which fails the pod's attempt on all nodes."""

    def __init__(self, text: str) -> None:
        super().__init__(f'running "DynamicResources" filter plugin: {text}')


class _OutOfBudget(Exception):
    """Aborts the search on a node."""


@dataclass(slots=True)
class SearchBudget:
    """The remaining backtracking budget of one pod."""

    backtracks_left: int = BACKTRACKS_MAX


def allocate(
    claims: Sequence[PendingClaim],
    node: NodeInfo,
    pools: Pools,
    usage: Usage,
    budget: SearchBudget,
    release: Release,
) -> list[list[AllocatedDevice]] | str:
    """Return the devices for each ResourceClaim, or why the node has none.

    Raises AllocationError.

    Kubernetes: `Allocator.Allocate`.
    """
    search = _Search(claims, node, pools, usage, release)
    search.backtracks_left = BACKTRACKS_PER_NODE + budget.backtracks_left
    try:
        return search.chosen.allocated if search.run() else search.failure_reason
    except _OutOfBudget, RecursionError:
        return TIMED_OUT
    finally:
        # The node's own allowance is spent first. Only the steps beyond it reduce the pod's budget.
        budget.backtracks_left = min(budget.backtracks_left, search.backtracks_left)


class _Search:
    """The backtracking search on one node."""

    def __init__(
        self,
        claims: Sequence[PendingClaim],
        node: NodeInfo,
        pools: Pools,
        usage: Usage,
        release: Release,
    ) -> None:
        self._release = release
        self._claims = claims
        self._node = node
        self._usage = usage
        self._pools = pools.reachable_from(node)
        """The pools that the node can reach, each paired with its groups of ResourceSlices."""
        self.backtracks_left = 0
        self._candidates_cache: dict[tuple[int, str], Sequence[Candidate | SelectorError]] = {}
        """The results of `_candidates_for`, by claim index and request name."""
        self._selected_ids: Sequence[frozenset[DeviceId]] | None = None
        self._equivalence_keys: dict[DeviceId, tuple[object, ...]] = {}
        self.chosen = Chosen(claims, [pool for pool, _ in self._pools], usage)

    @property
    def failure_reason(self) -> str:
        """The reason why no allocation was found."""
        return (
            INVALID_POOLS
            if any(pool.content.is_invalid for pool, _ in self._pools)
            else CANNOT_ALLOCATE
        )

    def run(self) -> bool:
        """Return whether an allocation exists; if so, `chosen` holds it."""
        return self._has_enough_candidates() and self._allocate_from(claim_index=0, request_index=0)

    def _has_enough_candidates(self) -> bool:
        """Check each request by its number of candidates alone. Raises AllocationError."""
        for claim_index, pending in enumerate(self._claims):
            devices_needed = 0
            for request in pending.requests:
                counts = []  # how many devices each satisfiable alternative needs
                for class_request in request:
                    count = self._device_count(claim_index, class_request)
                    if count <= len(self._candidates_for(claim_index, class_request)):
                        counts.append(count)
                if not counts:
                    return False
                devices_needed += min(counts)
            if devices_needed > RESULTS_MAX:
                text = f"claim {pending.key}: number of requested devices {devices_needed}"
                raise AllocationError(f"{text} exceeds the claim limit of {RESULTS_MAX}")
        return True

    def _allocate_from(self, claim_index: int, request_index: int) -> bool:
        """Allocate a request and all following ones. Kubernetes: `allocateOne`."""
        if claim_index == len(self._claims):
            return True
        requests = self._claims[claim_index].requests
        if request_index == len(requests):
            return self._allocate_from(claim_index + 1, 0)

        def allocate_rest() -> bool:
            return self._allocate_from(claim_index, request_index + 1)

        allocated = self.chosen.allocated[claim_index]
        return any(
            self._choose_devices(
                claim_index,
                class_request,
                self._device_count(claim_index, class_request),
                start=0,
                allocate_rest=allocate_rest,
            )
            for class_request in requests[request_index]
            if len(allocated) + self._device_count(claim_index, class_request) <= RESULTS_MAX
        )

    def _choose_devices(
        self,
        claim_index: int,
        class_request: ClassRequest,
        count: int,
        start: int,
        allocate_rest: Callable[[], bool],
    ) -> bool:
        """Choose `count` devices from index `start` on, such that `allocate_rest` succeeds."""
        if not count:
            return allocate_rest()
        candidates = self._candidates_for(claim_index, class_request)
        failed_keys: set[tuple[object, ...]] = set()  # the equivalence keys that led to no solution
        # Stop where too few candidates remain to reach `count`.
        for index in range(start, len(candidates) - count + 1):
            candidate = self._require_device(claim_index, class_request, candidates[index])
            if failed_keys and self._equivalence_key(candidate) in failed_keys:
                continue
            allocated = self.chosen.evaluate(claim_index, class_request, candidate)
            if allocated is None:  # taken, tainted, exhausted, or in conflict with a constraint
                continue
            self.chosen.add(claim_index, allocated)
            if self._choose_devices(
                claim_index, class_request, count - 1, index + 1, allocate_rest
            ):
                return True
            self.chosen.undo(claim_index)
            self.backtracks_left -= 1
            if self.backtracks_left <= 0:
                raise _OutOfBudget
            if not class_request.has_admin_access:  # equivalence is only defined for free devices
                failed_keys.add(self._equivalence_key(candidate))
        return False

    def _device_count(self, claim_index: int, class_request: ClassRequest) -> int:
        """Return how many devices a request needs; mode All needs at least one."""
        if class_request.count is not None:
            return class_request.count
        return len(self._candidates_for(claim_index, class_request)) or 1

    def _candidates_for(
        self, claim_index: int, class_request: ClassRequest
    ) -> Sequence[Candidate | SelectorError]:
        """Return the candidate devices that match a request, in order."""
        key = claim_index, class_request.name
        if key not in self._candidates_cache:
            if class_request.count is None:
                self._candidates_cache[key] = [*self._all_matching(claim_index, class_request)]
            else:
                candidates_by_group = [
                    candidates
                    for group in self._slice_groups()
                    if (candidates := self._candidates_in(group, class_request))
                ]
                self._candidates_cache[key] = (
                    candidates_by_group[0]
                    if len(candidates_by_group) == 1
                    else [*chain(*candidates_by_group)]
                )
        return self._candidates_cache[key]

    def _candidates_in(
        self, group: SliceGroup, class_request: ClassRequest
    ) -> Sequence[Candidate | SelectorError]:
        if class_request.has_admin_access:
            return group.selected(class_request.selectors, self._node)
        return group.free(class_request.selectors, self._node, self._usage)

    def _slice_groups(self) -> Iterable[SliceGroup]:
        """Yield the node's groups of ResourceSlices, from complete and valid pools."""
        for pool, groups in self._pools:
            if not (pool.content.is_incomplete or pool.content.is_invalid):
                yield from groups

    def _all_matching(self, claim_index: int, class_request: ClassRequest) -> Iterable[Candidate]:
        """Yield all devices that match a request with allocationMode All."""
        for pool, groups in self._pools:
            if pool.content.is_incomplete or pool.content.is_invalid:
                state = "invalid" if pool.content.is_invalid else "being updated"
                key = self._claims[claim_index].key
                text = f"claim {key}, request {class_request.name}: asks for all devices"
                name = "/".join(pool.id)
                raise AllocationError(f"{text}, but resource pool {name} is currently {state}")
            for group in groups:
                for match in group.selected(class_request.selectors, self._node):
                    candidate = self._require_device(claim_index, class_request, match)
                    # Check the capacity as if the device were unused. A device that is merely
                    # full still belongs to "all", and so makes the request fail later.
                    needs = capacity.consumption(candidate.device, class_request.capacity, used={})
                    if needs is not None:
                        yield candidate

    def _require_device(
        self, claim_index: int, class_request: ClassRequest, candidate: Candidate | SelectorError
    ) -> Candidate:
        """Return the candidate, or raise AllocationError if its selector failed to evaluate."""
        if isinstance(candidate, Candidate):
            return candidate
        name = class_request.device_class.metadata.name
        source = (
            f"class {name}" if candidate.is_of_class else f"claim {self._claims[claim_index].key}"
        )
        raise AllocationError(f"{source}: {candidate.text(self._release)}")

    def _equivalence_key(self, candidate: Candidate) -> tuple[object, ...]:
        """Return a key that is equal for free devices that are interchangeable in this search."""
        if candidate.id not in self._equivalence_keys:
            is_selected = (candidate.id in ids for ids in self._ids_by_selector())
            self._equivalence_keys[candidate.id] = (
                *self.chosen.equivalence_key(candidate),
                *is_selected,
            )
        return self._equivalence_keys[candidate.id]

    def _ids_by_selector(self) -> Sequence[frozenset[DeviceId]]:
        """Return, for each distinct set of selectors in the requests, the devices that it matches.

        Two devices are only interchangeable if the same sets match them. A single set matches every
        candidate and tells none apart, so the result is then empty.
        """
        if self._selected_ids is None:
            requests = chain(*(pending.requests for pending in self._claims))
            selector_sets = {
                class_request.selectors for request in requests for class_request in request
            }
            self._selected_ids = [
                frozenset(
                    match.id
                    for group in self._slice_groups()
                    for match in group.selected(selectors, self._node)
                    if isinstance(match, Candidate)
                )
                for selectors in (selector_sets if len(selector_sets) > 1 else ())
            ]
        return self._selected_ids
