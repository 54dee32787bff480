"""The scheduling queue: pods are active, in backoff, or unschedulable until something changes.

- `pop` takes the next active pod, by priority and then by its arrival or last failure. The pod is
  then "in flight": the scheduler is trying to place it.
- From there, it is removed (bound or deleted), backs off (binding failed), or is unschedulable.
- `wake` moves unschedulable pods to backoff, or to active if their backoff has expired. While no
  pod is active, `pop` also takes the woken pods from backoff.

An unschedulable pod waits for an event that could change the result of a plugin that rejected it,
at most `UNSCHEDULABLE_MAX_S`. A pod is in at most one of the four states.

Source: kube-scheduler backend/queue/scheduling_queue.go.
"""

import heapq
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterator, Mapping
from enum import Enum

from pybernetes.primitives.backoff import doubled_s
from pybernetes.primitives.dataclass import dataclass

from .framework import Change, PodInfo, Size, scheduler_of


@dataclass(frozen=True, slots=True)
class Backoff:
    """Exponential backoff that doubles with each attempt.

    Source: podInitialBackoffSeconds and podMaxBackoffSeconds of kube-scheduler.
    """

    initial_s: float = 1.0
    max_s: float = 10.0

    def after(self, attempts: int) -> float:
        """Return the backoff in seconds after this number of attempts.

        Kubernetes: `calculateBackoffDuration`.
        """
        return doubled_s(attempts - 1, initial_s=self.initial_s, max_s=self.max_s)


BACKOFF = Backoff()
"""The default backoff, unless the configuration file overrides it."""


EARLY_INTERVAL_S = 0.02
"""The minimum time between two pops from backoff, so that frequent events cannot saturate a CPU.

Source: kube-scheduler's default of 50 API requests per second.
"""

UNSCHEDULABLE_MAX_S = 300.0
"""The longest time in the unschedulable queue, in case a queueing hint is missing."""

NO_NODES = ""
"""A pseudo plugin name for pods that are unschedulable because there are no nodes."""

FIT_PLUGIN = "NodeResourcesFit"
"""The plugin that rejects a pod for lack of resources.

The pods that it rejects are grouped by their resource requests (`Size`), so that `wake` can skip a
whole group for which there is still no room.
"""

FAILURE_EVENT = "ScheduleAttemptFailure"
"""The `event` metric label of a pod that is requeued after a failed attempt."""
_EVENT_BY_CHANGE = {
    change: "".join(word.title() for word in change.name.split("_")) for change in Change
}
"""The `event` metric label of each change of the cluster, such as "NodeAdded" for NODE_ADDED."""


class State(Enum):
    """A pod's state in the queue; the values are Kubernetes' sub-queue names."""

    ACTIVE = "active"
    BACKING_OFF = "backoff"
    UNSCHEDULABLE = "unschedulable"
    IN_FLIGHT = ""


RejectionKey = tuple[str, Size | None]
"""A plugin that rejected a pod, and the pod's size if resources were insufficient."""


@dataclass(slots=True)
class Queued:
    """A pending pod and its scheduling attempts."""

    pod: PodInfo
    sequence: int
    """The pod's sequence number, in order of arrival or of the last failure."""
    arrived_s: float = 0.0
    popped_s: float = 0.0
    """When the last attempt began."""
    wake_count_at_pop: int | None = None
    """How often `wake` had been called when the last attempt began.

    If the queue's count differs afterwards, the attempt saw outdated state. A change of the pod
    itself sets this to None, which differs from every count.
    """
    state: State = State.ACTIVE
    attempts: int = 0
    due_s: float = 0.0
    """When its timer expires; for BACKING_OFF and UNSCHEDULABLE."""
    backoff_until_s: float = 0.0
    rejected_by: frozenset[str] = frozenset()
    rejection_keys: tuple[RejectionKey, ...] = ()
    """The rejections that index the pod while it is UNSCHEDULABLE."""


