"""The DRA allocator: finds the first compatible devices on one node for all of a pod's claims.

Of equivalent devices only one is tried: if it leads to no solution, neither do the others.

Source: structured/internal/incubating/allocator_incubating.go.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import chain

from pybernetes.machinery.dataclass import dataclass

from ..framework import NodeInfo
from . import capacity
from .chosen import AllocatedDevice, Chosen
from .pools import Pools
from .requests import ClassRequest, PendingClaim
from .slices import Candidate, Fault, Part
from .usage import DeviceId, Usage

RESULTS_MAX = 32
"""The most devices in one ResourceClaim."""
RETREATS_FREE = 256
"""The backtracking steps allowed on every node."""
RETREATS_MAX = 10_000
"""Additional backtracking steps per pod, across all nodes. Differs: Kubernetes stops after 10 s."""

TOO_LONG = "timed out trying to allocate devices"
NONE = "cannot allocate all claims"
INVALID = "invalid resource pools were encountered"


class _Stopped(Exception):
    """Aborts the search on a node."""


@dataclass(slots=True)
class SearchBudget:
    """The remaining backtracking budget of one pod."""

    retreats_left: int = RETREATS_MAX


def allocate(
    claims: Sequence[PendingClaim], node: NodeInfo, pools: Pools, usage: Usage, effort: SearchBudget
) -> list[list[AllocatedDevice]] | str:
    """Return the devices for each ResourceClaim, or the reason why the node has none."""
    search = _Search(claims, node, pools, usage)
    search.retreats_left = RETREATS_FREE + effort.retreats_left
    try:
        return search.chosen.given if search.run() else search.refusal
    except _Stopped as why:
        return str(why)
    except RecursionError:
        return TOO_LONG
    finally:
        effort.retreats_left = min(effort.retreats_left, search.retreats_left)


class _Search:
    """The backtracking search on one node."""

    def __init__(
        self, claims: Sequence[PendingClaim], node: NodeInfo, pools: Pools, usage: Usage
    ) -> None:
        self._claims = claims
        self._node = node
        self._usage = usage
        self._pools = pools.at(node)
        self.retreats_left = 0
        self._found: dict[tuple[int, str], Sequence[Candidate | Fault]] = {}
        self._meant: Sequence[frozenset[DeviceId]] | None = None
        self._kinds: dict[DeviceId, tuple[object, ...]] = {}
        self.chosen = Chosen(claims, [pool for pool, _ in self._pools], usage)

    @property
    def refusal(self) -> str:
        """The reason why no allocation was found."""
        return INVALID if any(pool.content.is_invalid for pool, _ in self._pools) else NONE

    def run(self) -> bool:
        """Return whether an allocation exists; if so, `chosen` holds it."""
        for claim, asked in enumerate(self._claims):
            least = 0
            for request in asked.requests:
                numbers = [
                    number
                    for wanted in request
                    if (number := self._number(claim, wanted)) <= len(self._devices(claim, wanted))
                ]
                if not numbers:
                    return False
                least += min(numbers)
            if least > RESULTS_MAX:
                text = f"claim {asked.key}: number of requested devices {least}"
                raise _Stopped(f"{text} exceeds the claim limit of {RESULTS_MAX}")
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
                wanted,
                self._number(claim, wanted),
                0,
                lambda: self._request(claim, request + 1),
            )
            for wanted in requests[request]
            if len(self.chosen.given[claim]) + self._number(claim, wanted) <= RESULTS_MAX
        )

    def _choose(
        self, claim: int, wanted: ClassRequest, number: int, start: int, after: Callable[[], bool]
    ) -> bool:
        """Choose `number` devices from index `start` on, such that `after` also succeeds."""
        if not number:
            return after()
        found = self._devices(claim, wanted)
        in_vain: set[tuple[object, ...]] = set()
        for index in range(start, len(found) - number + 1):
            candidate = self._sound(claim, wanted, found[index])
            if in_vain and self._kind(candidate) in in_vain:
                continue
            given = self.chosen.judge(claim, wanted, candidate)
            if given is None:
                continue
            self.chosen.add(claim, given)
            if self._choose(claim, wanted, number - 1, index + 1, after):
                return True
            self.chosen.undo(claim)
            self.retreats_left -= 1
            if self.retreats_left <= 0:
                raise _Stopped(TOO_LONG)
            if not wanted.is_admin:
                in_vain.add(self._kind(candidate))
        return False

    def _number(self, claim: int, wanted: ClassRequest) -> int:
        """Return how many devices a request needs; mode All needs at least one."""
        return len(self._devices(claim, wanted)) or 1 if wanted.count is None else wanted.count

    def _devices(self, claim: int, wanted: ClassRequest) -> Sequence[Candidate | Fault]:
        """Return the candidate devices that match a request, in order."""
        key = claim, wanted.name
        if key not in self._found:
            if wanted.count is None:
                self._found[key] = [*self._all(claim, wanted)]
            else:
                lists = [found for part in self._parts() if (found := self._of(part, wanted))]
                self._found[key] = lists[0] if len(lists) == 1 else [*chain(*lists)]
        return self._found[key]

    def _of(self, part: Part, wanted: ClassRequest) -> Sequence[Candidate | Fault]:
        if wanted.is_admin:
            return part.selected(wanted.selectors, self._node)
        return part.free(wanted.selectors, self._node, self._usage)

    def _parts(self) -> Iterable[Part]:
        for pool, parts in self._pools:
            if not (pool.content.is_incomplete or pool.content.is_invalid):
                yield from parts

    def _all(self, claim: int, wanted: ClassRequest) -> Iterable[Candidate]:
        """Yield all devices that match a request with allocationMode All."""
        for pool, parts in self._pools:
            if pool.content.is_incomplete or pool.content.is_invalid:
                state = "invalid" if pool.content.is_invalid else "being updated"
                text = (
                    f"claim {self._claims[claim].key}, request {wanted.name}: asks for all devices"
                )
                name = "/".join(pool.id)
                raise _Stopped(f"{text}, but resource pool {name} is currently {state}")
            for part in parts:
                for each in part.selected(wanted.selectors, self._node):
                    candidate = self._sound(claim, wanted, each)
                    used = self._usage.consumed(candidate.id) or {}
                    if capacity.taken(candidate.device, wanted.capacity, used) is not None:
                        yield candidate

    def _sound(self, claim: int, wanted: ClassRequest, found: Candidate | Fault) -> Candidate:
        """Return the candidate, or abort the search if its selector failed to evaluate."""
        if isinstance(found, Candidate):
            return found
        name = wanted.of.metadata.name
        whose = f"class {name}" if found.is_of_class else f"claim {self._claims[claim].key}"
        raise _Stopped(f"{whose}: {found.text}")

    def _kind(self, candidate: Candidate) -> tuple[object, ...]:
        """Return a key that is equal for free devices that are interchangeable in this search."""
        if candidate.id not in self._kinds:
            is_meant = (candidate.id in each for each in self._selected())
            self._kinds[candidate.id] = (*self.chosen.kind(candidate), *is_meant)
        return self._kinds[candidate.id]

    def _selected(self) -> Sequence[frozenset[DeviceId]]:
        """Return the matching devices of each distinct selector set, if there are several."""
        if self._meant is None:
            requests = chain(*(asked.requests for asked in self._claims))
            every = {wanted.selectors for request in requests for wanted in request}
            self._meant = [
                frozenset(
                    each.id
                    for part in self._parts()
                    for each in part.selected(selectors, self._node)
                    if isinstance(each, Candidate)
                )
                for selectors in (every if len(every) > 1 else ())
            ]
        return self._meant
