"""The priority levels of API Priority and Fairness: concurrency limits and fair queuing.

The server's concurrency is measured in seats, which are divided among the levels. A running request
occupies one or more seats; that number is its width. A level without enough free seats may borrow
idle ones from other levels. Failing that, the request waits in a queue.

A flow is a group of requests, such as those of one user. Each flow hashes to a few of the level's
queues, its hand, and a request joins the shortest of them. The queue that has been served least
goes next, so that one busy flow cannot starve the others.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/util/flowcontrol, mainly fairqueuing. Differs:
borrowing is computed on demand, not every ten seconds.
"""

import math
from collections.abc import Iterable, Sequence
from hashlib import blake2b
from typing import Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees

WIDTH_MAX = 10
"""The most seats that one request can take."""
WIDTH_SHARE = 0.15
"""The largest fraction of a level's seats that one request can take, if the level has queues."""


SHARES_DEFAULT: Final = 30


@dataclass(slots=True)
class _Queue[T]:
    """A FIFO queue that a few flows share."""

    requests: list[tuple[T, int]]
    """The queued requests, each with its width.

    This is a list because an empty deque takes ten times the memory, and there are hundreds of
    queues.
    """
    virtual_time: float = 0.0
    """The seats served so far; the queue with the lowest is dispatched next."""


class Level[T]:
    """A PriorityLevelConfiguration with its seats in use and its queues of requests (T)."""

    def __init__(self, tree: Json, seats: int) -> None:
        """Build a level from its object. `seats` is its nominal concurrency limit."""
        self.name = trees.name_of(tree)
        self.uid = trees.text_at(tree, "metadata.uid")
        self.is_exempt = trees.text_at(tree, "spec.type") == "Exempt"
        spec = trees.dict_at(tree, "spec.exempt" if self.is_exempt else "spec.limited")
        self.seats = seats
        self.lendable = round(seats * trees.int_at(spec, "lendablePercent") / 100)
        borrowing_percent = spec.get("borrowingLimitPercent")
        self.borrowed_max = (
            math.inf if borrowing_percent is None else round(seats * borrowing_percent / 100)
        )
        queuing = trees.dict_at(spec, "limitResponse.queuing")
        self.hand = trees.int_at(queuing, "handSize")
        """The number of queues in a flow's hand; 0 if the level has no queues."""
        self.width_max = WIDTH_MAX
        """The most seats that one request takes; more would let one flow starve the others."""
        if self.hand:
            self.width_max = min(WIDTH_MAX, math.ceil(seats * WIDTH_SHARE), seats // self.hand)
        self.length_max = trees.int_at(queuing, "queueLengthLimit")
        self.queues: list[_Queue[T]] = [_Queue([]) for _ in range(trees.int_at(queuing, "queues"))]
        self.used = 0
        """Seats in use."""
        self.waiting = 0
        """Requests in all queues."""
        self._virtual_time = 0.0
        """The virtual time of the request that was dispatched last."""

    def enqueue(self, request: T, width: int, flow: str) -> bool:
        """Queue a request. Return False if the queue is full or the level has no queues."""
        if not self.queues:
            return False
        queue = min((self.queues[index] for index in self._deal_hand(flow)), key=_length)
        if len(queue.requests) >= self.length_max:
            return False
        if not queue.requests:
            # An idle queue has fallen behind in virtual time. Advance it, or it would go first
            # until it had caught up.
            queue.virtual_time = max(queue.virtual_time, self._virtual_time)
        queue.requests.append((request, width))
        self.waiting += 1
        return True

    def head(self) -> int:
        """Return the number of seats that the next request needs, or 0 if none is queued."""
        if not self.waiting:
            return 0
        _, width = self._next_queue().requests[0]
        return width

    def dequeue(self) -> T:
        """Remove and return the next request."""
        queue = self._next_queue()
        request, width = queue.requests.pop(0)
        self._virtual_time = queue.virtual_time
        queue.virtual_time += width
        self.waiting -= 1
        return request

    def remove(self, request: T) -> None:
        """Remove a cancelled request from its queue."""
        for queue in self.queues:
            for index, (queued, _) in enumerate(queue.requests):
                if queued is request:
                    del queue.requests[index]
                    self.waiting -= 1
                    return

    def _next_queue(self) -> _Queue[T]:
        return min((queue for queue in self.queues if queue.requests), key=_virtual_time_of)

    def _deal_hand(self, flow: str) -> Sequence[int]:
        """Shuffle sharding: return a flow's queue indexes, which two flows rarely share entirely.

        Source: Kubernetes staging/src/k8s.io/apiserver/pkg/util/shufflesharding.
        """
        # Deal as from a deck of cards: each division of the hash picks one remaining queue.
        flow_hash = int.from_bytes(blake2b(flow.encode(), digest_size=16).digest(), "little")
        remaining = list(range(len(self.queues)))
        hand = []
        for _ in range(min(self.hand, len(remaining))):
            flow_hash, index = divmod(flow_hash, len(remaining))
            hand.append(remaining.pop(index))
        return hand


def _length[T](queue: _Queue[T]) -> int:
    return len(queue.requests)


def _virtual_time_of[T](queue: _Queue[T]) -> float:
    return queue.virtual_time


def levels_of[T](objects: Iterable[Json], seats: int) -> dict[str, Level[T]]:
    """Build the levels by name, dividing the seats by nominalConcurrencyShares."""
    configs = list(objects)
    shares = [_shares(config) for config in configs]
    total = sum(shares) or 1
    return {
        trees.name_of(config): Level(config, math.ceil(seats * share / total))
        for config, share in zip(configs, shares, strict=True)
    }


def can_dispatch[T](level: Level[T], width: int, others: Iterable[Level[T]]) -> bool:
    """Return whether a level can dispatch a request now, possibly on borrowed seats."""
    needed = level.used + width
    # An idle level always runs one request, however wide it is.
    if needed <= level.seats or not level.used:
        return True
    to_borrow = needed - level.seats
    if to_borrow > level.borrowed_max:
        return False
    borrowed_by_others = 0
    lendable = 0
    for other in others:
        if other is level or other.is_exempt:
            continue
        borrowed_by_others += max(0, other.used - other.seats)
        lendable += min(other.lendable, max(0, other.seats - other.used))
    return to_borrow <= lendable - borrowed_by_others


def _shares(tree: Json) -> int:
    spec = trees.dict_at(tree, "spec")
    if trees.text_at(spec, "type") == "Exempt":
        return trees.int_at(spec, "exempt.nominalConcurrencyShares")
    shares = trees.at(spec, "limited.nominalConcurrencyShares")
    return shares if isinstance(shares, int) else SHARES_DEFAULT
