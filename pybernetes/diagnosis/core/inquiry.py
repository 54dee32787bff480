"""Shared by all rules: the state of one diagnosis, the grace periods, and `Cause`."""

from collections.abc import Callable, Hashable, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple, TypeVar

from pybernetes.api.core_v1 import Event

from .findings import ERROR, WARNING, LogRequest, Object, Ref, Severity
from .snapshot import Snapshot
from .steps import Steps

T = TypeVar("T")

APPLY_GRACE: Final = timedelta(seconds=5)
"""The grace period for references between objects that are applied together but do not all exist
yet.
"""
CONTROLLER_GRACE: Final = timedelta(seconds=10)
"""The grace period for a provisioner, finalizer controller or similar to act."""
EVENT_LIFETIME: Final = timedelta(minutes=20)
"""How long an event is considered current; a failing retry renews it sooner despite backoff and
rate limits.
"""
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
"""The placeholder for an unset timestamp."""
_TIME_MAX: Final = datetime(9000, 1, 1, tzinfo=UTC)
_SECONDS_MAX: Final = 1 << 31
NAMES_SHOWN: Final = 3
WAITING: Final = "Waiting"
"""The reason for a state that is not a fault. Only `explain` reports it."""
_COMBINED: Final = "(combined from similar events): "


class Cause(NamedTuple):
    """A rule's result for one object.

    Causes with equal reason, summary and root form one finding.
    """

    reason: str
    summary: str
    """A description of the cause, identical for all pods of one workload."""
    chain: tuple[Ref, ...]
    """The causal chain from the inspected object to the root cause."""
    evidence: Sequence[str] = ()
    next: Steps = ()
    severity: Severity = ERROR
    due: datetime = EPOCH
    """The end of the grace period; until then only `explain` reports the cause, as a warning."""
    log: LogRequest | None = None
    unless: Ref | None = None
    """The cause is only a symptom if another cause affects this object."""
    is_shared: bool = False
    """Whether the root is shared by all objects; it is then named in the summary and not in the
    chain.
    """
    is_contained: bool = False
    """Whether the Services and Ingresses in front of the object are unaffected."""

    def through(self, ref: Ref) -> "Cause":
        """Return the cause as it affects an object that depends on the examined one."""
        return self._replace(chain=(ref, *self.chain))


def waiting(ref: Ref, summary: str, evidence: Iterable[str] = (), next: Steps = ()) -> Cause:
    """Return a Waiting cause, which is reported only if the object has no other cause."""
    return Cause(WAITING, summary, (ref,), tuple(evidence), next, WARNING, unless=ref)


class Inquiry:
    """The state of one diagnosis; valid until the snapshot changes."""

    def __init__(self, snapshot: Snapshot, now: datetime, *, is_explaining: bool) -> None:
        self.snapshot = snapshot
        self.now = now
        self.is_explaining = is_explaining
        """Whether the rules also report Waiting causes."""
        self._cache: dict[Hashable, Any] = {}

    def once(self, key: Hashable, compute: Callable[[], T]) -> T:
        """Return the result of `compute`, cached by `key`."""
        if key not in self._cache:
            self._cache[key] = compute()
        cached: T = self._cache[key]
        return cached

    def owners(self, obj: Object) -> tuple[Ref, ...]:
        """Return an object's chain of controller owners, top-level first."""
        if not (references := obj.metadata.owner_references):
            return ()
        return self.once((obj.metadata.namespace, references), lambda: self._owners(obj))

    def top(self, obj: Object) -> Ref:
        """Return the top-level owner, or else the object itself."""
        owners = self.owners(obj)
        return owners[0] if owners else Ref.of(obj)

    def subject(self, pod: Object) -> str:
        """Return a pod's name for messages; it is the same for all pods of a workload."""
        return f"A pod of {self.top(pod).title}" if self.owners(pod) else Ref.of(pod).title

    def warnings(self, obj: Object, *reasons: str) -> list[Event]:
        """Return the Warning events with this object's UID or none, the newest first."""
        events = [
            each
            for each in self.snapshot.events_of(Ref.of(obj))
            if each.type == "Warning"
            and each.reason in reasons
            and each.involved_object.uid in ("", obj.metadata.uid)
        ]
        return sorted(events, key=lambda each: (last_seen(each), each.message), reverse=True)

    def _owners(self, obj: Object) -> tuple[Ref, ...]:
        owner_refs: list[Ref] = []
        while (obj := self.snapshot.controller_of(obj)) and (ref := Ref.of(obj)) not in owner_refs:
            owner_refs.append(ref)
        return tuple(reversed(owner_refs))


def clamp_time(time: datetime | None) -> datetime:
    """Clamp an object's timestamp so that adding `seconds` cannot overflow."""
    return EPOCH if time is None else min(max(time, EPOCH), _TIME_MAX)


def seconds(number: int) -> timedelta:
    """Return a duration from an object's field, clamped like `clamp_time`."""
    return timedelta(seconds=min(number, _SECONDS_MAX))


def created(obj: Object) -> datetime:
    """Return when an object was created."""
    return clamp_time(obj.metadata.creation_timestamp)


def condition(obj: Any, type_: str) -> Any:
    """Return one of an object's status conditions, or None."""
    for each in obj.status.conditions:
        if each.type == type_:
            return each
    return None


def last_transition(status_condition: Any) -> datetime:
    """Return when a condition, which may be None, last changed."""
    return clamp_time(status_condition.last_transition_time if status_condition else None)


def first_seen(event: Event) -> datetime:
    """Return when an event first occurred."""
    return clamp_time(event.first_timestamp or event.event_time or created(event))


def last_seen(event: Event) -> datetime:
    """Return when an event last occurred."""
    series = event.series and event.series.last_observed_time
    return clamp_time(series or event.last_timestamp or first_seen(event))


def message_of(event: Event) -> str:
    """Return an event's message."""
    return event.message.removeprefix(_COMBINED).strip()


def abbreviate(names: Iterable[str]) -> str:
    """Return the first few names in order, and how many more there are."""
    ordered = sorted(set(names))
    more = len(ordered) - NAMES_SHOWN
    return ", ".join(ordered[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")


def pluralize(number: int, noun: str) -> str:
    """Return `1 pod` or `2 pods`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"
