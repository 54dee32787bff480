"""Reads what a diagnosis needs to know about failing webhooks.

Our API server keeps an event for each webhook whose last call failed. The webhook may have been
repaired since, so its configuration and its pods are read too. From these, `core/webhooks.py`
decides whether to report the failure.
"""

from contextlib import suppress
from typing import Final

from pybernetes.api.core_v1 import Event, Pod, Service
from pybernetes.client.objects import ObjectsClient
from pybernetes.contracts.webhook_events import NAMESPACE, REASON
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource

from .core import webhooks
from .core.snapshot import WebhookFailure

WEBHOOKS_MAX: Final = 20
"""How many failing webhooks one diagnosis reads; each costs up to three requests."""


async def read_failures(client: ObjectsClient) -> list[WebhookFailure]:
    """Return the failures, as far as the caller may read them. Raises ApiError."""
    try:
        events = (await client.list(Event, NAMESPACE, field_selector=f"reason={REASON}")).items
    except errors.Forbidden:
        return []
    failures = [await _read_failure(client, event) for event in events[:WEBHOOKS_MAX]]
    return [failure for failure in failures if failure]


async def _read_failure(client: ObjectsClient, event: Event) -> WebhookFailure | None:
    """Return the event with its webhook's configuration and pods; None if the former is gone."""
    owner = webhooks.owner_of(event)
    plural, _, group = owner.resource.partition(".")
    resource = Resource(group, "v1", owner.kind, plural, namespaced=False)
    try:
        configuration = await client.get_raw(resource, owner.name)
    except errors.Forbidden:
        return WebhookFailure(event, configuration={})
    except errors.NotFound, errors.BadRequest:  # the latter for an impossible name
        return None
    if ref := webhooks.service_of(event, configuration):
        with suppress(errors.NotFound, errors.Forbidden, errors.BadRequest):
            labels = (await client.get(Service, ref.name, ref.namespace)).spec.selector
            if selector := ",".join(f"{key}={value}" for key, value in labels.items()):
                pods = await client.list(Pod, ref.namespace, label_selector=selector)
                return WebhookFailure(event, configuration, pods.items)
    return WebhookFailure(event, configuration)
