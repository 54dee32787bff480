"""Reads the API server's events about failing webhooks, and the objects that may outdate them."""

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
"""Each webhook costs up to three requests."""


async def read_failures(client: ObjectsClient) -> list[WebhookFailure]:
    """Return the failures, as far as the caller may read them. Raises ApiError."""
    try:
        events = (await client.list(Event, NAMESPACE, field_selector=f"reason={REASON}")).items
    except errors.Forbidden:
        return []
    failures = [await _read(client, each) for each in events[:WEBHOOKS_MAX]]
    return [each for each in failures if each]


async def _read(client: ObjectsClient, event: Event) -> WebhookFailure | None:
    owner = webhooks.owner_of(event)
    plural, _, group = owner.resource.partition(".")
    try:
        tree = await client.get_raw(Resource(group, "v1", owner.kind, plural, False), owner.name)
    except errors.Forbidden:
        return WebhookFailure(event, {})
    except (errors.NotFound, errors.BadRequest):  # the latter for an impossible name
        return None
    if ref := webhooks.service_of(event, tree):
        with suppress(errors.NotFound, errors.Forbidden, errors.BadRequest):
            labels = (await client.get(Service, ref.name, ref.namespace)).spec.selector
            if selector := ",".join(map("=".join, labels.items())):
                pods = await client.list(Pod, ref.namespace, label_selector=selector)
                return WebhookFailure(event, tree, pods.items)
    return WebhookFailure(event, tree)
