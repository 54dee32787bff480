"""Picks the endpoint for each request through the HTTP gateway, and keeps its connection pool.

A request goes to a port of a Service (`ServicePortRef`) or of an external host (`ExternalRef`).
Each port that has had requests gets a `_ServicePort`, whose `Route` lists its endpoints. A
Service's port follows its EndpointSlices, and is dropped with the last of them. An external host's
port follows DNS, and is dropped when it is no longer used.

An endpoint has the type `Backend`. A `Balancer` chooses among them, with the help of `Load`, which
counts their active connections, and `Outliers`, which *ejects* failing ones for a while.
"""

import asyncio
import errno
import random
import socket
from collections.abc import Collection, Iterator
from math import inf
from time import monotonic
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.informer import Informer
from pybernetes.formats.http1 import HttpError
from pybernetes.logs import get_logger
from pybernetes.machinery import well_known

from ..core.balancer import Balancer, Load
from ..core.gateway.endpoints import backends_of, external_backends
from ..core.gateway.model import ExternalRef, ServicePortRef
from ..core.outliers import Outliers
from ..core.table import Backend, Front, Inconsistent, Route
from ..relay.sockets import Network
from .pools import POOLS, Dialer, Pool

TRIES_MAX: Final = 5
"""Maximum connection attempts per request."""
RESOLVE_TIMEOUT_S: Final = 10.0
EXTERNAL_TTL_S: Final = 30.0
"""How long the addresses of an external name are used."""
EXTERNAL_IDLE_S: Final = 600.0
"""How long an external name is remembered after its last resolution."""

_INDEX: Final = "gateway-service"
_NO_FRONT: Final = Front("0.0.0.0", 1)
"""A placeholder: a balancer's route needs a frontend, but requests can arrive on any."""
_NO_ROUTE: Final = Route(service="", port_name="", front=_NO_FRONT, backends=())
_LOCAL_ERRORS: Final = frozenset(
    {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EADDRNOTAVAIL}
)

log = get_logger("gateway")


class _Preferring(NamedTuple):
    """Chooses the endpoint that session affinity prefers, unless it is gone or has been tried."""

    backend: Backend
    balancer: Balancer

    def pick(self, client_ip: str, now_s: float, tried: Collection[Backend] = ()) -> Backend | None:
        if self.backend not in tried and self.balancer.has(self.backend):
            return self.backend
        return self.balancer.pick(client_ip, now_s, tried)


class _ServicePort:
    """A port of a Service or external host that has had requests."""

    def __init__(self, route: Route, balancer: Balancer) -> None:
        self.route = route
        self.balancer = balancer
        self.pools: dict[tuple[Backend, str], Pool] = {}  # by endpoint and protocol
        self.server_name = ""  # for SNI; only an external host has one


