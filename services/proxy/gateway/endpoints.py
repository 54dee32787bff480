"""Picks the endpoint for each request through the gateway, and keeps its connection pool.

A request goes to a port of a Service (`ServicePortRef`) or of an external host (`ExternalRef`).
Each port that has had requests gets a `_PortState`. A Service's port follows its EndpointSlices,
and is dropped with the last of them. An external host's port follows DNS, and is dropped when it is
no longer used.
"""

import asyncio
import errno
import random
import socket
from collections.abc import Collection, Iterator
from math import inf
from time import monotonic
from typing import Final
from weakref import WeakValueDictionary

from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.informer import Informer
from pybernetes.formats.http1 import HttpError
from pybernetes.logs import get_logger
from pybernetes.machinery import well_known

from ..core.gateway.balancer import RetryingBalancer
from ..core.gateway.endpoints import backends_of, external_backends
from ..core.gateway.model import ExternalRef, ServicePortRef
from ..core.gateway.outliers import Outliers
from ..core.load import Load
from ..core.table import TCP, Backend, Front, Inconsistent, Route
from ..relay.sockets import Network
from .pools import POOLS, Dialer, Pool

TRIES_MAX: Final = 5
"""Maximum connection attempts per request."""
RESOLVE_TIMEOUT_S: Final = 10.0
EXTERNAL_TTL_S: Final = 30.0
"""How long the addresses of an external name are used."""
EXTERNAL_IDLE_S: Final = 600.0
"""How long an external name is remembered after its last resolution."""

_SERVICE_INDEX: Final = "gateway-service"
_NO_FRONT: Final = Front("0.0.0.0", 1)
"""A placeholder: a route needs a frontend, but requests can arrive on any."""
_NO_ROUTE: Final = Route(service="", port_name="", front=_NO_FRONT, backends=())
_LOCAL_ERRNOS: Final = frozenset(
    {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EADDRNOTAVAIL}
)

log = get_logger("gateway")


class _PortState:
    """A port of a Service or external host that has had requests."""

    def __init__(self, route: Route) -> None:
        self.route = route
        self.pools: dict[tuple[Backend, str], Pool] = {}  # by endpoint and protocol
        self.server_name = ""  # for SNI; only an external host has one


