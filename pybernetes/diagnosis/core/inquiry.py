"""What the rules of `pybernetes why` have in common: their input and their result.

A rule is a function that takes the `Inquiry` and one object. It yields a `Cause` for each problem
of that object. Many problems are normal for a moment, so a cause can have a grace period.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple

from pybernetes.api.core_v1 import Event, Node, Pod
from pybernetes.contracts import node_agents

from .findings import ERROR, WARNING, LogRequest, Object, Ref, Severity
from .snapshot import Snapshot
from .steps import Steps

APPLY_GRACE: Final = timedelta(seconds=5)
"""The grace period for a missing object, which may come later in the manifests being applied."""
CONTROLLER_GRACE: Final = timedelta(seconds=10)
"""The grace period for a provisioner, finalizer controller or similar to act."""
EVENT_LIFETIME: Final = timedelta(minutes=20)
"""How long an event counts as current.

A failing retry renews its event sooner than that, despite backoff and rate limits.
"""
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
"""The placeholder for an unset timestamp."""
_TIME_MAX: Final = datetime(9000, 1, 1, tzinfo=UTC)
_SECONDS_MAX: Final = 1 << 31
NAMES_SHOWN: Final = 3
"""How many names or messages a finding lists before it cuts the list short."""
WAITING: Final = "Waiting"
"""The reason for a state that is not a fault. It is reported only with `wants_details`."""
_COMBINED_EVENT_PREFIX: Final = "(combined from similar events): "
"""Kubernetes' prefix for the message of an aggregated event."""


class Cause(NamedTuple):
    """One problem that a rule has found in one object.

    Causes with equal reason, summary and root form one finding.
    """

    reason: str
    summary: str
    """A description of the cause, identical for all pods of one workload."""
    chain: tuple[Ref, ...]
    """The objects from the one that the rule examined to the one that is the root cause."""
    evidence: Sequence[str] = ()
    next_steps: Steps = ()
    severity: Severity = ERROR
    report_after: datetime = EPOCH
    """The end of the grace period; until then the cause is a warning, shown only on request."""
    log: LogRequest | None = None
    """The container log to show as evidence."""
    fallback_for: Ref | None = None
    """If set, this cause is vague, and is dropped when a better cause affects that object."""
    merges_by_summary: bool = False
    """Whether causes with the same reason and summary form one finding even if their roots
    differ.
    """
    spares_dependents: bool = False
    """Whether the Services and Ingresses in front of the object are unaffected."""

    @property
    def examined(self) -> Ref:
        """The object that the rule examined."""
        return self.chain[0]

    @property
    def root(self) -> Ref:
        """The object that is the root cause."""
        return self.chain[-1]

    def affecting(self, ref: Ref) -> Cause:
        """Return the cause as it affects an object that depends on the examined one."""
        return self._replace(chain=(ref, *self.chain))


def waiting_cause(
    ref: Ref, summary: str, evidence: Iterable[str] = (), next_steps: Steps = ()
) -> Cause:
    """Return a Waiting cause, which is reported only if the object has no other cause."""
    return Cause(
        reason=WAITING,
        summary=summary,
        chain=(ref,),
        evidence=tuple(evidence),
        next_steps=next_steps,
        severity=WARNING,
        fallback_for=ref,
    )


