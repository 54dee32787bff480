"""Admission and conversion webhooks whose last call failed."""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Event, Service
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.resource import Json

from . import steps
from .findings import ERROR, WARNING, Ref, Severity
from .inquiry import EVENT_LIFETIME, Cause, Inquiry, condition, last_seen, last_transition
from .snapshot import WebhookFailure


def check(inquiry: Inquiry, namespace: str = "", about: Ref | None = None) -> Iterator[Cause]:
    """Yield the failing webhooks; optionally only those that concern a namespace or an object."""
    for failure in inquiry.snapshot.webhook_failures:
        event = failure.event
        service = service_of(failure.event, failure.configuration)
        kind, requested_in = (
            (event.related.kind, event.related.namespace) if event.related else ("", "")
        )
        if about not in (None, owner_of(event)) and about[1:3] != (kind, requested_in):
            continue
        if namespace not in ("", requested_in, service and service.namespace):
            continue
        if _is_current(inquiry, failure):
            yield _cause(failure, kind, service)


def summary_for(webhook: str) -> str:
    """Return the summary for an admission webhook, which a workload's cause shares."""
    return f'Calls to admission webhook "{webhook}" fail.'


def owner_of(event: Event) -> Ref:
    """Return the webhook configuration or CRD that an event is about."""
    involved = event.involved_object
    group = involved.api_version.partition("/")[0]
    return Ref(f"{involved.kind.lower()}s.{group}", involved.kind, "", involved.name)


def service_of(event: Event, configuration: Json) -> Ref | None:
    """Return the Service of the webhook that an event is about; None if it has a URL."""
    service = _webhook(event, configuration).get("clientConfig", {}).get("service")
    return Ref.to(Service.resource, service["namespace"], service["name"]) if service else None


def _name(event: Event) -> str:
    return event.involved_object.field_path.removeprefix("webhooks{").removesuffix("}")


def _webhook(event: Event, configuration: Json) -> Json:
    conversion: Json = configuration.get("spec", {}).get("conversion", {}).get("webhook", {})
    named = (each for each in configuration.get("webhooks", ()) if each["name"] == _name(event))
    return next(named, conversion)


def _is_current(inquiry: Inquiry, failure: WebhookFailure) -> bool:
    """Return whether nothing has happened since the call that may have repaired the webhook."""
    event, configuration, pods = failure
    version = configuration.get("metadata", {}).get("resourceVersion")
    ready_since = (last_transition(condition(each, "Ready")) for each in pods if is_ready(each))
    return (
        version in (None, event.involved_object.resource_version)
        and all(each < last_seen(event) for each in ready_since)
        and inquiry.now <= last_seen(event) + EVENT_LIFETIME
    )


def _cause(failure: WebhookFailure, kind: str, service: Ref | None) -> Cause:
    event = failure.event
    owner = owner_of(failure.event)
    is_ignored = _webhook(event, failure.configuration).get("failurePolicy") == "Ignore"
    effect = "was admitted without it" if is_ignored else "failed"
    evidence = [event.message, f"The last request for kind {kind} {effect}."]
    field = ("webhooks",) if _name(event) else ("spec", "conversion")
    advice = "Repair the webhook's server, or correct its clientConfig"
    step = steps.kubectl(advice, "edit", owner, field=field)
    if name := _name(event):
        reason = "WebhookUnreachable"
        summary = summary_for(name)
    else:
        reason = "ConversionFailed"
        summary = f"Calls to the conversion webhook of {owner.title} fail."
    chain = (owner, *filter(None, [service]))
    severity: Severity = WARNING if is_ignored else ERROR
    return Cause(
        reason, summary, chain, evidence, step, severity, is_shared=True, is_contained=True
    )
