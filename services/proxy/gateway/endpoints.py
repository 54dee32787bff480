"""The endpoints of the Services that requests go to, and their connection pools."""

import errno
import random
from collections.abc import Collection, Iterator
from typing import Final

from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.informer import Informer
from pybernetes.component.logs import get_logger

from ..core.balancer import Balancer, Load
from ..core.gateway.endpoints import backends_of
from ..core.gateway.messages import HttpError
from ..core.gateway.model import ServicePortRef
from ..core.outliers import Outliers
from ..core.table import Backend, Front, Inconsistent, Route
from ..sockets import Network
from .pools import POOLS, Dialer, Pool

TRIES_MAX: Final = 5
"""Maximum connection attempts per request."""

_INDEX: Final = "gateway-service"
_NO_FRONT: Final = Front("0.0.0.0", 1)
"""A placeholder: a balancer's route needs a frontend, but requests can arrive on any."""
_LOCAL_ERRORS: Final = frozenset(
    {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EADDRNOTAVAIL}
)

log = get_logger("gateway")


class _ServicePort:
    """A port of a Service that has had requests."""

    def __init__(self, route: Route, balancer: Balancer) -> None:
        self.route = route
        self.balancer = balancer
        self.pools: dict[tuple[Backend, str], Pool] = {}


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
        self._ports: dict[ServicePortRef, _ServicePort] = {}
        self._by_service: dict[str, list[ServicePortRef]] = {}
        slices.add_index(_INDEX, _service_of)
        slices.add_handler(self._slice_changed)

    def pick(
        self,
        service: ServicePortRef,
        protocol: str,
        client_ip: str,
        now_s: float,
        tried: Collection[Backend],
    ) -> tuple[Backend, Pool]:
        """Return an endpoint that is not in `tried`, and its pool. Raises HttpError."""
        port = self._ports.get(service) or self._resolve(service)
        backend = self._network.pick(port.balancer, client_ip, now_s, tried, via_gateway=True)
        if backend is None:
            if tried:
                raise HttpError(502, "no endpoint of the Service responded")
            if port.route.backends:
                raise HttpError(403, "denied by a NetworkPolicy")
            raise HttpError(503, "the Service has no ready endpoints")
        pool = port.pools.get((backend, protocol))
        if pool is None:
            pool = port.pools[backend, protocol] = POOLS[protocol](self.dialer, backend)
        return backend, pool

    def refused(self, backend: Backend, error: OSError, now_s: float) -> None:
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

    def _resolve(self, service: ServicePortRef) -> _ServicePort:
        key = f"{service.namespace}/{service.name}"
        route = self._route(key, service)
        port = _ServicePort(route, Balancer(route, self.load, self.outliers, self._rng))
        if self._slices.by_index(_INDEX, key):  # otherwise the entry might never be removed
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
        for key in {
            key
            for endpoint_slice in (old, new)
            if endpoint_slice is not None
            for key in _service_of(endpoint_slice)
        }:
            for service in self._by_service.pop(key, ()):
                self._update(key, service)
                if self._slices.by_index(_INDEX, key):
                    self._by_service.setdefault(key, []).append(service)
                else:
                    del self._ports[service]

    def _update(self, key: str, service: ServicePortRef) -> None:
        """Select the endpoints again, and close the pools of those that are gone."""
        port = self._ports[service]
        route = self._route(key, service)
        removed = set(port.route.backends).difference(route.backends)
        port.route = route
        port.balancer.swap(route)
        for backend in removed:
            self.outliers.record_success(backend)  # clears its failure record
            for protocol in POOLS:
                if (pool := port.pools.pop((backend, protocol), None)) is not None:
                    pool.close()


def _service_of(endpoint_slice: EndpointSlice) -> Iterator[str]:
    if name := endpoint_slice.metadata.labels.get("kubernetes.io/service-name"):
        yield f"{endpoint_slice.metadata.namespace}/{name}"