class Endpoints:
    """Resolves a Service's port at its first request, and again when its EndpointSlices change."""

    def __init__(
        self,
        network: Network,
        slices: Informer[EndpointSlice],
        load: Load,
        rng: random.Random,
        dialer: Dialer,
    ) -> None:
        self.load = load
        self.outliers = Outliers()
        self.dialer = dialer
        self._network = network
        self._slices = slices
        self._balancer = RetryingBalancer(load, self.outliers, rng)
        self._ports: dict[ServicePortRef | ExternalRef, _PortState] = {}
        self._resolved_s: dict[ExternalRef, float] = {}
        """When each external name was resolved, the oldest first."""
        self._resolve_locks: WeakValueDictionary[ExternalRef, asyncio.Lock] = WeakValueDictionary()
        """A lock for each name that is being resolved, so that requests share one lookup."""
        self._refs_by_service: dict[str, list[ServicePortRef]] = {}
        """The keys of `_ports` that belong to each Service, by namespace/name."""
        slices.add_index(_SERVICE_INDEX, _service_keys_of)
        slices.add_handler(self._slice_changed)

    def pick(
        self,
        ref: ServicePortRef | ExternalRef,
        protocol: str,
        client_ip: str,
        now_s: float,
        tried: Collection[Backend],
        preferred: Backend | None = None,
    ) -> tuple[Backend, Pool]:
        """Return an endpoint that is not in `tried`, and its pool. Raises HttpError."""
        port = self._ports.get(ref) or self._create_port(ref)
        backends = port.route.backends
        if preferred is not None and preferred not in tried and preferred in backends:
            backend: Backend | None = preferred  # session affinity
        else:
            backend = self._balancer.pick(backends, now_s, tried)
        if backend is not None and not self._is_allowed(client_ip, backend):
            allowed = [other for other in backends if self._is_allowed(client_ip, other)]
            backend = self._balancer.pick(allowed, now_s, tried)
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

    def _is_allowed(self, client_ip: str, backend: Backend) -> bool:
        """Return whether NetworkPolicies let a client reach an endpoint through the gateway."""
        allows = self._network.allows
        via_gateway = True
        return allows is None or allows(client_ip, backend, TCP, via_gateway)

    def backends(self, ref: ServicePortRef | ExternalRef) -> tuple[Backend, ...]:
        """Return all endpoints."""
        return (self._ports.get(ref) or self._create_port(ref)).route.backends

    def healthy(self, ref: ServicePortRef | ExternalRef, now_s: float) -> Iterator[Backend]:
        """Yield the endpoints that are not ejected."""
        return (
            backend
            for backend in self.backends(ref)
            if not self.outliers.is_ejected(backend, now_s)
        )

    async def resolve(self, ref: ExternalRef) -> None:
        """Make an external name's addresses its endpoints. Raises HttpError."""
        lock = self._resolve_locks.setdefault(ref, asyncio.Lock())
        try:
            async with asyncio.timeout(RESOLVE_TIMEOUT_S), lock:
                if monotonic() < self._resolved_s.get(ref, -inf) + EXTERNAL_TTL_S:
                    return
                address_infos = await asyncio.get_running_loop().getaddrinfo(
                    ref.host, ref.port, family=socket.AF_INET, type=socket.SOCK_STREAM
                )
        except (OSError, UnicodeError) as error:
            raise HttpError(502, f"cannot resolve {ref.host}") from error
        ips = (str(socket_address[0]) for *_, socket_address in address_infos)
        backends = external_backends(ref, ips)
        route = Route(service=ref.host, port_name="", front=_NO_FRONT, backends=backends)
        if ref not in self._ports:
            self._ports[ref] = self._create_port(ref)
            self._ports[ref].server_name = ref.host
        self._replace_endpoints(self._ports[ref], route)
        self._resolved_s.pop(ref, None)  # so that it moves to the end
        self._resolved_s[ref] = monotonic()
        self._forget_names_resolved_before(self._resolved_s[ref] - EXTERNAL_IDLE_S)

    def _forget_names_resolved_before(self, cutoff_s: float) -> None:
        while self._resolved_s:
            oldest, resolved_s = next(iter(self._resolved_s.items()))
            if resolved_s >= cutoff_s:
                return
            del self._resolved_s[oldest]
            self._replace_endpoints(self._ports.pop(oldest), _NO_ROUTE)

    def record_connect_failure(self, backend: Backend, error: OSError, now_s: float) -> None:
        """Eject an endpoint for a while. Raises HttpError if the failure is local."""
        if error.errno in _LOCAL_ERRNOS:
            raise HttpError(503, f"cannot open a backend connection: {error.strerror}")
        if not self.outliers.has_failed(backend):
            log.info(
                "cannot connect to a backend",
                backend=f"{backend.address}:{backend.port}",
                error=repr(error),
            )
        self.outliers.record_failure(backend, now_s)

    def _create_port(self, ref: ServicePortRef | ExternalRef) -> _PortState:
        """Create the state of a port. An external host has no endpoints until it is resolved."""
        if isinstance(ref, ExternalRef):
            return _PortState(_NO_ROUTE)
        service_key = f"{ref.namespace}/{ref.name}"
        route = self._build_route(service_key, ref)
        port = _PortState(route)
        # Only a change of a slice removes a port, so a port without slices is not remembered.
        if self._slices.by_index(_SERVICE_INDEX, service_key):
            self._ports[ref] = port
            self._refs_by_service.setdefault(service_key, []).append(ref)
        return port

    def _build_route(self, service_key: str, ref: ServicePortRef) -> Route:
        backends = backends_of(self._slices.by_index(_SERVICE_INDEX, service_key), ref.port_name)
        try:
            return Route(service_key, ref.port_name, _NO_FRONT, backends)
        except Inconsistent as error:
            log.warning("invalid EndpointSlice", error=str(error))
            return Route(service_key, ref.port_name, _NO_FRONT, ())

    def _slice_changed(self, old: EndpointSlice | None, new: EndpointSlice | None) -> None:
        """Update the ports of the slice's Service, and forget them if it has no slices left."""
        slices = (endpoint_slice for endpoint_slice in (old, new) if endpoint_slice is not None)
        service_keys = {
            service_key
            for endpoint_slice in slices
            for service_key in _service_keys_of(endpoint_slice)
        }
        for service_key in service_keys:
            for ref in self._refs_by_service.pop(service_key, ()):
                self._replace_endpoints(self._ports[ref], self._build_route(service_key, ref))
                if self._slices.by_index(_SERVICE_INDEX, service_key):
                    self._refs_by_service.setdefault(service_key, []).append(ref)
                else:
                    del self._ports[ref]

    def _replace_endpoints(self, port: _PortState, route: Route) -> None:
        """Replace the endpoints, and close the pools of those that are gone."""
        removed = set(port.route.backends).difference(route.backends)
        port.route = route
        for backend in removed:
            self.outliers.record_success(backend)
            for protocol in POOLS:
                if (pool := port.pools.pop((backend, protocol), None)) is not None:
                    pool.close()


def _service_keys_of(endpoint_slice: EndpointSlice) -> Iterator[str]:
    if name := endpoint_slice.metadata.labels.get(well_known.SERVICE_NAME):
        yield f"{endpoint_slice.metadata.namespace}/{name}"
