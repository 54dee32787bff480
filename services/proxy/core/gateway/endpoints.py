"""Selects the endpoints of a Service's port from its EndpointSlices.

Unlike the L4 proxy, the gateway serves headless Services, and ignores topology hints.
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
            each.name or "": each.port
            for each in endpoint_slice.ports
            if (each.protocol or TCP) == TCP
        }
        number = ports.get(port_name)
        if endpoint_slice.address_type != "IPv4" or not number:
            continue
        for endpoint in endpoint_slice.endpoints:
            conditions = endpoint.conditions
            backends = [Backend(address, number) for address in endpoint.addresses[:1]]
            if is_ready(conditions):
                ready.update(backends)
            elif conditions.terminating and conditions.serving is not False:
                terminating.update(backends)
    return tuple(sorted(ready or terminating))


def external_backends(name: ExternalRef, addresses: Iterable[str]) -> tuple[Backend, ...]:
    """Return the endpoints for the addresses that a name resolved to. Raises HttpError."""
    backends = tuple(sorted({Backend(each, name.port) for each in addresses}))
    if any(is_forbidden(IPv4Address(each.address)) for each in backends):
        raise ForbiddenAddress(502, f"{name.host} is a loopback, link-local or multicast address")
    return backends


def is_forbidden(address: IPv4Address) -> bool:
    """Return whether an external name may not lead to an address."""
    is_this_network = address.packed[0] == 0  # Linux connects 0.0.0.0 to the loopback interface
    return is_this_network or address.is_loopback or address.is_link_local or address.is_multicast
