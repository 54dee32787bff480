"""The routing table (immutable, versioned, swapped atomically), and the diff between two."""

import ipaddress
from collections.abc import Iterator, Mapping
from dataclasses import field
from functools import lru_cache
from typing import NamedTuple

from pybernetes.machinery.dataclass import dataclass

LOOPBACK = "127.0.0.1"
TCP, UDP = "TCP", "UDP"
PROTOCOLS = (TCP, UDP)

ADDRESSES_MAX = 16_384
"""Known to be right or wrong: those of a large Service come again with each of its changes."""


class Inconsistent(ValueError):
    """A route or table that must not be served; the text says why."""


class Backend(NamedTuple):
    """Where a connection may go; also a socket address."""

    address: str
    port: int


class Front(NamedTuple):
    """Where clients connect: a cluster IP or node address, and a port."""

    address: str
    port: int
    protocol: str = TCP

    def __str__(self) -> str:
        suffix = "" if self.protocol == TCP else f"/{self.protocol}"
        return f"{self.address}:{self.port}{suffix}"


@dataclass(frozen=True, slots=True)
class Route:
    """One front and who stands behind it."""

    service: str
    """namespace/name, for people."""
    port_name: str
    front: Front
    backends: tuple[Backend, ...]
    """Sorted; empty: connections are refused."""
    affinity_s: int = 0
    """A client keeps its backend this long after its last connection; 0: no affinity."""
    pod_uid: str = ""
    """Of the pod whose host port this is; then `service` is its name."""

    def __post_init__(self) -> None:
        """Refuse what no socket could serve."""
        itself = Backend(self.front.address, self.front.port)
        for address, port in (itself, *self.backends):
            if not 0 < port < 65_536:
                raise Inconsistent(f"{self.service}: port {port} is out of range")
            if fault := _fault_of(address):
                raise Inconsistent(f"{self.service}: {fault}")
        if itself in self.backends:
            raise Inconsistent(f"{self.service}: {self.front} is its own backend")


@lru_cache(maxsize=ADDRESSES_MAX)
def _fault_of(address: str) -> str:
    try:
        ipaddress.IPv4Address(address)
    except ValueError as error:
        return str(error)
    return ""


@dataclass(frozen=True, slots=True)
class Refusal:
    """Something a service or a pod asked for and does not get."""

    service: str
    reason: str
    pod_uid: str = ""
    """As of a route."""


@dataclass(frozen=True, slots=True)
class Table:
    """All routes at one moment. Swapped whole, never patched."""

    version: int
    routes: Mapping[Front, Route] = field(default_factory=dict)
    refusals: tuple[Refusal, ...] = ()

    def __post_init__(self) -> None:
        """Refuse a table in which a route is filed under another's front."""
        for front, route in self.routes.items():
            if route.front != front:
                raise Inconsistent(
                    f"{route.service}: the route for {route.front} is stored under {front}"
                )

    def backends(self) -> set[Backend]:
        """Return everybody who may be sent a connection."""
        return {backend for route in self.routes.values() for backend in route.backends}


@dataclass(frozen=True, slots=True)
class Open:
    """Start listening."""

    route: Route


@dataclass(frozen=True, slots=True)
class Swap:
    """Keep listening; new connections go by this route."""

    route: Route


@dataclass(frozen=True, slots=True)
class Close:
    """Stop listening; established connections go on."""

    front: Front


Change = Open | Swap | Close


def changes(old: Table, new: Table) -> Iterator[Change]:
    """Yield what turns listeners of `old` into those of `new`; closes come first.

    A route without backends has no listener: the kernel then refuses connections at once.
    """
    if new.version <= old.version:
        raise Inconsistent(f"table {new.version} is not newer than {old.version}")
    for front, before in old.routes.items():
        if before.backends:
            after = new.routes.get(front)
            if after is None or not after.backends:
                yield Close(front)
    for front, route in new.routes.items():
        if not route.backends:
            continue
        was = old.routes.get(front)
        if was is None or not was.backends:
            yield Open(route)
        elif was is not route and was != route:
            yield Swap(route)
