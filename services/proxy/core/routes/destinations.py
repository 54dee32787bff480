"""Resolves the backends of Ingresses, and the host names in ExternalName Services and auth-url."""

import re
from contextlib import suppress
from ipaddress import IPv4Address
from typing import Final

from pybernetes.machinery.names import PORT_MAX

from ..gateway.endpoints import is_forbidden
from ..gateway.model import ExternalRef, ServicePortRef, Target
from .references import APP_PROTOCOLS, Cluster, Invalid, service_port

ALIASES_MAX: Final = 8
"""The longest chain of ExternalName Services."""


class Destinations:
    """Turns names into targets, which say where the proxy sends a request.

    A name in the cluster's `domain`, such as `web.shop.svc.cluster.local`, becomes that Service.
    """

    def __init__(self, cluster: Cluster, domain: str) -> None:
        self._cluster = cluster
        self._domain = domain

    def of_service(self, namespace: str, name: str, port: int | str, hops: int = 0) -> Target:
        """Return the target for a Service's port. Raises Invalid.

        `hops` counts the ExternalName Services that have led here.
        """
        service = self._cluster.service(namespace, name)
        if service is None or service.spec.type != "ExternalName":
            resolved_port = service_port(self._cluster, namespace, name, port)
            protocol = APP_PROTOCOLS.get(resolved_port.app_protocol or "", "http")
            return Target(
                service=ServicePortRef(namespace, name, resolved_port.name), protocol=protocol
            )
        if hops >= ALIASES_MAX:
            raise Invalid(f"the ExternalName of Service {namespace}/{name} leads to a loop")
        for declared_port in service.spec.ports:
            if port in (declared_port.port, declared_port.name):
                target_port = declared_port.target_port
                if isinstance(target_port, int) and target_port:
                    port = target_port
                else:  # a named targetPort means nothing without pods
                    port = declared_port.port
                break
        if isinstance(port, str):
            raise Invalid(f"Service {namespace}/{name} has no TCP port {port!r}")
        return self.of_host(service.spec.external_name, port, hops + 1)

    def of_host(self, host: str, port: int, hops: int = 0) -> Target:
        """Return the target for a host name or an IPv4 address. Raises Invalid."""
        host = host.lower().removesuffix(".")
        if match := re.fullmatch(r"([^.]+)\.([^.]+)\.svc", host.removesuffix(f".{self._domain}")):
            name, namespace = match.groups()
            return self.of_service(namespace, name, port, hops)
        if host.endswith(f".{self._domain}"):
            raise Invalid(f"{host} is not a Service's name, NAME.NAMESPACE.svc.{self._domain}")
        is_local = f".{host}".endswith(".localhost")
        # ValueError means that the host is a DNS name. Its addresses are checked on resolution.
        with suppress(ValueError):
            is_local = is_forbidden(IPv4Address(host))
        if is_local:
            raise Invalid(f"{host} is a loopback, link-local or multicast address")
        if not 0 < port <= PORT_MAX:
            raise Invalid(f"{port} is not a port")
        return Target(service=ExternalRef(host, port))
