"""Points the webhooks that are configured for a Service at an operator under test.

That operator runs on the host and not in a pod, so no Service leads to it. Each `clientConfig` gets
a loopback URL instead, and the CA of a serving certificate that the test bed issues.
"""

import base64
import copy
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Any

from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.linux.temporary import temporary_directory
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource

from .core.client_configs import ADMISSION_KINDS, ServicePort, client_configs, service_port

WEBHOOK_CONFIGURATIONS = tuple(
    Resource("admissionregistration.k8s.io", "v1", kind, f"{kind.lower()}s", namespaced=False)
    for kind in ADMISSION_KINDS
)
CRDS = Resource(
    "apiextensions.k8s.io",
    "v1",
    "CustomResourceDefinition",
    "customresourcedefinitions",
    namespaced=False,
)


@cache
def certificate() -> Mapping[str, bytes]:
    """Return the files of the serving certificate that this process gives to operators."""
    from pybernetes.cluster.pki.issuer import issue, make_ca  # slow to import

    with temporary_directory() as directory:
        ca = make_ca(directory, name="webhooks")
        files = issue(ca, "operator", (), (LOOPBACK, "localhost"), directory, file_name="tls")
        return {path.name: path.read_bytes() for path in (files.ca, files.cert, files.key)}


class Redirection:
    """Redirects webhooks to one operator, and remembers how to undo that.

    `add` installs webhooks from manifests, whereas `redirect` changes those already in the cluster.
    Both touch only the clientConfigs that name a Service, which `client_configs` yields.
    """

    def __init__(self, client: ObjectsClient) -> None:
        self.originals: list[tuple[Resource, Json]] = []
        """The webhook configurations and CRDs that were changed, as they were before."""
        self.created: list[tuple[Resource, str]] = []
        """The webhook configurations that were added, by name."""
        self._client = client

    async def add(self, trees: Sequence[Json], ports: Mapping[ServicePort, int]) -> None:
        """Install a project's webhooks, sending each Service port to a port of the host.

        `trees` are webhook configurations and CRDs. Raises ValueError if one is invalid.
        """
        for tree in copy.deepcopy(trees):
            resource = next(
                candidate
                for candidate in (*WEBHOOK_CONFIGURATIONS, CRDS)
                if candidate.kind == tree["kind"]
            )
            name = tree["metadata"]["name"]
            tree["metadata"].pop("namespace", None)
            for config in client_configs(tree):
                _point_at_host(config, ports[service_port(config)])
            try:
                await self._patch_or_create(resource, name, tree)
            except (errors.Invalid, errors.BadRequest) as error:
                raise ValueError(f"deploy: {error.message}") from None

    async def _patch_or_create(self, resource: Resource, name: str, tree: Json) -> None:
        try:
            original = await self._client.get_raw(resource, name)
        except errors.NotFound:
            original = None
        if original is None:
            self.created.append((resource, name))
            await self._client.create_raw(resource, tree)
        else:
            self.originals.append((resource, original))
            await self._write_settings(resource, tree, _webhook_settings(resource, tree))

    async def redirect(self, service: str, port: int) -> None:
        """Send a Service's webhook calls to the host. Raises ValueError if it has none."""
        all_services = set()
        for resource in (*WEBHOOK_CONFIGURATIONS, CRDS):
            for original in await self._client.list_raw(resource):
                tree = original | {"kind": resource.kind}
                names = {config["service"]["name"] for config in client_configs(tree)}
                all_services |= names
                if service in names:
                    tree = copy.deepcopy(tree)
                    for config in client_configs(tree):
                        if config["service"]["name"] == service:
                            _point_at_host(config, port)
                    self.originals.append((resource, original))
                    await self._write_settings(
                        resource, original, _webhook_settings(resource, tree)
                    )
        if not self.originals:
            hint = (
                f"; there are webhooks for: {', '.join(sorted(all_services))}"
                if all_services
                else ""
            )
            raise ValueError(
                f"webhook_service: no webhook configuration or CRD refers to a Service named"
                f' "{service}". Apply them before starting the operator{hint}'
            )

    async def suspend(self) -> None:
        """Set failurePolicy Ignore until `restore`, so that requests pass without the operator."""
        for resource, original in self.originals:
            if resource != CRDS:
                lenient = [
                    webhook | {"failurePolicy": "Ignore"} for webhook in original["webhooks"]
                ]
                await self._write_settings(resource, original, lenient)

    async def restore(self) -> None:
        """Undo all changes, in the objects that still exist."""
        while self.created:
            with suppress(errors.NotFound):
                await self._client.delete_raw(*self.created.pop())
        while self.originals:
            resource, original = self.originals.pop()
            await self._write_settings(resource, original, _webhook_settings(resource, original))

    async def _write_settings(self, resource: Resource, obj: Json, settings: object) -> None:
        """Replace the webhooks or the conversion of an object, unless it has been deleted."""
        path = "/spec/conversion" if resource == CRDS else "/webhooks"
        patch = [{"op": "add", "path": path, "value": settings}]
        with suppress(errors.NotFound):
            await self._client.patch_raw(
                resource, obj["metadata"]["name"], patch, patch_type=PatchType.JSON
            )


def _webhook_settings(resource: Resource, obj: Json) -> Any:
    return obj["spec"].get("conversion", {}) if resource == CRDS else obj.get("webhooks", [])


def _point_at_host(config: Json, port: int) -> None:
    """Change a clientConfig to call a port of the host instead of its Service."""
    path = config.pop("service").get("path") or ""
    config["url"] = f"https://{LOOPBACK}:{port}{path}"
    config["caBundle"] = base64.b64encode(certificate()["ca.crt"]).decode()
