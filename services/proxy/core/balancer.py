"""Load balancing: picks the backend for the next connection.

Power of two choices: of two backends drawn at random, pick the one with fewer connections. This is
nearly as good as least-connections, needs no coordination, and avoids herding. Source: M.
Mitzenmacher, The Power of Two Choices in Randomized Load Balancing, 2001.

Differs: kube-proxy draws one backend, and knows nothing of failures. So does a strict balancer.
"""

import random
from collections.abc import Collection, Sequence

from pybernetes.primitives.dataclass import dataclass

from .outliers import Outliers
from .table import Backend, Route

CLIENTS_MAX = 65_536
"""Maximum session affinity entries; the least recently used one is evicted."""


class Load:
    """Active connections per backend through this proxy, across all Services."""

    def __init__(self) -> None:
        self._active: dict[Backend, int] = {}

    def opened(self, backend: Backend) -> None:
        """Record a new connection."""
        self._active[backend] = self._active.get(backend, 0) + 1

    def closed(self, backend: Backend) -> None:
        """Record a closed connection."""
        remaining = self._active[backend] - 1
        if remaining:
            self._active[backend] = remaining
        else:
            del self._active[backend]

    def of(self, backend: Backend) -> int:
        """Return a backend's number of active connections."""
        return self._active.get(backend, 0)


@dataclass(slots=True)
class _Affinity:
    """The backend of one client."""

    backend: Backend
    expires_s: float
    has_served: bool = False
    """Whether the backend has accepted the client. If so, the client returns after a failure."""


class Affinities(dict[str, _Affinity]):
    """The backend of each client IP, least recently used first.

    The frontends of a Service port share them, so a client keeps its backend at each address.
    """


class Balancer:
    """The load balancer of one frontend."""

    def __init__(
        self,
        route: Route,
        load: Load,
        outliers: Outliers,
        rng: random.Random,
        *,
        is_strict: bool = False,
        affinities: Affinities | None = None,
    ) -> None:
        self.is_strict = is_strict
        self.served_count = 0
        """The connections and flows that backends have accepted."""
        self._last_served: dict[Backend, int] = {}
        """The value of `served_count` when each backend last accepted."""
        self._load = load
        self._outliers = outliers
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
        self.masquerades = self.is_strict and route.is_masqueraded
        """Whether backends see the node's address instead of the client's."""
        if not route.affinity_s:
            self._affinities.clear()

    def has(self, backend: Backend) -> bool:
        """Return whether a backend is still in the route."""
        return backend in self.route.backends

    def keeps_flow(self, client_ip: str, backend: Backend) -> bool:
        """Return whether a client's UDP flow stays with its backend."""
        route = self.route
        if backend in route.terminating:
            return True
        if backend in route.stale_backends:
            return backend in self._backends_of(client_ip)
        return backend in route.backends

    def pick(self, client_ip: str, now_s: float, tried: Collection[Backend] = ()) -> Backend | None:
        """Return a backend that is not in `tried`, or None to refuse the connection.

        Ejected outliers are chosen only if no other backend is left.
        """
        backends = self._backends_of(client_ip)
        candidates = self._candidates(backends, now_s, tried)
        if not candidates:
            return None
        if not self.route.affinity_s:
            return self._choose(candidates)
        affinity = self._affinity_of(client_ip, now_s, backends)
        if affinity is not None and affinity.backend in candidates:
            selected = affinity.backend
        else:
            selected = self._choose(candidates)
            # The choice is stored at once, so that simultaneous first connections agree.
            if affinity is None or not affinity.has_served:
                affinity = _Affinity(selected, expires_s=now_s)
        affinity.expires_s = now_s + self.route.affinity_s
        self._affinities.pop(client_ip, None)  # so that it moves to the end
        self._affinities[client_ip] = affinity
        if len(self._affinities) > CLIENTS_MAX:
            del self._affinities[next(iter(self._affinities))]
        return selected

    def record_served(self, client_ip: str, backend: Backend) -> None:
        """Record that a backend has accepted a client."""
        self.served_count += 1
        self._last_served[backend] = self.served_count
        affinity = self._affinities.get(client_ip)
        if affinity is not None and affinity.backend == backend:
            affinity.has_served = True

    def has_served_since(self, backend: Backend, served_count: int) -> bool:
        """Return whether a backend has accepted a client since `served_count` had that value."""
        return self._last_served.get(backend, 0) > served_count

    def has_alternative(self, client_ip: str, now_s: float, tried: Collection[Backend]) -> bool:
        """Return whether `pick` would return a backend that is not ejected. Changes nothing."""
        candidates = self._candidates(self._backends_of(client_ip), now_s, tried)
        return any(not self._outliers.is_ejected(backend, now_s) for backend in candidates)

    def avoided_backend(self, client_ip: str, now_s: float) -> Backend | None:
        """Choose a backend as kube-proxy would; return it only if `pick` avoids it."""
        backends = self._backends_of(client_ip)
        if self.is_strict or not backends:
            return None
        affinity = self._affinity_of(client_ip, now_s, backends)
        backend = self._rng.choice(backends) if affinity is None else affinity.backend
        return backend if self._outliers.is_ejected(backend, now_s) else None

    def _backends_of(self, client_ip: str) -> Sequence[Backend]:
        route = self.route
        if route.clients is None:
            return route.backends
        return route.clients.backends(client_ip, route.front)

    def _affinity_of(
        self, client_ip: str, now_s: float, backends: Sequence[Backend]
    ) -> _Affinity | None:
        """Return a client's affinity, unless it has expired or its backend is gone."""
        affinity = self._affinities.get(client_ip)
        if affinity is None or now_s >= affinity.expires_s or affinity.backend not in backends:
            return None
        return affinity

    def _candidates(
        self, backends: Sequence[Backend], now_s: float, tried: Collection[Backend]
    ) -> Sequence[Backend]:
        if self.is_strict:
            return () if tried else backends
        if not tried and not self._outliers:  # a first attempt, and no backend is failing
            return backends
        untried = [backend for backend in backends if backend not in tried]
        healthy = [backend for backend in untried if not self._outliers.is_ejected(backend, now_s)]
        return healthy or untried

    def _choose(self, candidates: Sequence[Backend]) -> Backend:
        return self._rng.choice(candidates) if self.is_strict else self._less_loaded(candidates)

    def _less_loaded(self, candidates: Sequence[Backend]) -> Backend:
        """Draw two different backends, and return the one with fewer connections."""
        count = len(candidates)
        if count == 1:
            return candidates[0]
        first_index = int(self._rng.random() * count)
        # Draw among the other count - 1 indexes, skipping over the first.
        second_index = int(self._rng.random() * (count - 1))
        if second_index >= first_index:
            second_index += 1
        first = candidates[first_index]
        second = candidates[second_index]
        return first if self._load.of(first) <= self._load.of(second) else second