class SchedulingQueue:
    """The pending pods. Times are monotonic and passed in as arguments.

    Kubernetes: `PriorityQueue`.
    """

    def __init__(self, hints: Mapping[str, frozenset[Change]], backoff: Backoff = BACKOFF) -> None:
        self._backoff = backoff
        self._hints = {**hints, NO_NODES: frozenset({Change.NODE_ADDED})}
        """The queueing hints: for each plugin, the changes that may help a pod that it rejected."""
        self._pods: dict[str, Queued] = {}
        """All pending pods, by UID."""
        self._active: list[tuple[int, int, str]] = []
        """A heap of (-priority, sequence, UID). Stale entries stay in it, and are skipped."""
        self._timers: list[tuple[float, int, str]] = []
        """A heap of (due time, sequence, UID). Stale entries stay in it, and are skipped."""
        self._unschedulable: dict[RejectionKey, dict[str, Queued]] = {}
        """The unschedulable pods, by what rejected them and then by UID."""
        self._woken: OrderedDict[str, Queued] = OrderedDict()
        """The pods in backoff that `pop` may take early, by UID."""
        self._next_early_pop_s = 0.0
        self._last_sequence = 0
        self._wake_count = 0
        """Counts the calls of `wake`, to detect a change of the cluster during an attempt."""
        self.incoming: Counter[tuple[str, str]] = Counter()
        """The number of pods added to each sub-queue, by (sub-queue, event)."""

    def __len__(self) -> int:
        return len(self._pods)

    def left(self) -> Iterator[PodInfo]:
        """Yield the pods that will be scheduled without any further event."""
        for queued in self._pods.values():
            if queued.state is not State.UNSCHEDULABLE:
                yield queued.pod

    def find(self, uid: str) -> Queued | None:
        """Return a pod's queue entry; do not mutate it."""
        return self._pods.get(uid)

    def state_of(self, uid: str) -> State | None:
        """Return a pod's state; None if it is not queued."""
        queued = self._pods.get(uid)
        return queued.state if queued is not None else None

    def counts(self) -> Counter[State]:
        """Return the number of pods in each state."""
        return Counter(queued.state for queued in self._pods.values())

    def unschedulable_counts(self) -> Counter[tuple[str, str]]:
        """Return the number of unschedulable pods by (plugin, scheduler name)."""
        return Counter(
            (plugin, scheduler_of(queued.pod.pod))
            for queued in self._pods.values()
            if queued.state is State.UNSCHEDULABLE
            for plugin in queued.rejected_by - {NO_NODES}
        )

    def set(self, pod: PodInfo, now_s: float = 0.0) -> None:
        """Add or update a pod; a change of its spec or labels makes it active again.

        A status-only change has no effect on its state.

        Kubernetes: `Add`, `Update`.
        """
        queued = self._pods.get(pod.uid)
        if queued is None:
            queued = self._pods[pod.uid] = Queued(pod, self._next_sequence(), arrived_s=now_s)
            self._activate(queued, "PodAdd")
            return
        is_unchanged = _has_same_requirements(queued.pod, pod)
        queued.pod = pod
        if not is_unchanged:
            queued.wake_count_at_pop = None
            if queued.state is State.UNSCHEDULABLE:
                self._activate(queued, "PodUpdate")

    def remove(self, uid: str) -> None:
        """Remove a pod that is bound, deleted, or for another scheduler."""
        if (queued := self._pods.pop(uid, None)) is not None:
            self._unindex(queued)

    def pop(self, now_s: float) -> Queued | None:
        """Return the next active pod, or None.

        It stays in flight until it is removed, or requeued as unschedulable or failed.

        Kubernetes: `Pop`.
        """
        self._activate_due(now_s)
        queued = self._pop_active()
        if queued is None and self._woken and self._next_early_pop_s <= now_s:
            self._next_early_pop_s = now_s + EARLY_INTERVAL_S
            self._activate(next(iter(self._woken.values())), "PopFromBackoffQ")
            queued = self._pop_active()
        if queued is not None:
            queued.state = State.IN_FLIGHT
            queued.attempts += 1
            queued.popped_s = now_s
            queued.wake_count_at_pop = self._wake_count
        return queued

    def _pop_active(self) -> Queued | None:
        while self._active:
            _, sequence, uid = heapq.heappop(self._active)
            queued = self._pods.get(uid)
            if queued is not None and queued.sequence == sequence and queued.state is State.ACTIVE:
                return queued
        return None

    def mark_unschedulable(self, uid: str, plugins: frozenset[str], now_s: float) -> None:
        """Requeue a pod as unschedulable; empty `plugins` means that there are no nodes.

        If the pod or the cluster changed during the attempt, the pod only backs off.

        Kubernetes: `AddUnschedulableIfNotPresent`.
        """
        queued = self._pods.get(uid)
        if queued is None:
            return
        is_attempt_outdated = queued.wake_count_at_pop != self._wake_count
        if is_attempt_outdated:
            self.back_off(uid, now_s)
            self._woken[uid] = queued
            return
        queued.sequence = self._next_sequence()
        queued.rejected_by = plugins or frozenset({NO_NODES})
        queued.backoff_until_s = now_s + self._backoff.after(queued.attempts)
        self._set_waiting(queued, State.UNSCHEDULABLE, now_s + UNSCHEDULABLE_MAX_S, FAILURE_EVENT)
        size = queued.pod.size
        queued.rejection_keys = tuple(
            (name, size if name == FIT_PLUGIN else None) for name in queued.rejected_by
        )
        for key in queued.rejection_keys:
            self._unschedulable.setdefault(key, {})[uid] = queued

    def back_off(self, uid: str, now_s: float) -> None:
        """Requeue a pod, to be retried after its backoff without waiting for an event."""
        queued = self._pods.get(uid)
        if queued is not None:
            queued.sequence = self._next_sequence()
            due_s = now_s + self._backoff.after(queued.attempts)
            self._set_waiting(queued, State.BACKING_OFF, due_s, FAILURE_EVENT)

    def wake(
        self,
        changes: frozenset[Change],
        now_s: float,
        *,
        claim: str = "",
        has_room: Callable[[Size], bool] = lambda size: True,
    ) -> None:
        """Retry the unschedulable pods that one of the changes may help.

        `claim` restricts this to the pods that use that PVC or ResourceClaim. `has_room` selects,
        among the pods with insufficient resources, those that may fit now.

        Kubernetes: `MoveAllToActiveOrBackoffQueue`.
        """
        self._wake_count += 1
        # The metric takes one label, so of several changes the alphabetically first is used.
        event = min((_EVENT_BY_CHANGE[change] for change in changes), default="")
        for queued in self._affected_pods(changes, has_room):
            if claim and claim not in (*queued.pod.claims, *queued.pod.device_claims):
                continue
            if queued.backoff_until_s > now_s:
                self._set_waiting(queued, State.BACKING_OFF, queued.backoff_until_s, event)
                self._woken[queued.pod.uid] = queued
            else:
                self._activate(queued, event)

    def next_due_s(self) -> float | None:
        """Return when `pop` may next find a pod; None if only an event can bring one."""
        due_s = self._next_timer_s()
        if self._woken and due_s is not None:  # a woken pod may be taken before its timer expires
            return min(due_s, self._next_early_pop_s)
        return due_s

    def _next_sequence(self) -> int:
        self._last_sequence += 1
        return self._last_sequence

    def _next_timer_s(self) -> float | None:
        while self._timers and not self._is_current_timer(self._timers[0]):
            heapq.heappop(self._timers)
        if not self._timers:
            return None
        due_s, _, _ = self._timers[0]
        return due_s

    def _affected_pods(
        self, changes: frozenset[Change], has_room: Callable[[Size], bool]
    ) -> list[Queued]:
        """Return the pods rejected by a plugin whose queueing hints include one of the changes.

        Kubernetes: `isPodWorthRequeuing`.
        """
        affected: dict[str, Queued] = {}
        for (name, size), pods in self._unschedulable.items():
            if not changes.isdisjoint(self._hints[name]) and (size is None or has_room(size)):
                affected |= pods
        return sorted(affected.values(), key=lambda queued: (-queued.pod.priority, queued.sequence))

    def _activate_due(self, now_s: float) -> None:
        """Activate the pods whose timers have expired.

        Kubernetes: `flushBackoffQCompleted`, `flushUnschedulablePodsLeftover`.
        """
        while (due_s := self._next_timer_s()) is not None and due_s <= now_s:
            _, _, uid = heapq.heappop(self._timers)
            self._activate(self._pods[uid], "BackoffComplete")

    def _unindex(self, queued: Queued) -> None:
        """Remove a pod from the indexes of unschedulable and woken pods."""
        self._woken.pop(queued.pod.uid, None)
        for key in queued.rejection_keys:
            del self._unschedulable[key][queued.pod.uid]
            if not self._unschedulable[key]:
                del self._unschedulable[key]
        queued.rejection_keys = ()

    def _activate(self, queued: Queued, event: str) -> None:
        """Make a pod active, ordered by priority and then by sequence.

        Kubernetes: `moveToActiveQ`, `PrioritySort.Less`.
        """
        self._unindex(queued)
        queued.state = State.ACTIVE
        self.incoming[State.ACTIVE.value, event] += 1
        heapq.heappush(self._active, (-queued.pod.priority, queued.sequence, queued.pod.uid))

    def _set_waiting(self, queued: Queued, state: State, due_s: float, event: str) -> None:
        self._unindex(queued)
        queued.state = state
        self.incoming[state.value, event] += 1
        queued.due_s = due_s
        heapq.heappush(self._timers, (due_s, queued.sequence, queued.pod.uid))

    def _is_current_timer(self, timer: tuple[float, int, str]) -> bool:
        """Whether a heap entry still describes its pod's wait."""
        due_s, sequence, uid = timer
        queued = self._pods.get(uid)
        return (
            queued is not None
            and queued.sequence == sequence
            and queued.due_s == due_s
            and queued.state in (State.BACKING_OFF, State.UNSCHEDULABLE)
        )


def _has_same_requirements(old: PodInfo, new: PodInfo) -> bool:
    return old.pod.spec == new.pod.spec and old.pod.metadata.labels == new.pod.metadata.labels
