"""Ingresses and Gateway API routes: their host names and the Services behind them."""

from typing import Any, Final, NamedTuple

from pybernetes.api.networking_v1 import Ingress
from pybernetes.diagnosis.core import gateway_objects
from pybernetes.diagnosis.core.gateway_objects import GatewayObject, list_in, objects_in
from pybernetes.diagnosis.core.snapshot import backends_of

from . import states
from .states import Summary

HOSTS_SHOWN: Final = 2


class Route(NamedTuple):
    """The displayed summary of an Ingress or a Gateway API route."""

    obj: Any
    summary: Summary
    services: frozenset[tuple[str, str]]
    """The (namespace, name) of each backend Service."""
    gateways: frozenset[tuple[str, str]] = frozenset()


def of(obj: Ingress | GatewayObject) -> Route:
    """Return the route that an object describes."""
    namespace = obj.metadata.namespace
    if isinstance(obj, Ingress):
        services = {(namespace, each.name) for each in backends_of(obj)}
        hosts = [rule.host for rule in obj.spec.rules if rule.host]
        return Route(obj, Summary("ok", _hosts(hosts)), frozenset(services))
    is_refused = any(
        each.get("type") in ("Accepted", "ResolvedRefs") and each.get("status") == "False"
        for parent in objects_in(obj.status, "parents")
        for each in objects_in(parent, "conditions")
    )
    hosts = [str(each) for each in list_in(obj.spec, "hostnames")]
    return Route(
        obj,
        Summary("error" if is_refused else "ok", _hosts(hosts)),
        frozenset(gateway_objects.services_of(obj)),
        frozenset(gateway_objects.gateways_of(obj)),
    )


def _hosts(hosts: list[str]) -> str:
    return states.first_of(list(dict.fromkeys(hosts)), HOSTS_SHOWN) or "*"
