"""Objects for tests of the Ingress and Gateway API controller, and minimal Gateway API CRDs."""

from collections.abc import Iterable, Mapping
from dataclasses import field
from typing import Any

import msgspec

from pybernetes.api.core_v1 import Service
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.proxy.core.routes.objects import GROUP, Object
from pybernetes.services.proxy.core.routes.references import TlsSecret


@dataclass(frozen=True, slots=True)
class FakeCluster:
    """A `references.Cluster`. Every Service whose name starts with `web` exists, with port 80.

    A Service `to-HOST` is an ExternalName for HOST.
    Looking up a Service or Secret named `crash` raises an unexpected error.
    """

    secrets: dict[str, TlsSecret] = field(default_factory=dict)
    """TLS Secrets by namespace/name."""
    labels: dict[str, dict[str, str]] = field(default_factory=dict)
    reference_grants: list[Json] = field(default_factory=list)

    def service(self, namespace: str, name: str) -> Service | None:
        """Return a Service."""
        if name == "crash":
            raise RuntimeError(name)
        port = {"name": "http", "port": 80, "protocol": "TCP"}
        specs: Json = {
            "external": {"type": "ExternalName", "externalName": "example.org", "ports": [port]},
            "h2c": {"ports": [port | {"appProtocol": "kubernetes.io/h2c"}]},
        }
        if name.startswith("to-"):
            specs[name] = {"type": "ExternalName", "externalName": name.removeprefix("to-")}
        spec = {"ports": [port]} if name.startswith("web") else specs.get(name)
        return None if spec is None else msgspec.convert({"spec": spec}, Service)

    def tls_secret(self, namespace: str, name: str) -> TlsSecret | str:
        """Return a Secret's certificate, or an error message."""
        if name == "crash":
            raise RuntimeError(name)
        return self.secrets.get(f"{namespace}/{name}", f"Secret {namespace}/{name} not found")

    def namespace_labels(self, namespace: str) -> Mapping[str, str]:
        """Return the labels of a namespace."""
        return self.labels.get(namespace, {})

    def grants(self, namespace: str) -> Iterable[Object]:
        """Return the ReferenceGrants of a namespace."""
        converted = [msgspec.convert(each, Object) for each in self.reference_grants]
        return [each for each in converted if each.metadata.namespace == namespace]


def ingress_path(path: str = "/", service: str = "web", type_: str = "Prefix") -> Json:
    """Return a path of an Ingress rule."""
    backend = {"service": {"name": service, "port": {"number": 80}}}
    return {"path": path, "pathType": type_, "backend": backend}


def ingress(name: str, host: str, *paths: Json, nginx: Json | None = None, **spec: Any) -> Json:
    """Return an Ingress with one rule; `nginx` are ingress-nginx annotations without the prefix."""
    annotations = {f"nginx.ingress.kubernetes.io/{x}": y for x, y in (nginx or {}).items()}
    rule = {"host": host, "http": {"paths": [*paths] or [ingress_path()]}}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": name, "annotations": annotations},
        "spec": {"rules": [rule], **spec},
    }


def gateway_object(kind: str, name: str, version: str = "v1", **spec: Any) -> Json:
    """Return an object of a Gateway API kind."""
    metadata = {"name": name}
    return {"apiVersion": f"{GROUP}/{version}", "kind": kind, "metadata": metadata, "spec": spec}


def gateway_crd(kind: str, version: str = "v1") -> Json:
    """Return a CRD for a Gateway API kind that accepts any spec."""
    plural = kind.lower() + ("es" if kind == "GatewayClass" else "s")
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    crd_version = {"name": version, "served": True, "storage": True, "subresources": {"status": {}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {
            "name": f"{plural}.{GROUP}",
            "annotations": {"api-approved.kubernetes.io": "unapproved, for tests"},
        },
        "spec": {
            "group": GROUP,
            "scope": "Cluster" if kind == "GatewayClass" else "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [crd_version | {"schema": schema}],
        },
    }