class Endpoints:
    """Resolves a Service's port at its first request, and again when its EndpointSlices change."""

    def __init__(
        self,
        network: Network,
        slices: Informer[EndpointSlice],
        load: Load,
        outliers: Outliers,
        rng: random.Random,
        dialer: Dialer,
    ) -> None:
        self.load = load
        self.outliers = outliers
        self.dialer = dialer
        self._network = network
        self._slices = slices
        self._rng = rng
        self._ports: dict[ServicePortRef | ExternalRef, _ServicePort] = {}
        self._resolved_s: dict[ExternalRef, float] = {}
        """When each external name was resolved, the oldest first."""
        self._resolving: WeakValueDictionary[ExternalRef, asyncio.Lock] = WeakValueDictionary()
        """A lock for each name that is being resolved, so that requests share one lookup."""
        self._by_service: dict[str, list[ServicePortRef]] = {}
        """The keys of `_ports` that belong to each Service, by namespace/name."""
        slices.add_index(_INDEX, _service_of)
        slices.add_handler(self._slice_changed)

    def pick(
        self,
        service: ServicePortRef | ExternalRef,
        protocol: str,
        client_ip: str,
        now_s: float,
        tried: Collection[Backend],
        preferred: Backend | None = None,
    ) -> tuple[Backend, Pool]:
        """Return an endpoint that is not in `tried`, and its pool. Raises HttpError."""
        port = self._ports.get(service) or self._create_port(service)
        chooser = port.balancer if preferred is None else _Preferring(preferred, port.balancer)
        # The network limits the choice to endpoints that NetworkPolicies let the client reach.
        backend = self._network.pick(chooser, client_ip, now_s, tried, via_gateway=True)
        if backend is None:
            if tried:
                raise HttpError(502, "no endpoint of the Service responded")
            if port.route.backends:
                raise HttpError(403, "denied by a NetworkPolicy")
            raise HttpError(503, "the Service has no ready endpoints")
        pool = port.pools.get((backend, protocol))
        if pool is None:
            pool = POOLS[protocol](self.dialer, backend, port.server_name)
            port.pools[backend, protocol] = pool
        return backend, pool

    def backends(self, service: ServicePortRef | ExternalRef) -> tuple[Backend, ...]:
        """Return all endpoints."""
        return (self._ports.get(service) or self._create_port(service)).route.backends

    def healthy(self, service: ServicePortRef | ExternalRef, now_s: float) -> Iterator[Backend]:
        """Yield the endpoints that are not ejected."""
        return (
            backend
            for backend in self.backends(service)
            if not self.outliers.is_ejected(backend, now_s)
        )

    async def resolve(self, name: ExternalRef) -> None:
        """Make an external name's addresses its endpoints. Raises HttpError."""
        lock = self._resolving.setdefault(name, asyncio.Lock())
        try:
            async with asyncio.timeout(RESOLVE_TIMEOUT_S), lock:
                if monotonic() < self._resolved_s.get(name, -inf) + EXTERNAL_TTL_S:
                    return
                address_infos = await asyncio.get_running_loop().getaddrinfo(
                    *name, family=socket.AF_INET, type=socket.SOCK_STREAM
                )
        except (OSError, UnicodeError) as error:
            raise HttpError(502, f"cannot resolve {name.host}") from error
        ips = (str(socket_address[0]) for *_, socket_address in address_infos)
        backends = external_backends(name, ips)
        route = Route(service=name.host, port_name="", front=_NO_FRONT, backends=backends)
        if name not in self._ports:
            self._ports[name] = self._create_port(name)
            self._ports[name].server_name = name.host
        self._replace_endpoints(self._ports[name], route)
        self._resolved_s.pop(name, None)  # so that it moves to the end
        self._resolved_s[name] = monotonic()
        self._forget_names_resolved_before(self._resolved_s[name] - EXTERNAL_IDLE_S)

    def _forget_names_resolved_before(self, cutoff_s: float) -> None:
        while self._resolved_s:
            oldest, resolved_s = next(iter(self._resolved_s.items()))
            if resolved_s >= cutoff_s:
                return
            del self._resolved_s[oldest]
            self._replace_endpoints(self._ports.pop(oldest), _NO_ROUTE)

    def record_connect_failure(self, backend: Backend, error: OSError, now_s: float) -> None:
        """Eject an endpoint for a while. Raises HttpError if the failure is local."""
        if error.errno in _LOCAL_ERRORS:
            raise HttpError(503, f"cannot open a backend connection: {error.strerror}")
        if not self.outliers.has_failed(backend):
            log.info(
                "cannot connect to a backend",
                backend=f"{backend.address}:{backend.port}",
                error=repr(error),
            )
        self.outliers.record_failure(backend, now_s)

    def _create_port(self, service: ServicePortRef | ExternalRef) -> _ServicePort:
        """Create the state of a port. An external host has no endpoints until it is resolved."""
        if isinstance(service, ExternalRef):
            return _ServicePort(_NO_ROUTE, Balancer(_NO_ROUTE, self.load, self.outliers, self._rng))
        key = f"{service.namespace}/{service.name}"
        route = self._route(key, service)
        port = _ServicePort(route, Balancer(route, self.load, self.outliers, self._rng))
        # Only a change of a slice removes a port, so a port without slices is not remembered.
        if self._slices.by_index(_INDEX, key):
            self._ports[service] = port
            self._by_service.setdefault(key, []).append(service)
        return port

    def _route(self, key: str, service: ServicePortRef) -> Route:
        backends = backends_of(self._slices.by_index(_INDEX, key), service.port_name)
        try:
            return Route(key, service.port_name, _NO_FRONT, backends)
        except Inconsistent as error:
            log.warning("invalid EndpointSlice", error=str(error))
            return Route(key, service.port_name, _NO_FRONT, ())

    def _slice_changed(self, old: EndpointSlice | None, new: EndpointSlice | None) -> None:
        """Update the ports of the slice's Service, and forget them if it has no slices left."""
        slices = (endpoint_slice for endpoint_slice in (old, new) if endpoint_slice is not None)
        keys = {key for endpoint_slice in slices for key in _service_of(endpoint_slice)}
        for key in keys:
            for service in self._by_service.pop(key, ()):
                self._replace_endpoints(self._ports[service], self._route(key, service))
                if self._slices.by_index(_INDEX, key):
                    self._by_service.setdefault(key, []).append(service)
                else:
                    del self._ports[service]

    def _replace_endpoints(self, port: _ServicePort, route: Route) -> None:
        """Replace the endpoints, and close the pools of those that are gone."""
        removed = set(port.route.backends).difference(route.backends)
        port.route = route
        port.balancer.swap(route)
        for backend in removed:
            self.outliers.record_success(backend)  # clears its failure record
            for protocol in POOLS:
                if (pool := port.pools.pop((backend, protocol), None)) is not None:
                    pool.close()


def _service_of(endpoint_slice: EndpointSlice) -> Iterator[str]:
    if name := endpoint_slice.metadata.labels.get(well_known.SERVICE_NAME):
        yield f"{endpoint_slice.metadata.namespace}/{name}"
