"""Finds the Services that webhook configurations and CRDs call, in manifests not yet validated.

The test bed redirects those calls to the operator under test.
"""

from collections.abc import Iterator
from typing import Any

from pybernetes.machinery.resource import Json

CRD = "CustomResourceDefinition"
ADMISSION_KINDS = ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
HTTPS_PORT = 443

ServicePort = tuple[str, str, int]
"""A Service's namespace, name and port."""


def client_configs(tree: Json) -> Iterator[Json]:
    """Yield each clientConfig of a webhook configuration or CRD that names a Service."""
    webhooks = tree.get("webhooks") if tree["kind"] in ADMISSION_KINDS else None
    if tree["kind"] == CRD:
        webhooks = [field_at(tree, "spec", "conversion", "webhook")]
    if not isinstance(webhooks, list):
        return
    for webhook in webhooks:
        if field_at(webhook, "clientConfig", "service", "name"):
            yield webhook["clientConfig"]


def service_port(config: Json) -> ServicePort:
    """Return the Service port that a clientConfig calls."""
    service = config["service"]
    return service.get("namespace", ""), service["name"], service.get("port") or HTTPS_PORT


def field_at(tree: Any, *path: str) -> Any:
    """Return a field of an object that has not been validated, or None."""
    for key in path:
        tree = tree.get(key) if isinstance(tree, dict) else None
    return tree
