"""The problems of the Ingresses that the built-in controller serves.

They are computed with the controller's own core, so they hold exactly as long as their cause.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import Ingress, IngressClass
from pybernetes.contracts.ingress_annotations import CLASS
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME
from pybernetes.services.proxy.core.gateway.model import Certificate
from pybernetes.services.proxy.core.routes import ingress as served
from pybernetes.services.proxy.core.routes.objects import Object
from pybernetes.services.proxy.core.routes.references import Invalid, Problem, TlsSecret

from .inquiry import Inquiry
from .snapshot import SecretContent, Snapshot

_UNREAD: Final = "\0"
"""The error for an object that was not read; a problem that quotes it is not known to exist."""


class _Cluster:
    """The controller's view of a snapshot."""

    def __init__(self, snapshot: Snapshot) -> None:
        self.secrets_used: set[tuple[str, str]] = set()
        self._snapshot = snapshot

    def service(self, namespace: str, name: str) -> Service | None:
        service = self._snapshot.get(Service, namespace, name)
        if service is None and not self._snapshot.has_read(Service, namespace):
            raise Invalid(_UNREAD)
        return service

    def tls_secret(self, namespace: str, name: str) -> TlsSecret | str:
        self.secrets_used.add((namespace, name))
        return self._snapshot.secrets.get((namespace, name), SecretContent(_UNREAD)).certificate

    def secret(self, namespace: str, name: str) -> Mapping[str, bytes] | None:
        self.secrets_used.add((namespace, name))
        if (content := self._snapshot.secrets.get((namespace, name))) is None:
            raise Invalid(_UNREAD)
        return content.data

    def namespace_labels(self, namespace: str) -> Mapping[str, str]:
        return {}  # only routes depend on them

    def grants(self, namespace: str) -> Iterable[Object]:
        return ()  # likewise


def is_builtin(snapshot: Snapshot, ingress: Ingress) -> bool:
    """Return whether the built-in controller is known to serve an Ingress."""
    name = served.class_name(ingress)
    if snapshot.has_read(IngressClass) or name == CLASS:
        return served.is_managed(ingress, snapshot.list(IngressClass))
    return CONTROLLER_NAME in served.status_writers(ingress)


def secrets_used(snapshot: Snapshot, namespace: str = "") -> list[tuple[str, str]]:
    """Return the namespace and name of each Secret that the controller reads for an Ingress."""
    cluster = _Cluster(snapshot)
    for each in snapshot.list(Ingress, namespace):
        if is_builtin(snapshot, each):
            served.compile_ingress(each, cluster, cluster.secret)
    return sorted(cluster.secrets_used)


def of(inquiry: Inquiry, ingress: Ingress) -> list[Problem]:
    """Return the problems that the controller has recorded as events, and that still hold."""
    problems = inquiry.once(Ingress, lambda: _of_all(inquiry.snapshot))
    return problems.get((ingress.metadata.namespace, ingress.metadata.name), [])


def _of_all(snapshot: Snapshot) -> dict[tuple[str, str], list[Problem]]:
    cluster = _Cluster(snapshot)
    compiled = {
        (each.metadata.namespace, each.metadata.name): served.compile_ingress(
            each, cluster, cluster.secret
        )
        for each in snapshot.list(Ingress)
        if is_builtin(snapshot, each)
    }
    _, conflicts = served.merge(compiled.values(), Certificate(chain=b"", key=b""))
    return {
        key: [x for x in (*each.problems, *conflicts.get(key, ())) if _UNREAD not in x.message]
        for key, each in compiled.items()
    }
