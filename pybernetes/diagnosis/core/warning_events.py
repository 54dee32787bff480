"""Warning events that still hold, about problems that no rule can see in the objects' state.

An Event outlives the repair of its cause, and expires although the cause remains. Rules therefore
decide from state wherever they can, and their events are ignored here.
"""

from collections.abc import Iterable, Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.core_v1 import Event

from . import steps
from .findings import WARNING, Ref
from .inquiry import (
    CONTROLLER_GRACE,
    NAMES_SHOWN,
    Cause,
    Inquiry,
    first_seen,
    last_seen,
    last_transition,
    message_of,
)

RECENCY: Final = timedelta(minutes=6)
"""A little more than the interval at which a rate-limited event is repeated."""
REPEATS_MIN: Final = 3
SPAN_MIN: Final = timedelta(seconds=30)
"""A warning that recurs for a shorter time is a transient failure."""

_KINDS_WITH_RULES: Final = ("HorizontalPodAutoscaler", "PersistentVolumeClaim", "Job")
_REASONS_WITH_RULES: Final = frozenset(
    {
        "BackOff",
        "Failed",
        "FailedCreate",
        "FailedScheduling",
        "FailedCreatePodSandBox",
        "FailedMount",
        "Unhealthy",
        "NodeNotReady",
        "PolicyTooLarge",
        "SyncLoadBalancerFailed",
        "NotTriggerScaleUp",
        "ScaleDownFailed",
        "TracerLimit",
        "ImageArchitectureMismatch",
    }
)
_HARMLESS: Final = ("DNSConfigForming", "NoMountPropagation", "ProbeWarning", "UnsupportedSchedule")
_RECORDED_ONCE: Final = frozenset(
    {
        "FailedListen",
        "InconsistentService",
        "NotRouted",
        "SelectingAll",
        "InvalidSchedule",
        "UnparseableSchedule",
        "UnknownTimeZone",
        "ForbiddenAddress",
    }
)
"""Our components record these when a problem begins, and at most every five minutes after."""
_WRITTEN_BY_COMPONENTS: Final = ("Ingress", "Node", "Pod")
"""The kinds whose resourceVersion changes although nobody has corrected them."""


def check(inquiry: Inquiry, obj: Any) -> Iterator[Cause]:
    """Yield an object's current Warning events, as symptoms of any other cause."""
    ref = Ref.of(obj)
    if ref.kind in _KINDS_WITH_RULES or not (events := inquiry.snapshot.events_of(ref)):
        return
    if ref.kind == "Pod" and obj.status.phase in ("Succeeded", "Failed"):
        return
    yield from _causes(ref, (each for each in events if _is_current(inquiry, each, obj)))


def _is_current(inquiry: Inquiry, event: Event, obj: Any) -> bool:
    involved = event.involved_object
    meta = obj.metadata
    if event.type != "Warning" or involved.uid not in ("", meta.uid):
        return False
    if event.reason in _REASONS_WITH_RULES or event.reason in _HARMLESS:
        return False
    if event.reason in _RECORDED_ONCE:
        routes = inquiry.snapshot.routes.get(f"{meta.namespace}/{meta.name}")
        if event.reason == "FailedListen" and routes and involved.kind != "Ingress":
            return any(each.error for each in routes) and involved.kind == "Pod"
        if involved.kind in _WRITTEN_BY_COMPONENTS:
            return inquiry.now <= last_seen(event) + RECENCY
        return event.reason != "FailedListen" and involved.resource_version == meta.resource_version
    conditions = getattr(getattr(obj, "status", None), "conditions", ())
    has_changed = any(last_transition(each) >= last_seen(event) for each in conditions)
    return _recurs(inquiry, event) and not has_changed


def _recurs(inquiry: Inquiry, event: Event) -> bool:
    """Return whether the next repetition is not overdue, even with exponential backoff."""
    count = event.series.count if event.series else event.count
    span = last_seen(event) - first_seen(event)
    is_lasting = count >= REPEATS_MIN and span >= SPAN_MIN
    return is_lasting and inquiry.now <= last_seen(event) + min(span, RECENCY)


def _causes(ref: Ref, events: Iterable[Event]) -> Iterator[Cause]:
    """Yield one cause for all events of an object, named after the newest."""
    if newest := sorted(events, key=lambda each: (last_seen(each), each.message), reverse=True):
        evidence = [*dict.fromkeys(map(message_of, newest))][:NAMES_SHOWN]
        reason = newest[0].reason
        due = min(map(first_seen, newest)) + CONTROLLER_GRACE
        source = newest[0].reporting_component or newest[0].source.component or "A component"
        summary = f"{source} warns about {ref.title}."
        step = steps.kubectl("Check its events", "describe", ref)
        yield Cause(reason, summary, (ref,), evidence, step, WARNING, due, unless=ref)
