"""The catch-all rule of `pybernetes why`: reports the Warning events that still seem to hold.

An Event outlives the repair of its cause, and expires although the cause remains. The other rules
therefore decide from the objects' state wherever they can, and the events that they cover are
ignored here.
"""

from collections.abc import Iterable, Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.core_v1 import Event
from pybernetes.contracts import forgiven
from pybernetes.machinery import diagnosed_messages

from . import steps
from .findings import WARNING, Ref
from .inquiry import (
    CONTROLLER_GRACE,
    NAMES_SHOWN,
    Cause,
    Inquiry,
    event_count,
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
        "FailedMapVolume",
        "Unhealthy",
        "NodeNotReady",
        "PolicyTooLarge",
        "SyncLoadBalancerFailed",
        "NotTriggerScaleUp",
        "ScaleDownFailed",
        "TracerLimit",
        "ImageArchitectureMismatch",
        "HostAppArmorProfile",
        diagnosed_messages.LOCAL_IMAGE_IGNORED,
        diagnosed_messages.HOST_PATH_NOT_MOUNTED,
        *forgiven.REASONS,
    }
)
_HARMLESS_REASONS: Final = (
    "DNSConfigForming",
    "NoMountPropagation",
    "ProbeWarning",
    "UnsupportedSchedule",
)
_RARELY_REPEATED_REASONS: Final = frozenset(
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
"""Reasons that our components record when a problem begins, then at most every five minutes."""
_WRITTEN_BY_COMPONENTS: Final = ("Ingress", "Node", "Pod")
"""The kinds that components keep updating, so a new resourceVersion need not be a user's fix."""


def check(inquiry: Inquiry, obj: Any) -> Iterator[Cause]:
    """Yield an object's current Warning events as a fallback, for when it has no better cause."""
    ref = Ref.of(obj)
    if ref.kind in _KINDS_WITH_RULES:
        return
    if not (events := inquiry.snapshot.events_of(ref)):
        return
    if ref.kind == "Pod" and obj.status.phase in ("Succeeded", "Failed"):
        return
    yield from _summarize_events(
        ref, (event for event in events if _is_current_warning(inquiry, event, obj))
    )


def _is_current_warning(inquiry: Inquiry, event: Event, obj: Any) -> bool:
    """Return whether an event warns of a remaining problem that no other rule covers."""
    involved = event.involved_object
    meta = obj.metadata
    if event.type != "Warning" or involved.uid not in ("", meta.uid):
        return False
    if event.reason in _REASONS_WITH_RULES or event.reason in _HARMLESS_REASONS:
        return False
    if event.reason in _RARELY_REPEATED_REASONS:
        return _is_unrepaired(inquiry, event, obj)
    conditions = getattr(getattr(obj, "status", None), "conditions", ())
    has_changed_since_event = any(
        last_transition(condition) >= last_seen(event) for condition in conditions
    )
    return _is_recurring(inquiry, event) and not has_changed_since_event


def _is_unrepaired(inquiry: Inquiry, event: Event, obj: Any) -> bool:
    """Return whether the problem behind a rarely repeated event still seems to exist.

    Normally the problem is assumed to last until the object is edited. For the kinds in
    `_WRITTEN_BY_COMPONENTS` an edit cannot be detected, so it lasts while the event is recent.

    FailedListen means that the proxy could not open a port. If the proxy reports the current state
    of the object's ports, that state decides instead, except for an Ingress.
    """
    involved = event.involved_object
    meta = obj.metadata
    is_about_listening = event.reason == "FailedListen"
    listeners = inquiry.snapshot.listeners.get(f"{meta.namespace}/{meta.name}")
    if is_about_listening and listeners and involved.kind != "Ingress":
        # For a Service, the rule in `services.py` reports the listener's error.
        return involved.kind == "Pod" and any(listener.error for listener in listeners)
    if involved.kind in _WRITTEN_BY_COMPONENTS:
        return inquiry.now <= last_seen(event) + RECENCY
    is_unchanged = involved.resource_version == meta.resource_version
    return is_unchanged and not is_about_listening


def _is_recurring(inquiry: Inquiry, event: Event) -> bool:
    """Return whether an event has kept repeating, and its next repetition is not overdue.

    Even with exponential backoff, the next pause is about as long as all earlier ones together.
    """
    span = last_seen(event) - first_seen(event)
    is_lasting = event_count(event) >= REPEATS_MIN and span >= SPAN_MIN
    return is_lasting and inquiry.now <= last_seen(event) + min(span, RECENCY)


def _summarize_events(ref: Ref, events: Iterable[Event]) -> Iterator[Cause]:
    """Yield one cause for all events of an object, named after the newest."""
    newest_first = sorted(events, key=lambda event: (last_seen(event), event.message), reverse=True)
    if not newest_first:
        return
    newest = newest_first[0]
    distinct_messages = list(dict.fromkeys(map(message_of, newest_first)))
    source = newest.reporting_component or newest.source.component or "A component"
    report_after = min(map(first_seen, newest_first)) + CONTROLLER_GRACE
    summary = f"{source} warns about {ref.title}."
    next_steps = steps.kubectl("Check its events", "describe", ref)
    yield Cause(
        reason=newest.reason,
        summary=summary,
        chain=(ref,),
        evidence=distinct_messages[:NAMES_SHOWN],
        next_steps=next_steps,
        severity=WARNING,
        report_after=report_after,
        fallback_for=ref,
    )