class Inquiry:
    """The state of one diagnosis; valid until the snapshot changes."""

    def __init__(self, snapshot: Snapshot, now: datetime, *, wants_details: bool) -> None:
        self.snapshot = snapshot
        self.now = now
        self.wants_details = wants_details
        """Whether the user asked about particular objects, and not about the whole cluster.

        The rules then also report harmless states, such as what an object is waiting for.
        """
        self._cache: dict[Hashable, Any] = {}

    def cached[T](self, key: Hashable, compute: Callable[[], T]) -> T:
        """Return the result of `compute`, cached by `key`."""
        if key not in self._cache:
            self._cache[key] = compute()
        cached: T = self._cache[key]
        return cached

    def owners(self, obj: Object) -> tuple[Ref, ...]:
        """Return an object's chain of controller owners, top-level first."""
        if not (references := obj.metadata.owner_references):
            return ()
        cache_key = (obj.metadata.namespace, references)
        return self.cached(cache_key, lambda: self._find_owners(obj))

    def top_owner(self, obj: Object) -> Ref:
        """Return the top-level owner, or else the object itself."""
        owners = self.owners(obj)
        return owners[0] if owners else Ref.of(obj)

    def pod_title(self, pod: Object) -> str:
        """Return a pod's name for messages; it is the same for all pods of a workload."""
        return f"A pod of {self.top_owner(pod).title}" if self.owners(pod) else Ref.of(pod).title

    def warning_events(self, obj: Object, *reasons: str) -> list[Event]:
        """Return an object's Warning events that have one of these reasons, the newest first.

        Events about an earlier object of the same name are left out.
        """
        events = [
            event
            for event in self.snapshot.events_of(Ref.of(obj))
            if event.type == "Warning"
            and event.reason in reasons
            and event.involved_object.uid in ("", obj.metadata.uid)
        ]
        return sorted(events, key=lambda event: (last_seen(event), event.message), reverse=True)

    def _find_owners(self, obj: Object) -> tuple[Ref, ...]:
        owner_refs: list[Ref] = []
        owner = obj
        while owner := self.snapshot.controller_of(owner):
            ref = Ref.of(owner)
            if ref in owner_refs:  # owner references can form a cycle
                break
            owner_refs.append(ref)
        return tuple(reversed(owner_refs))


def clamp_time(time: datetime | None) -> datetime:
    """Limit a timestamp to a range in which adding a duration cannot overflow. None is EPOCH."""
    return EPOCH if time is None else min(max(time, EPOCH), _TIME_MAX)


def seconds(number: int) -> timedelta:
    """Return a duration from an object's field, clamped like `clamp_time`."""
    return timedelta(seconds=min(number, _SECONDS_MAX))


def creation_time(obj: Object) -> datetime:
    """Return when an object was created."""
    return clamp_time(obj.metadata.creation_timestamp)


def find_condition(obj: Any, type_: str) -> Any:
    """Return an object's status condition of this type, or None."""
    for status_condition in obj.status.conditions:
        if status_condition.type == type_:
            return status_condition
    return None


def last_transition(status_condition: Any) -> datetime:
    """Return when a condition, which may be None, last changed."""
    return clamp_time(status_condition.last_transition_time if status_condition else None)


def first_seen(event: Event) -> datetime:
    """Return when an event first occurred."""
    return clamp_time(event.first_timestamp or event.event_time or creation_time(event))


def last_seen(event: Event) -> datetime:
    """Return when an event last occurred."""
    last_in_series = event.series and event.series.last_observed_time
    return clamp_time(last_in_series or event.last_timestamp or first_seen(event))


def event_count(event: Event) -> int:
    """Return how often an event has occurred."""
    return event.series.count if event.series else event.count


def message_of(event: Event) -> str:
    """Return an event's message, without the prefix of an aggregated event."""
    return event.message.removeprefix(_COMBINED_EVENT_PREFIX).strip()


def abbreviate(names: Iterable[str]) -> str:
    """Return the first few names in order, and how many more there are."""
    ordered = sorted(set(names))
    more = len(ordered) - NAMES_SHOWN
    return ", ".join(ordered[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")


def pluralize(number: int, noun: str) -> str:
    """Return `1 pod` or `2 pods`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def shares_machine_ports(inquiry: Inquiry, pod: Pod) -> bool:
    """Return whether a pod has hostNetwork on a node that has no network of its own."""
    if not pod.spec.host_network:
        return False
    node = inquiry.snapshot.get(Node, "", pod.spec.node_name)
    return node is None or node_agents.OWN_NETWORK not in node.metadata.annotations
