"""The routing table, which has one route for each frontend that is served.

Services and pods *request* frontends, and `Table` picks one winner for each. An update costs only
as much as the frontends that it changes.
"""

import heapq
import ipaddress
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import field
from enum import Enum
from typing import NamedTuple

from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

from .nodes import HOST, Nodes

LOOPBACK = "127.0.0.1"
TCP = "TCP"
UDP = "UDP"
PROTOCOLS = (TCP, UDP)


class Inconsistent(ValueError):
    """A route or table is invalid; the message gives the reason."""


class Backend(NamedTuple):
    """The socket address of an endpoint."""

    address: str
    port: int


class Front(NamedTuple):
    """A frontend, which clients connect to: a cluster IP or node address, and a port."""

    address: str
    port: int
    protocol: str = TCP

    def __str__(self) -> str:
        suffix = "" if self.protocol == TCP else f"/{self.protocol}"
        return f"{self.address}:{self.port}{suffix}"


Backends = tuple[Backend, ...]
"""A sorted tuple of backends."""


class Origin(Enum):
    """Where a frontend's IP comes from, which says whether this machine has that IP.

    The values only describe the members.
    """

    CLUSTER = "the Service network or a node: it is local, or will be"
    HOST = "the user says that this machine has it"
    EXTERNAL = "this machine may not have it, and must intercept the port"


@dataclass(frozen=True, slots=True)
class Clients:
    """Which backends a client gets, depending on where it runs."""

    nodes: Nodes
    by_node: Mapping[str, Backends]
    """The backends for clients on this machine, by the name of the client's node.

    The key `nodes.HOST` stands for clients in the host's network namespace.
    """
    others: Backends
    """The backends for all other clients."""
    source_ranges: tuple[ipaddress.IPv4Network, ...] | None = None
    """Clients outside these ranges get no backends."""

    def backends(self, client_ip: str, front: Front) -> Backends:
        """Return the backends of one client."""
        # When the host connects to one of its own addresses, that is also the source.
        is_own_address = client_ip == front.address and client_ip not in self.nodes.own_networks
        node = HOST if is_own_address else self.nodes.locate(client_ip)
        if (ranges := self.source_ranges) is not None:
            address = ipaddress.IPv4Address(client_ip)
            is_within = any(address in network for network in ranges)
            is_allowed = is_within or (node == HOST and self.nodes.is_host_within(ranges))
            if not is_allowed:
                return ()
        return self.others if node is None else self.by_node.get(node, self.others)

    def split(self) -> tuple[Backends, Clients | None]:
        """Return the values for a `Route`'s `backends` and `clients`.

        The first value holds every backend that any client can get. The second is this object, or
        None if all clients get the same backends, so that no choice by client is needed.
        """
        all_get_same_backends = self.source_ranges is None and all(
            backends == self.others for backends in self.by_node.values()
        )
        if all_get_same_backends:
            return self.others, None
        return tuple(sorted(set(self.others).union(*self.by_node.values()))), self


@dataclass(frozen=True, slots=True)
class Route:
    """One frontend and its backends."""

    service: str
    """The Service's namespace/name, for logs and events."""
    port_name: str
    front: Front
    backends: Backends
    """The backends of all clients; if empty, connections are refused."""
    affinity_s: int = 0
    """Session affinity timeout, counted from the client's last connection; 0 disables affinity."""
    pod_uid: str = ""
    """For a host port, the pod's UID; `service` is then the pod's name."""
    clients: Clients | None = None
    """Per-client backend rules; None if every client gets every backend."""
    origin: Origin = Origin.CLUSTER
    local_endpoints: int | None = None
    """Set for a healthCheckNodePort, which reports this number and has no backends."""
    terminating: Backends = ()
    """For UDP, the terminating backends that still serve. Open flows stay with them."""
    is_masqueraded: bool = False
    """Whether kube-proxy would replace the client's address with the node's."""
    has_only_remote_endpoints: bool = False
    """Whether a traffic policy is the reason for having no backends. kube-proxy then drops."""
    stale_backends: frozenset[Backend] = frozenset()
    """The backends that only the stale tables have; see `faults/stale_routes.py`."""
    node_ip: str = ""
    """The node that also serves the route on its own 127.0.0.1, if it has a network of its own."""
    slices: tuple[EndpointSlice, ...] = field(default=(), compare=False, repr=False)
    """The EndpointSlices that the backends came from, in which events find a pod's name."""

    @property
    def has_endpoints(self) -> bool:
        """Whether the Service port has an endpoint at all. If not, kube-proxy refuses clients."""
        current_count = len(self.backends) - len(self.stale_backends)  # `backends` includes them
        return current_count > 0 or self.has_only_remote_endpoints

    @property
    def needs_listener(self) -> bool:
        """Whether to listen at all. Without a listener, the kernel refuses connections at once."""
        return bool(self.backends) or self.local_endpoints is not None

    def __post_init__(self) -> None:
        """Reject invalid addresses and ports, and a route that is its own backend."""
        frontend = Backend(self.front.address, self.front.port)
        for address, port in (frontend, *self.backends):
            if not 0 < port < 65_536:
                raise Inconsistent(f"{self.service}: port {port} is out of range")
            if problem := _address_problem(address):
                raise Inconsistent(f"{self.service}: {problem}")
        if frontend in self.backends:
            raise Inconsistent(f"{self.service}: {self.front} is its own backend")


