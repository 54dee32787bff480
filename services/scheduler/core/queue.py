"""The scheduling queue: pods are active, in backoff, or unschedulable until something changes.

    add ─▶ active ─pop─▶ in flight ─refused─▶ refused ─wake─▶ backing off ─▶ active
                              │ └──failed──▶ backing off
                              └─ remove: bound, or deleted

Active pods go by priority, then by age. A refused pod waits for a change that could alter the mind
of a plugin that refused it, at most `REFUSED_MAX_S`. Every pod is in one of the four at most.
Source: kube-scheduler backend/queue/scheduling_queue.go.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from enum import Enum

from pybernetes.machinery.dataclass import dataclass

from .backoff import BACKOFF, Backoff
from .framework import Change, PodInfo, Size, scheduler_of

REFUSED_MAX_S = 300.0
"""A hint that is missing costs a pod five minutes, not its life. Source: as above."""

NO_NODES = ""
"""Stands for the refusal of a pod when there is no node to ask a plugin about."""

NO_ROOM = "NodeResourcesFit"
"""The plugin whose mind a pod that leaves changes only at its own node."""

FAILURE = "ScheduleAttemptFailure"
_EVENTS = {change: "".join(word.title() for word in change.name.split("_")) for change in Change}
"""What makes pods come into a part of the queue; others are named where they happen."""


class State(Enum):
    """Where a pod is in the queue; the values are Kubernetes' names for its parts."""

    ACTIVE = "active"
    BACKING_OFF = "backoff"
    REFUSED = "unschedulable"
    IN_FLIGHT = ""


Refusal = tuple[str, Size | None]
"""A plugin, and whom it refused, if that was for want of room."""


@dataclass(slots=True)
class Queued:
    """A pod that waits, and how it fared so far."""

    pod: PodInfo
    number: int
    """Order of arrival."""
    arrived_s: float = 0.0
    taken_s: float = 0.0
    """When the last attempt began."""
    state: State = State.ACTIVE
    attempts: int = 0
    due_s: float = 0.0
    """When it leaves its state by itself; for BACKING_OFF and REFUSED."""
    backoff_until_s: float = 0.0
    refused_by: frozenset[str] = frozenset()
    refusals: tuple[Refusal, ...] = ()
    """While it is REFUSED."""


