"""Selects the backends of an Ingress or route: a Service's endpoints, or an external host's IPs.

Unlike connections to a cluster IP, these requests can reach headless Services, and ignore topology
hints.
"""

from collections.abc import Iterable
from ipaddress import IPv4Address

from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.formats.http1 import HttpError

from ..endpoints import is_ready
from ..table import TCP, Backend
from .model import ExternalRef


class ForbiddenAddress(HttpError):
    """An external name has resolved to an address that it may not lead to."""


def backends_of(slices: Iterable[EndpointSlice], port_name: str) -> tuple[Backend, ...]:
    """Return the ready endpoints; if there is none, the terminating ones that still serve."""
    ready: set[Backend] = set()
    terminating: set[Backend] = set()
    for endpoint_slice in slices:
        ports = {
            port.name or "": port.port
            for port in endpoint_slice.ports
            if (port.protocol or TCP) == TCP
        }
        number = ports.get(port_name)
        if endpoint_slice.address_type != "IPv4" or not number:
            continue
        for endpoint in endpoint_slice.endpoints:
            conditions = endpoint.conditions
            # Only an endpoint's first address is used, as in kube-proxy.
            backends = [Backend(address, number) for address in endpoint.addresses[:1]]
            if is_ready(conditions):
                ready.update(backends)
            elif conditions.terminating and conditions.serving is not False:
                terminating.update(backends)
    return tuple(sorted(ready or terminating))


def external_backends(name: ExternalRef, addresses: Iterable[str]) -> tuple[Backend, ...]:
    """Return the endpoints for the addresses that a name resolved to. Raises HttpError."""
    backends = tuple(sorted({Backend(address, name.port) for address in addresses}))
    if any(is_forbidden(IPv4Address(backend.address)) for backend in backends):
        raise ForbiddenAddress(502, f"{name.host} is a loopback, link-local or multicast address")
    return backends


def is_forbidden(address: IPv4Address) -> bool:
    """Return whether an address is off limits for external hosts, such as a loopback address."""
    is_this_network = address.packed[0] == 0  # Linux connects 0.0.0.0 to the loopback interface
    return is_this_network or address.is_loopback or address.is_link_local or address.is_multicast