@memoized
def _address_problem(address: str) -> str:
    """Return why a text is not an IPv4 address, or "" if it is one."""
    try:
        ipaddress.IPv4Address(address)
    except ValueError as error:
        return str(error)
    return ""


@dataclass(frozen=True, slots=True)
class Refusal:
    """A route that a Service or pod requested and that cannot be served."""

    service: str
    reason: str
    pod_uid: str = ""
    """For a host port, the pod's UID, as in `Route`."""


class Request(NamedTuple):
    """A route's claim on its frontend. In a conflict the lowest rank wins."""

    rank: tuple[int, str]
    route: Route


class Changes(NamedTuple):
    """The changes of one table commit."""

    routes: Mapping[Front, Route | None]
    """The changed routes by frontend; None if the frontend was removed."""
    refusals: list[Refusal]
    """The refusals that are new in this commit."""


class Table:
    """Collects the requests of owners, such as Services, and resolves their conflicts."""

    def __init__(self, reserved: Iterable[Front] = ()) -> None:
        """No route gets a `reserved` frontend, such as that of cluster DNS."""
        self.routes: dict[Front, Route] = {}
        self._reserved = frozenset(reserved)
        self._requests: dict[Front, dict[Hashable, Request]] = {}
        """The requests for each frontend, by owner."""
        self._fronts_by_owner: dict[Hashable, list[Front]] = {}
        """The frontends that each owner requests."""
        self._refusals: dict[Hashable, set[Refusal]] = {}
        """Refusals by owner, or by frontend for conflicts."""
        self._stale_fronts: dict[Front, None] = {}
        """The frontends whose requests have changed since the last commit, as an ordered set."""
        self._new_refusals: list[Refusal] = []

    def put(self, owner: Hashable, items: Iterable[Request | Refusal]) -> None:
        """Replace all of an owner's requests. Only its first request for each frontend counts."""
        for front in self._fronts_by_owner.pop(owner, ()):
            del self._requests[front][owner]
            self._stale_fronts[front] = None
        refusals = set()
        for item in items:
            if isinstance(item, Refusal):
                refusals.add(item)
                continue
            front = item.route.front
            requests = self._requests.setdefault(front, {})
            if owner not in requests:
                requests[owner] = item
                self._fronts_by_owner.setdefault(owner, []).append(front)
                self._stale_fronts[front] = None
        self._set_refusals(owner, refusals)

    def commit(self) -> Changes:
        """Update `routes`, and return the changes since the last commit."""
        changed: dict[Front, Route | None] = {}
        for front in self._stale_fronts:
            route = self._resolve(front)
            if route == self.routes.get(front):
                continue
            changed[front] = route
            if route is None:
                del self.routes[front]
            else:
                self.routes[front] = route
        refusals = sorted(self._new_refusals, key=str)
        self._stale_fronts = {}
        self._new_refusals = []
        return Changes(changed, refusals)

    def _resolve(self, front: Front) -> Route | None:
        """Return the route that wins a frontend, if any, and refuse the others."""
        routes = [request.route for request in sorted(self._requests[front].values(), key=_rank)]
        if not routes:
            del self._requests[front]
        winner = None
        losers = routes
        if routes and front not in self._reserved:
            winner, *losers = routes
        refusals = {
            Refusal(loser.service, f"{front} is already in use", loser.pod_uid) for loser in losers
        }
        self._set_refusals(front, refusals)
        return winner

    def _set_refusals(self, cause: Hashable, refusals: set[Refusal]) -> None:
        """Replace the refusals of an owner or frontend, and note those that are new."""
        self._new_refusals += refusals.difference(self._refusals.pop(cause, ()))
        if refusals:
            self._refusals[cause] = refusals


def _rank(request: Request) -> tuple[int, str]:
    return request.rank


PAGE_ROUTES_MAX = 500
PAGE_BACKENDS_MAX = 5_000
"""A page ends once it has this many backends, since building it blocks all traffic."""


def page(routes: Iterable[Route], token: str, limit: int) -> tuple[list[Route], str]:
    """Return one page of a listing of the routes, and the token of the next page, or "".

    A token is the sort key of the previous page's last route. A `limit` of 0 means the maximum.
    """
    limit = min(limit or PAGE_ROUTES_MAX, PAGE_ROUTES_MAX)
    later_routes = ((key, route) for route in routes if (key := _page_key(route)) > token)
    page_routes: list[Route] = []
    backend_count = 0
    # One route more than the limit shows whether there is a next page.
    for _, route in heapq.nsmallest(limit + 1, later_routes):
        if len(page_routes) == limit or backend_count >= PAGE_BACKENDS_MAX:
            return page_routes, _page_key(page_routes[-1])
        page_routes.append(route)
        backend_count += len(route.backends)
    return page_routes, ""


def _page_key(route: Route) -> str:
    """Return a route's sort key, which is unique since a table has one route per frontend."""
    address, port, protocol = route.front
    return f"{route.service} {address} {port:5} {protocol}"
