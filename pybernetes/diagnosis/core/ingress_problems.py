"""Finds what the built-in Ingress controller objects to in each Ingress, for `pybernetes why`.

The controller records its problems as events, but an event outlives its cause. So this module runs
the controller's own code on the snapshot instead, which finds exactly the problems that still
exist.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import Ingress, IngressClass
from pybernetes.contracts.ingress_annotations import CLASS
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME
from pybernetes.services.proxy.core.gateway.model import Certificate
from pybernetes.services.proxy.core.routes import ingress as ingress_controller
from pybernetes.services.proxy.core.routes.objects import Object
from pybernetes.services.proxy.core.routes.references import Invalid, Problem, TlsSecret

from .inquiry import Inquiry
from .snapshot import Snapshot

_UNREAD: Final = "\0"
"""A marker that is given to the controller's code as the error for an object that was not read.

A problem whose message contains it may not be real, and is dropped.
"""


class _Cluster:
    """Answers the lookups of the controller's code from a snapshot."""

    def __init__(self, snapshot: Snapshot) -> None:
        self.secrets_used: set[tuple[str, str]] = set()
        self._snapshot = snapshot

    def service(self, namespace: str, name: str) -> Service | None:
        service = self._snapshot.get(Service, namespace, name)
        if service is None and not self._snapshot.has_read(Service, namespace):
            raise Invalid(_UNREAD)
        return service

    def tls_secret(self, namespace: str, name: str) -> TlsSecret | str:
        """Return a Secret's certificate, or an error message: `_UNREAD` if it was not read."""
        self.secrets_used.add((namespace, name))
        if (content := self._snapshot.secrets.get((namespace, name))) is None:
            return _UNREAD
        return content.tls_error if content.certificate is None else content.certificate

    def secret(self, namespace: str, name: str) -> Mapping[str, bytes] | None:
        self.secrets_used.add((namespace, name))
        if (content := self._snapshot.secrets.get((namespace, name))) is None:
            raise Invalid(_UNREAD)
        return content.data

    def namespace_labels(self, namespace: str) -> Mapping[str, str]:
        return {}  # only Gateway API routes depend on namespace labels

    def grants(self, namespace: str) -> Iterable[Object]:
        return ()  # only the Gateway API has ReferenceGrants


def is_builtin(snapshot: Snapshot, ingress: Ingress) -> bool:
    """Return whether the built-in controller is known to serve an Ingress."""
    name = ingress_controller.class_name(ingress)
    # CLASS is the name of the built-in IngressClass.
    if snapshot.has_read(IngressClass) or name == CLASS:
        return ingress_controller.is_managed(ingress, snapshot.list(IngressClass))
    # The IngressClasses are unknown, so go by who has written the Ingress's status.
    return CONTROLLER_NAME in ingress_controller.status_writers(ingress)


def secrets_used(snapshot: Snapshot, namespace: str = "") -> list[tuple[str, str]]:
    """Return the namespace and name of each Secret that the controller reads for an Ingress."""
    cluster = _Cluster(snapshot)
    for ingress in snapshot.list(Ingress, namespace):
        if is_builtin(snapshot, ingress):
            # The result is not needed: `cluster` records the Secrets that are looked up.
            ingress_controller.compile_ingress(ingress, cluster, cluster.secret)
    return sorted(cluster.secrets_used)


def problems_of(inquiry: Inquiry, ingress: Ingress) -> list[Problem]:
    """Return the problems that the controller has recorded as events, and that still hold."""
    problems = inquiry.cached(
        "problems of all Ingresses", lambda: _problems_by_ingress(inquiry.snapshot)
    )
    return problems.get((ingress.metadata.namespace, ingress.metadata.name), [])


def _problems_by_ingress(snapshot: Snapshot) -> dict[tuple[str, str], list[Problem]]:
    """Return the problems of all Ingresses by namespace and name, including their conflicts."""
    cluster = _Cluster(snapshot)
    compiled = {}
    for ingress in snapshot.list(Ingress):
        if is_builtin(snapshot, ingress):
            key = (ingress.metadata.namespace, ingress.metadata.name)
            compiled[key] = ingress_controller.compile_ingress(ingress, cluster, cluster.secret)
    # Only the conflicts are of interest, so an empty default certificate will do.
    _, conflicts = ingress_controller.merge(compiled.values(), Certificate(chain=b"", key=b""))
    real_problems = {}
    for key, result in compiled.items():
        problems = (*result.problems, *conflicts.get(key, ()))
        real_problems[key] = [problem for problem in problems if _UNREAD not in problem.message]
    return real_problems
