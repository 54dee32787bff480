"""The DRA allocator: finds the first compatible devices on one node for all of a pod's claims.

Of equivalent devices only one is tried: if it leads to no solution, neither do the others.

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
from .slices import Candidate, Part, SelectorError
from .usage import Usage

RESULTS_MAX = 32
"""Maximum devices per ResourceClaim."""
BACKTRACKS_PER_NODE = 256
"""The backtracking steps allowed on every node."""
BACKTRACKS_MAX = 10_000
"""Additional backtracking steps per pod, across all nodes. Differs: Kubernetes stops after 10 s."""

TIMED_OUT = "timed out trying to allocate devices"
CANNOT_ALLOCATE = "cannot allocate all claims"
INVALID = "invalid resource pools were encountered"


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
    """
    search = _Search(claims, node, pools, usage, release)
    search.backtracks_left = BACKTRACKS_PER_NODE + budget.backtracks_left
    try:
        return search.chosen.allocated if search.run() else search.failure_reason
    except (_OutOfBudget, RecursionError):
        return TIMED_OUT
    finally:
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
        self._pools = pools.at(node)
        self.backtracks_left = 0
        self._found: dict[tuple[int, str], Sequence[Candidate | SelectorError]] = {}
        self._selected_ids: Sequence[frozenset[DeviceId]] | None = None
        self._equivalence_keys: dict[DeviceId, tuple[object, ...]] = {}
        self.chosen = Chosen(claims, [pool for pool, _ in self._pools], usage)

    @property
    def failure_reason(self) -> str:
        """The reason why no allocation was found."""
        return (
            INVALID if any(pool.content.is_invalid for pool, _ in self._pools) else CANNOT_ALLOCATE
        )

    def run(self) -> bool:
        """Return whether an allocation exists; if so, `chosen` holds it."""
        for claim, pending in enumerate(self._claims):
            minimum = 0
            for request in pending.requests:
                numbers = [
                    number
                    for class_request in request
                    if (number := self._number(claim, class_request))
                    <= len(self._devices(claim, class_request))
                ]
                if not numbers:
                    return False
                minimum += min(numbers)
            if minimum > RESULTS_MAX:
                text = f"claim {pending.key}: number of requested devices {minimum}"
                raise AllocationError(f"{text} exceeds the claim limit of {RESULTS_MAX}")
        return self._request(0, 0)

    def _request(self, claim: int, request: int) -> bool:
        """Allocate a request and all following ones."""
        if claim == len(self._claims):
            return True
        requests = self._claims[claim].requests
        if request == len(requests):
            return self._request(claim + 1, 0)
        return any(
            self._choose(
                claim,
                class_request,
                self._number(claim, class_request),
                0,
                lambda: self._request(claim, request + 1),
            )
            for class_request in requests[request]
            if len(self.chosen.allocated[claim]) + self._number(claim, class_request) <= RESULTS_MAX
        )

    def _choose(
        self,
        claim: int,
        class_request: ClassRequest,
        number: int,
        start: int,
        after: Callable[[], bool],
    ) -> bool:
        """Choose `number` devices from index `start` on, such that `after` also succeeds."""
        if not number:
            return after()
        candidates = self._devices(claim, class_request)
        failed: set[tuple[object, ...]] = set()
        for index in range(start, len(candidates) - number + 1):
            candidate = self._checked(claim, class_request, candidates[index])
            if failed and self._equivalence_key(candidate) in failed:
                continue
            allocated = self.chosen.evaluate(claim, class_request, candidate)
            if allocated is None:
                continue
            self.chosen.add(claim, allocated)
            if self._choose(claim, class_request, number - 1, index + 1, after):
                return True
            self.chosen.undo(claim)
            self.backtracks_left -= 1
            if self.backtracks_left <= 0:
                raise _OutOfBudget
            if not class_request.is_admin:
                failed.add(self._equivalence_key(candidate))
        return False

    def _number(self, claim: int, class_request: ClassRequest) -> int:
        """Return how many devices a request needs; mode All needs at least one."""
        return (
            len(self._devices(claim, class_request)) or 1
            if class_request.count is None
            else class_request.count
        )

    def _devices(
        self, claim: int, class_request: ClassRequest
    ) -> Sequence[Candidate | SelectorError]:
        """Return the candidate devices that match a request, in order."""
        key = claim, class_request.name
        if key not in self._found:
            if class_request.count is None:
                self._found[key] = [*self._all(claim, class_request)]
            else:
                lists = [
                    candidates
                    for part in self._parts()
                    if (candidates := self._candidates_in(part, class_request))
                ]
                self._found[key] = lists[0] if len(lists) == 1 else [*chain(*lists)]
        return self._found[key]

    def _candidates_in(
        self, part: Part, class_request: ClassRequest
    ) -> Sequence[Candidate | SelectorError]:
        if class_request.is_admin:
            return part.selected(class_request.selectors, self._node)
        return part.free(class_request.selectors, self._node, self._usage)

    def _parts(self) -> Iterable[Part]:
        for pool, parts in self._pools:
            if not (pool.content.is_incomplete or pool.content.is_invalid):
                yield from parts

    def _all(self, claim: int, class_request: ClassRequest) -> Iterable[Candidate]:
        """Yield all devices that match a request with allocationMode All."""
        for pool, parts in self._pools:
            if pool.content.is_incomplete or pool.content.is_invalid:
                state = "invalid" if pool.content.is_invalid else "being updated"
                key = self._claims[claim].key
                text = f"claim {key}, request {class_request.name}: asks for all devices"
                name = "/".join(pool.id)
                raise AllocationError(f"{text}, but resource pool {name} is currently {state}")
            for part in parts:
                for each in part.selected(class_request.selectors, self._node):
                    candidate = self._checked(claim, class_request, each)
                    # A device that is full belongs to "all" too, and so fails the request.
                    needs = capacity.consumption(candidate.device, class_request.capacity, {})
                    if needs is not None:
                        yield candidate

    def _checked(
        self, claim: int, class_request: ClassRequest, candidate: Candidate | SelectorError
    ) -> Candidate:
        """Return the candidate, or raise AllocationError if its selector failed to evaluate."""
        if isinstance(candidate, Candidate):
            return candidate
        name = class_request.device_class.metadata.name
        source = f"class {name}" if candidate.is_of_class else f"claim {self._claims[claim].key}"
        raise AllocationError(f"{source}: {candidate.text(self._release)}")

    def _equivalence_key(self, candidate: Candidate) -> tuple[object, ...]:
        """Return a key that is equal for free devices that are interchangeable in this search."""
        if candidate.id not in self._equivalence_keys:
            is_selected = (candidate.id in each for each in self._selected())
            self._equivalence_keys[candidate.id] = (*self.chosen.kind(candidate), *is_selected)
        return self._equivalence_keys[candidate.id]

    def _selected(self) -> Sequence[frozenset[DeviceId]]:
        """Return the matching devices of each distinct selector set, if there are several."""
        if self._selected_ids is None:
            requests = chain(*(pending.requests for pending in self._claims))
            selector_sets = {
                class_request.selectors for request in requests for class_request in request
            }
            self._selected_ids = [
                frozenset(
                    each.id
                    for part in self._parts()
                    for each in part.selected(selectors, self._node)
                    if isinstance(each, Candidate)
                )
                for selectors in (selector_sets if len(selector_sets) > 1 else ())
            ]
        return self._selected_ids
