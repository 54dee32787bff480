"""Chooses the ports of a Gateway or the Ingress controller, by trying to bind them."""

import socket
from collections.abc import Container, Iterator

from pybernetes.api.core_v1 import Service
from pybernetes.contracts import ingress_ports
from pybernetes.linux.rootless_network import port_on_host
from pybernetes.machinery.names import PORT_MAX

from ..core.routes import addresses
from ..core.table import LOOPBACK, Front
from ..relay.sockets import Place
from .wiring import Proxy

FALLBACK_PORTS_MAX = 200
"""How many ports after the first fallback are tried."""


def choose_localhost_ports(
    proxy: Proxy,
    numbers: list[int],
    *,
    service: Service | None,
    current_ports: dict[int, int],
    bound_ports: set[int],
    used_by_others: Container[Front],
) -> dict[int, int]:
    """Return a free port on 127.0.0.1 for each port number.

    The ports in the Service's annotation, or else `current_ports`, are kept while they are free, so
    that URLs stay the same. `bound_ports` count as free, because the caller itself listens there.
    """
    remembered = addresses.localhost_ports(service)
    assigned = dict[int, int]()
    ingress_fixed_ports = ingress_ports.parse(proxy.config.ingress).values()
    # Sockets handed over by the previous proxy in an upgrade are bound, but usable.
    inherited = proxy.engine.network.bound.inherited
    for number in numbers:
        previous_port = remembered.get(number) or current_ports.get(number)
        for localhost_port in _localhost_candidates(number, previous_port):
            is_taken = localhost_port in assigned.values() or localhost_port in ingress_fixed_ports
            if is_taken or Front(LOOPBACK, localhost_port) in used_by_others:
                continue
            place = Place(LOOPBACK, localhost_port)
            if (
                localhost_port in bound_ports
                or place.key() in inherited
                or _probe_bind(place) is None
            ):
                assigned[number] = localhost_port
                break
    return assigned


def choose_service_ports(
    proxy: Proxy, ips: list[str], numbers: list[int]
) -> tuple[dict[int, int], dict[int, int]]:
    """Return two maps by number: the port to listen on at a Service's IP, and the host's alias.

    The listening port is the number itself, unless that is a privileged port which may not be
    bound. `port_on_host` then gives an unprivileged substitute, such as 64080 for 80.

    The alias is the port at which programs on the host, outside any pod, reach the Service.
    The second map holds only the aliases that differ from their number.
    """
    if not ips:
        return {}, {}
    listening = {}
    from_host = {}
    for number in numbers:
        places = proxy.engine.network.places(Front(ips[0], number))
        place_for_pods = places[0]
        place_for_host = places[-1]  # the same, unless pods have a rootless network
        is_privileged = port_on_host(number) != number
        is_denied = is_privileged and isinstance(_probe_bind(place_for_pods), PermissionError)
        listening[number] = port_on_host(number) if is_denied else number
        if place_for_host.port != number:
            from_host[number] = place_for_host.port
    return listening, from_host


def _localhost_candidates(number: int, remembered: int | None) -> Iterator[int]:
    """Yield the localhost ports to try: the remembered one, the port's own, then fallbacks."""
    first_fallback = port_on_host(number)
    ports = (
        remembered or number,
        number,
        *range(first_fallback, first_fallback + FALLBACK_PORTS_MAX),
    )
    return (port for port in dict.fromkeys(ports) if port <= PORT_MAX)


def _probe_bind(place: Place) -> OSError | None:
    """Try to bind an address; return the error, or None if it is free."""
    try:
        with place.create(socket.SOCK_STREAM) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind((place.address, place.port))
    except OSError as error:
        return error
    return None
