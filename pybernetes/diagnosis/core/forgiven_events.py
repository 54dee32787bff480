"""The rule of `pybernetes why` for the events of `contracts/forgiven.py`.

Such an event tells of a failure in the past, which no object's state shows. So it is reported for a
fixed time, even if its pod is gone, and it never explains another problem.
"""

from collections.abc import Collection, Iterable, Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.core_v1 import Event, Pod
from pybernetes.contracts import forgiven
from pybernetes.machinery import timestamps

from . import steps
from .findings import WARNING, Ref
from .inquiry import NAMES_SHOWN, Cause, Inquiry, last_seen, message_of
from .snapshot import BY_KIND, WORKLOADS, template_of

RECENCY: Final = timedelta(minutes=10)
_NAME_PREFIX_MAX: Final = 58
"""How much of its owner's name a pod's generated name keeps."""


def check_namespace(inquiry: Inquiry, namespace: str) -> Iterator[Cause]:
    """Yield a cause for each object of a namespace, or of all, that has recent events."""
    snapshot = inquiry.snapshot
    events = _recent(inquiry, snapshot.list(Event, namespace))
    for ref in sorted({*filter(None, map(_subject_of, events))}):
        # A pod that is gone has usually been replaced by one with the same fault.
        if ref.kind == "Pod" or not snapshot.is_known_missing(ref):
            yield from check(inquiry, ref)


def check(inquiry: Inquiry, ref: Ref) -> Iterator[Cause]:
    """Yield the recent events about one object, as one cause for each reason."""
    return _causes(_events_about(inquiry, ref), chain=(ref,))


def check_backend(inquiry: Inquiry, obj: Any) -> Iterator[Cause]:
    """Yield the recent events of the Services in front of a pod or a workload that blame it."""
    if isinstance(obj, Pod):
        labels = obj.metadata.labels
    elif isinstance(obj, WORKLOADS):
        labels = template_of(obj).metadata.labels
    else:
        return
    ref = Ref.of(obj)
    for service in inquiry.snapshot.services_selecting(ref.namespace, labels):
        service_ref = Ref.of(service)
        events = _events_about(inquiry, service_ref)
        blaming = [event for event in events if _blames(inquiry, event, ref)]
        yield from _causes(blaming, chain=(ref, service_ref))


def newest_messages(events: Iterable[Event]) -> list[str]:
    """Return the messages of events, the newest first.

    A later event about the same object and the same pod replaces an earlier one, from which it
    differs only in its count of connections.
    """
    by_cause: dict[tuple[str, ...], str] = {}
    for event in sorted(events, key=_recency, reverse=True):
        message = message_of(event)
        culprit = forgiven.blamed_backend(message) or message
        by_cause.setdefault((event.involved_object.name, event.reason, culprit), message)
    return [*dict.fromkeys(by_cause.values())]


def _recency(event: Event) -> tuple[Any, ...]:
    """Order events by time, and within a second by their resourceVersion as a number."""
    version = event.metadata.resource_version
    return last_seen(event), len(version), version


def _subject_of(event: Event) -> Ref | None:
    """Return the object that an event is about, if snapshots hold its kind."""
    involved = event.involved_object
    kind = BY_KIND.get((involved.api_version or "v1", involved.kind))
    return Ref.to(kind.resource, involved.namespace, involved.name) if kind else None


def _recent(inquiry: Inquiry, events: Iterable[Event]) -> list[Event]:
    return [
        event
        for event in events
        if event.reason in forgiven.REASONS and inquiry.now <= last_seen(event) + RECENCY
    ]


def _events_about(inquiry: Inquiry, ref: Ref) -> list[Event]:
    """Return an object's recent events, without those of an earlier object of the same name."""
    events = _recent(inquiry, inquiry.snapshot.events_of(ref))
    if (obj := inquiry.snapshot.find(ref)) is None:
        return events
    return [event for event in events if event.involved_object.uid in ("", obj.metadata.uid)]


def _blames(inquiry: Inquiry, event: Event, backend: Ref) -> bool:
    """Return whether a Service's event is about this pod, or about a pod of this workload."""
    pod_name = forgiven.blamed_backend(event.message)
    if not pod_name:  # it concerns all of the Service's pods
        return True
    if backend.kind == "Pod":
        return pod_name == backend.name
    if pod := inquiry.snapshot.get(Pod, backend.namespace, pod_name):
        return backend in inquiry.owners(pod)
    return pod_name.startswith(f"{backend.name}-"[:_NAME_PREFIX_MAX])


def _causes(events: Collection[Event], chain: tuple[Ref, ...]) -> Iterator[Cause]:
    for reason in forgiven.REASONS:
        of_reason = [event for event in events if event.reason == reason]
        if not of_reason:
            continue
        newest, *older = newest_messages(of_reason)
        last_time = timestamps.format(max(map(last_seen, of_reason)))
        next_steps = steps.kubectl_get(
            "List these events", chain[-1].namespace, "events", f"--field-selector=reason={reason}"
        )
        yield Cause(
            reason=reason,
            summary=newest,
            chain=chain,
            evidence=[*older[:NAMES_SHOWN], f"This last happened at {last_time}."],
            next_steps=next_steps,
            severity=WARNING,
        )
