"""Summarizes Ingresses and Gateway API routes for the web console: their hosts and Services."""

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
        services = {(namespace, backend.name) for backend in backends_of(obj)}
        hosts = [rule.host for rule in obj.spec.rules if rule.host]
        return Route(obj, Summary("ok", _format_hosts(hosts)), frozenset(services))
    is_refused = any(
        condition.get("type") in ("Accepted", "ResolvedRefs") and condition.get("status") == "False"
        for parent in objects_in(obj.status, "parents")
        for condition in objects_in(parent, "conditions")
    )
    hosts = [str(host) for host in list_in(obj.spec, "hostnames")]
    return Route(
        obj,
        Summary("error" if is_refused else "ok", _format_hosts(hosts)),
        frozenset(gateway_objects.backend_services_of(obj)),
        frozenset(gateway_objects.gateways_of(obj)),
    )


def _format_hosts(hosts: list[str]) -> str:
    return states.abbreviate(list(dict.fromkeys(hosts)), HOSTS_SHOWN) or "*"