class SchedulingQueue:
    """Pods without a node. Times are of a monotonic clock and come in as arguments."""

    def __init__(self, hints: Mapping[str, frozenset[Change]], backoff: Backoff = BACKOFF) -> None:
        self._backoff = backoff
        self._hints = {**hints, NO_NODES: frozenset({Change.NODE_ADDED})}
        self._pods: dict[str, Queued] = {}
        self._active: list[tuple[int, int, str]] = []  # heap; stale entries are skipped
        self._timers: list[tuple[float, int, str]] = []  # heap; likewise
        self._refused: dict[Refusal, dict[str, Queued]] = {}  # by uid
        self._arrivals = 0
        self.incoming: Counter[tuple[str, str]] = Counter()
        """How often pods came into which part, and why."""

    def __len__(self) -> int:
        """How many pods wait or are in flight."""
        return len(self._pods)

    def left(self) -> Iterator[PodInfo]:
        """Yield the pods that are to be decided on whether anything changes or not."""
        for queued in self._pods.values():
            if queued.state is not State.REFUSED:
                yield queued.pod

    def find(self, uid: str) -> Queued | None:
        """Return a pod that waits or is in flight, to be read only."""
        return self._pods.get(uid)

    def state_of(self, uid: str) -> State | None:
        """Return where a pod is; None if it is not here."""
        queued = self._pods.get(uid)
        return queued.state if queued is not None else None

    def counts(self) -> Counter[State]:
        """Return how many pods are where."""
        return Counter(queued.state for queued in self._pods.values())

    def refusals(self) -> Counter[tuple[str, str]]:
        """Return how many pods wait because of which plugin, by their schedulers' names."""
        return Counter(
            (plugin, scheduler_of(queued.pod.pod))
            for queued in self._pods.values()
            if queued.state is State.REFUSED
            for plugin in queued.refused_by - {NO_NODES}
        )

    def set(self, pod: PodInfo, now_s: float = 0.0) -> None:
        """Take a pod that appeared or changed. What it asks for may have changed: try again.

        A change of its status alone changes nothing here.
        """
        queued = self._pods.get(pod.uid)
        if queued is None:
            self._arrivals += 1
            queued = self._pods[pod.uid] = Queued(pod, self._arrivals, now_s)
            self._activate(queued, "PodAdd")
            return
        asks_the_same = _asks_the_same(queued.pod, pod)
        queued.pod = pod
        if queued.state is State.REFUSED and not asks_the_same:
            self._activate(queued, "PodUpdate")

    def remove(self, uid: str) -> None:
        """Drop a pod: it is bound, deleted, or not ours."""
        if (queued := self._pods.pop(uid, None)) is not None:
            self._withdraw(queued)

    def pop(self, now_s: float) -> Queued | None:
        """Take the next pod; None if none is active. It stays here, in flight, until `remove`,
        `refused` or `failed`.
        """
        self._release(now_s)
        while self._active:
            _, number, uid = heapq.heappop(self._active)
            queued = self._pods.get(uid)
            if queued is not None and queued.number == number and queued.state is State.ACTIVE:
                queued.state = State.IN_FLIGHT
                queued.attempts += 1
                queued.taken_s = now_s
                return queued
        return None

    def refused(self, uid: str, plugins: frozenset[str], now_s: float) -> None:
        """Put back a pod that no node can run; empty `plugins`: there is no node."""
        queued = self._pods.get(uid)
        if queued is not None:
            queued.refused_by = plugins or frozenset({NO_NODES})
            queued.backoff_until_s = now_s + self._backoff.after(queued.attempts)
            self._wait(queued, State.REFUSED, now_s + REFUSED_MAX_S, FAILURE)
            size = queued.pod.size
            queued.refusals = tuple(
                (name, size if name == NO_ROOM else None) for name in queued.refused_by
            )
            for each in queued.refusals:
                self._refused.setdefault(each, {})[uid] = queued

    def failed(self, uid: str, now_s: float) -> None:
        """Put back a pod whose node was found and that could not be bound to it."""
        queued = self._pods.get(uid)
        if queued is not None:
            due_s = now_s + self._backoff.after(queued.attempts)
            self._wait(queued, State.BACKING_OFF, due_s, FAILURE)

    def wake(
        self,
        changes: frozenset[Change],
        now_s: float,
        *,
        claim: str = "",
        has_room: Callable[[Size], bool] = lambda size: True,
    ) -> None:
        """Try again those refused pods for which one of the changes may help.

        `claim`: it can help only those that use it. `has_room`: who may fit by now, of those that
        had no room.
        """
        event = min((_EVENTS[change] for change in changes), default="")
        for queued in self._helped(changes, has_room):
            if claim and claim not in (*queued.pod.claims, *queued.pod.device_claims):
                continue
            if queued.backoff_until_s > now_s:
                self._wait(queued, State.BACKING_OFF, queued.backoff_until_s, event)
            else:
                self._activate(queued, event)

    def next_due_s(self) -> float | None:
        """Return when a waiting pod becomes active by itself; None if none does."""
        while self._timers and not self._is_current(self._timers[0]):
            heapq.heappop(self._timers)
        return self._timers[0][0] if self._timers else None

    def _helped(self, changes: frozenset[Change], has_room: Callable[[Size], bool]) -> list[Queued]:
        """Return the pods that were refused by a plugin whose mind may have changed."""
        found: dict[str, Queued] = {}
        for (name, size), refused in self._refused.items():
            if not changes.isdisjoint(self._hints[name]) and (size is None or has_room(size)):
                found |= refused
        return [*found.values()]

    def _release(self, now_s: float) -> None:
        while (due_s := self.next_due_s()) is not None and due_s <= now_s:
            _, _, uid = heapq.heappop(self._timers)
            self._activate(self._pods[uid], "BackoffComplete")

    def _withdraw(self, queued: Queued) -> None:
        """Let a pod wait for no change any more."""
        for each in queued.refusals:
            del self._refused[each][queued.pod.uid]
            if not self._refused[each]:
                del self._refused[each]
        queued.refusals = ()

    def _activate(self, queued: Queued, event: str) -> None:
        self._withdraw(queued)
        queued.state = State.ACTIVE
        self.incoming[State.ACTIVE.value, event] += 1
        heapq.heappush(self._active, (-queued.pod.priority, queued.number, queued.pod.uid))

    def _wait(self, queued: Queued, state: State, due_s: float, event: str) -> None:
        self._withdraw(queued)
        queued.state = state
        self.incoming[state.value, event] += 1
        queued.due_s = due_s
        heapq.heappush(self._timers, (due_s, queued.number, queued.pod.uid))

    def _is_current(self, timer: tuple[float, int, str]) -> bool:
        due_s, number, uid = timer
        queued = self._pods.get(uid)
        return (
            queued is not None
            and queued.number == number
            and queued.due_s == due_s
            and queued.state in (State.BACKING_OFF, State.REFUSED)
        )


def _asks_the_same(old: PodInfo, new: PodInfo) -> bool:
    one, other = old.pod, new.pod
    return one.spec == other.spec and one.metadata.labels == other.metadata.labels
