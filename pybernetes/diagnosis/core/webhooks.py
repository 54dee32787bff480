"""The rule of `pybernetes why` for admission and conversion webhooks whose last call failed.

Our API server keeps a Warning event for each such webhook, with these fields:

- `involvedObject` is the object that configures the webhook: a webhook configuration or a CRD.
- `involvedObject.fieldPath` is `webhooks{NAME}` for an admission webhook, and empty otherwise.
- `related` has the kind and the namespace of the object in the failed request.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Event, ObjectReference, Service
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.resource import Json

from . import steps
from .findings import ERROR, WARNING, Ref
from .inquiry import EVENT_LIFETIME, Cause, Inquiry, find_condition, last_seen, last_transition
from .snapshot import WebhookFailure


def check(inquiry: Inquiry, namespace: str = "", about: Ref | None = None) -> Iterator[Cause]:
    """Yield a cause for each failing webhook.

    `namespace` and `about`, if given, select the failures that concern that namespace or object.
    """
    for failure in inquiry.snapshot.webhook_failures:
        if about is not None and not _concerns_object(failure.event, about):
            continue
        if namespace and not _concerns_namespace(failure, namespace):
            continue
        if _is_current(inquiry, failure):
            yield _cause_of(failure)


def summary_for(webhook_name: str) -> str:
    """Return the summary for a failing admission webhook.

    The workloads that the webhook blocks use the same summary, so that all merge into one finding.
    """
    return f'Calls to admission webhook "{webhook_name}" fail.'


def owner_of(event: Event) -> Ref:
    """Return the webhook configuration or CRD that an event is about."""
    involved = event.involved_object
    group, _, _version = involved.api_version.partition("/")
    resource = f"{involved.kind.lower()}s.{group}"
    return Ref(resource, kind=involved.kind, namespace="", name=involved.name)


def service_of(event: Event, configuration: Json) -> Ref | None:
    """Return the Service of the webhook that an event is about; None if it has a URL."""
    service = _webhook_settings(event, configuration).get("clientConfig", {}).get("service")
    if not service:
        return None
    return Ref.to(Service.resource, service["namespace"], service["name"])


def _concerns_object(event: Event, ref: Ref) -> bool:
    """Return whether `ref` configures the webhook, or has the request's kind and namespace."""
    requested = _requested_object(event)
    is_like_requested = ref.kind == requested.kind and ref.namespace == requested.namespace
    return ref == owner_of(event) or is_like_requested


def _concerns_namespace(failure: WebhookFailure, namespace: str) -> bool:
    """Return whether the failed request or the webhook's Service is in a namespace."""
    if _requested_object(failure.event).namespace == namespace:
        return True
    service = service_of(failure.event, failure.configuration)
    return service is not None and service.namespace == namespace


def _requested_object(event: Event) -> ObjectReference:
    """Return the kind and namespace of the failed request; both are empty if they are unknown."""
    return event.related or ObjectReference()


def _webhook_name(event: Event) -> str:
    """Return the name of an admission webhook; "" for a conversion webhook, which has none."""
    return event.involved_object.field_path.removeprefix("webhooks{").removesuffix("}")


def _webhook_settings(event: Event, configuration: Json) -> Json:
    """Return the failing webhook's part of its configuration or CRD; empty if there is none."""
    admission_webhooks: list[Json] = configuration.get("webhooks", [])
    for webhook in admission_webhooks:
        if webhook["name"] == _webhook_name(event):
            return webhook
    conversion: Json = configuration.get("spec", {}).get("conversion", {}).get("webhook", {})
    return conversion


def _is_current(inquiry: Inquiry, failure: WebhookFailure) -> bool:
    """Return whether a failure is recent, and nothing since then may have repaired the webhook."""
    failed_at = last_seen(failure.event)
    version_at_failure = failure.event.involved_object.resource_version
    version = failure.configuration.get("metadata", {}).get("resourceVersion")
    is_reconfigured = version is not None and version != version_at_failure
    has_newly_ready_pod = any(
        is_ready(pod) and last_transition(find_condition(pod, "Ready")) >= failed_at
        for pod in failure.pods
    )
    is_expired = inquiry.now > failed_at + EVENT_LIFETIME
    return not (is_reconfigured or has_newly_ready_pod or is_expired)


def _cause_of(failure: WebhookFailure) -> Cause:
    """Describe a failure. It is only a warning if the webhook's failurePolicy is Ignore."""
    event = failure.event
    owner = owner_of(event)
    service = service_of(event, failure.configuration)
    field: steps.Field
    if name := _webhook_name(event):
        reason = "WebhookUnreachable"
        summary = summary_for(name)
        field = ("webhooks",)
    else:
        reason = "ConversionFailed"
        summary = f"Calls to the conversion webhook of {owner.title} fail."
        field = ("spec", "conversion")
    is_ignored = _webhook_settings(event, failure.configuration).get("failurePolicy") == "Ignore"
    effect = "was admitted without it" if is_ignored else "failed"
    kind = _requested_object(event).kind
    advice = "Repair the webhook's server, or correct its clientConfig"
    return Cause(
        reason=reason,
        summary=summary,
        chain=(owner, service) if service else (owner,),
        evidence=[event.message, f"The last request for kind {kind} {effect}."],
        next_steps=steps.kubectl(advice, "edit", owner, field=field),
        severity=WARNING if is_ignored else ERROR,
        merges_by_summary=True,
        spares_dependents=True,
    )
