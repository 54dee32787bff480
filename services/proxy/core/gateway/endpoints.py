"""Selects the endpoints of a Service's port from its EndpointSlices.

Unlike the L4 proxy, the gateway serves headless Services, and ignores topology hints.
"""

from collections.abc import Iterable

from pybernetes.api.discovery_v1 import EndpointSlice

from ..endpoints import is_ready
from ..table import TCP, Backend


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
