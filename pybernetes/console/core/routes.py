"""Ingresses, HTTPRoutes and GRPCRoutes: their host names and the Services behind them."""

from collections.abc import Iterator
from typing import Any, ClassVar, Final, NamedTuple

import msgspec

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.api.networking_v1 import Ingress
from pybernetes.diagnosis.core.snapshot import backends_of
from pybernetes.machinery.resource import Json, Resource

from . import states
from .states import Summary

GATEWAY_GROUP: Final = "gateway.networking.k8s.io"
GATEWAY_ROUTES: Final = ("HTTPRoute", "GRPCRoute")
HOSTS_SHOWN: Final = 2


class GatewayRoute(msgspec.Struct, frozen=True):
    """An HTTPRoute or GRPCRoute. The user installs the CRD, so the fields can be of any type."""

    resource: ClassVar[Resource]
    metadata: ObjectMeta = ObjectMeta()
    spec: Any = None
    status: Any = None


class Route(NamedTuple):
    """The displayed summary of an Ingress or a Gateway API route."""

    obj: Any
    summary: Summary
    services: frozenset[tuple[str, str]]
    """The (namespace, name) of each backend Service."""
    gateways: frozenset[tuple[str, str]] = frozenset()


def of(obj: Ingress | GatewayRoute) -> Route:
    """Return the route that an object describes."""
    namespace = obj.metadata.namespace
    if isinstance(obj, Ingress):
        services = {(namespace, each.name) for each in backends_of(obj)}
        hosts = [rule.host for rule in obj.spec.rules if rule.host]
        return Route(obj, Summary("ok", _hosts(hosts)), frozenset(services))
    is_refused = any(
        each.get("type") in ("Accepted", "ResolvedRefs") and each.get("status") == "False"
        for parent in _objects(obj.status, "parents")
        for each in _objects(parent, "conditions")
    )
    hosts = [str(each) for each in _list(obj.spec, "hostnames")]
    references = [
        ref for rule in _objects(obj.spec, "rules") for ref in _objects(rule, "backendRefs")
    ]
    return Route(
        obj,
        Summary("error" if is_refused else "ok", _hosts(hosts)),
        frozenset(_targets(references, "", "Service", namespace)),
        frozenset(_targets(_objects(obj.spec, "parentRefs"), GATEWAY_GROUP, "Gateway", namespace)),
    )


def _hosts(hosts: list[str]) -> str:
    return states.first_of(list(dict.fromkeys(hosts)), HOSTS_SHOWN) or "*"


def _targets(refs: list[Json], group: str, kind: str, namespace: str) -> Iterator[tuple[str, str]]:
    for each in refs:
        if (each.get("group", group), each.get("kind", kind)) == (group, kind) and each.get("name"):
            yield str(each.get("namespace") or namespace), str(each["name"])


def _list(tree: Any, field: str) -> list[Any]:
    value = tree.get(field) if isinstance(tree, dict) else None
    return value if isinstance(value, list) else []


def _objects(tree: Any, field: str) -> list[Json]:
    return [each for each in _list(tree, field) if isinstance(each, dict)]
