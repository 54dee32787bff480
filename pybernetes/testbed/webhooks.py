"""Points the webhooks that are configured for a Service at an operator on the host."""

import base64
import copy
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.cluster.spec import LOOPBACK
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource

ADMISSION = tuple(
    Resource("admissionregistration.k8s.io", "v1", kind, f"{kind.lower()}s", namespaced=False)
    for kind in ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
)
CRDS = Resource(
    "apiextensions.k8s.io",
    "v1",
    "CustomResourceDefinition",
    "customresourcedefinitions",
    namespaced=False,
)


class Webhooks:
    """A serving certificate and a port that stand in for the Service of that name."""

    def __init__(self, client: ObjectsClient, service: str, directory: Path, port: int) -> None:
        from pybernetes.cluster.pki.issuer import issue, make_ca  # slow to import

        self.port = port
        self.variables = {"WEBHOOK_PORT": str(port), "WEBHOOK_CERT_DIR": str(directory)}
        self.originals: list[tuple[Resource, Json]] = []
        """The webhook configurations and CRDs that `redirect` changed, as they were before."""
        self._client = client
        self._service = service
        ca = make_ca(directory, name="webhooks")
        issue(ca, service, (), (LOOPBACK, "localhost"), directory, file_name="tls")
        self._ca_bundle = base64.b64encode(ca.file.read_bytes()).decode()

    async def redirect(self) -> None:
        """Send the Service's webhook calls to the host. Raises ValueError if it has none."""
        others = set()
        for resource in (*ADMISSION, CRDS):
            for original in await self._client.list_raw(resource):
                changed = copy.deepcopy(_settings(resource, original))
                for config in _client_configs(resource, changed):
                    if config["service"]["name"] != self._service:
                        others.add(config["service"]["name"])
                        continue
                    path = config.pop("service").get("path", "")
                    config["url"] = f"https://{LOOPBACK}:{self.port}{path}"
                    config["caBundle"] = self._ca_bundle
                if changed != _settings(resource, original):
                    self.originals.append((resource, original))
                    await self._write(resource, original, changed)
        if not self.originals:
            found = f"; there are webhooks for: {', '.join(sorted(others))}" if others else ""
            raise ValueError(
                f"webhook_service: no webhook configuration or CRD refers to a Service named"
                f' "{self._service}". Apply them before starting the operator{found}'
            )

    async def suspend(self) -> None:
        """Let requests pass until `restore`, although the operator no longer responds."""
        for resource, original in self.originals:
            if resource != CRDS:
                lenient = [each | {"failurePolicy": "Ignore"} for each in original["webhooks"]]
                await self._write(resource, original, lenient)

    async def restore(self) -> None:
        """Undo `redirect` and `suspend`, in the objects that still exist."""
        while self.originals:
            resource, original = self.originals.pop()
            await self._write(resource, original, _settings(resource, original))

    async def _write(self, resource: Resource, obj: Json, settings: object) -> None:
        path = "/spec/conversion" if resource == CRDS else "/webhooks"
        patch = [{"op": "add", "path": path, "value": settings}]
        with suppress(errors.NotFound):
            await self._client.patch_raw(
                resource, obj["metadata"]["name"], patch, patch_type=PatchType.JSON
            )


def _settings(resource: Resource, obj: Json) -> Any:
    return obj["spec"].get("conversion", {}) if resource == CRDS else obj.get("webhooks", [])


def _client_configs(resource: Resource, settings: Any) -> Iterator[Json]:
    """Yield each clientConfig that names a Service."""
    for webhook in [settings.get("webhook", {})] if resource == CRDS else settings:
        if "service" in (config := webhook.get("clientConfig", {})):
            yield config
