"""Picks the backend of a Service for the next connection, as kube-proxy does.

The choice is random, apart from session affinity. It ignores load and earlier failures.
"""

import random
from collections.abc import Sequence
from typing import NamedTuple

from .table import Backend, Route

CLIENTS_MAX = 65_536
"""Maximum session affinity entries; the least recently used one is evicted."""


class _Affinity(NamedTuple):
    """The backend of one client."""

    backend: Backend
    expires_s: float


class Affinities(dict[str, _Affinity]):
    """The backend of each client IP, least recently used first.

    The frontends of a Service port share them, so a client keeps its backend at each address.
    """


class Balancer:
    """The load balancer of one frontend."""

    def __init__(
        self, route: Route, rng: random.Random, affinities: Affinities | None = None
    ) -> None:
        self.served_count = 0
        """The TCP connections that backends have accepted."""
        self._last_served: dict[Backend, int] = {}
        """The value of `served_count` when each backend last accepted."""
        self._rng = rng
        self._affinities = Affinities() if affinities is None else affinities
        self.swap(route)

    def swap(self, route: Route) -> None:
        """Replace the route.

        Clients keep their backends if the new route has session affinity too.
        """
        self.route = route
        for backend in self._last_served.keys() - route.backends:
            del self._last_served[backend]
        if not route.affinity_s:
            self._affinities.clear()

    def keeps_flow(self, client_ip: str, backend: Backend) -> bool:
        """Return whether a client's UDP flow stays with its backend."""
        route = self.route
        if backend in route.terminating:
            return True
        if backend in route.stale_backends:
            return backend in self._backends_of(client_ip)
        return backend in route.backends

    def pick(self, client_ip: str, now_s: float) -> Backend | None:
        """Return a client's backend, or None if it may reach none."""
        backends = self._backends_of(client_ip)
        if not backends:
            return None
        if not self.route.affinity_s:
            return self._rng.choice(backends)
        affinity = self._affinities.pop(client_ip, None)  # so that it moves to the end
        if affinity is not None and now_s < affinity.expires_s and affinity.backend in backends:
            backend = affinity.backend
        else:
            backend = self._rng.choice(backends)
        self._affinities[client_ip] = _Affinity(backend, now_s + self.route.affinity_s)
        if len(self._affinities) > CLIENTS_MAX:
            del self._affinities[next(iter(self._affinities))]
        return backend

    def record_served(self, backend: Backend) -> None:
        """Record that a backend has accepted a client."""
        self.served_count += 1
        self._last_served[backend] = self.served_count

    def has_served_since(self, backend: Backend, served_count: int) -> bool:
        """Return whether a backend has accepted a client since `served_count` had that value."""
        return self._last_served.get(backend, 0) > served_count

    def _backends_of(self, client_ip: str) -> Sequence[Backend]:
        route = self.route
        if route.clients is None:
            return route.backends
        return route.clients.backends(client_ip, route.front)
