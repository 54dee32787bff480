"""Load balancing: picks the backend for the next connection.

Power of two choices: of two backends drawn at random, pick the one with fewer connections. This is
nearly as good as least-connections, needs no coordination, and avoids herding. Source: M.
Mitzenmacher, The Power of Two Choices in Randomized Load Balancing, 2001.
"""

import random
from collections.abc import Collection, Sequence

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


class Balancer:
    """The load balancer of one frontend: an address and port at which a Service is reached.

    Its `Route` lists the backends. `Outliers` tracks the backends whose connections have failed,
    and ejects them for a while.
    """

    def __init__(self, route: Route, load: Load, outliers: Outliers, rng: random.Random) -> None:
        self._load = load
        self._outliers = outliers
        self._rng = rng
        # By client IP, least recently used first: the backend, and when the affinity expires.
        self._affinities: dict[str, tuple[Backend, float]] = {}
        self.swap(route)

    def swap(self, route: Route) -> None:
        """Replace the route.

        Clients keep their backends if the new route has session affinity too.
        """
        self._backends = route.backends
        self._client_rules = route.clients
        """Narrows the backends by a client's address; None if every client gets all of them."""
        self._front = route.front
        self._affinity_s = route.affinity_s
        if not route.affinity_s:
            self._affinities.clear()

    def has(self, backend: Backend) -> bool:
        """Return whether a backend is still in the route."""
        return backend in self._backends

    def pick(self, client_ip: str, now_s: float, tried: Collection[Backend] = ()) -> Backend | None:
        """Return a backend that is not in `tried`, or None to refuse the connection.

        Ejected outliers are chosen only if no other backend is left.
        """
        backends = self._backends
        if self._client_rules is not None:
            backends = self._client_rules.backends(client_ip, self._front)
        candidates = self._candidates(backends, now_s, tried)
        if not candidates:
            return None
        if not self._affinity_s:
            return self._less_loaded(candidates)
        selected, expires_s = self._affinities.pop(client_ip, (None, 0.0))
        if selected is None or now_s >= expires_s or selected not in candidates:
            selected = self._less_loaded(candidates)
        self._affinities[client_ip] = (selected, now_s + self._affinity_s)
        if len(self._affinities) > CLIENTS_MAX:
            del self._affinities[next(iter(self._affinities))]
        return selected

    def _candidates(
        self, backends: Sequence[Backend], now_s: float, tried: Collection[Backend]
    ) -> Sequence[Backend]:
        if not tried and not self._outliers:  # a first attempt, and no backend is failing
            return backends
        untried = [backend for backend in backends if backend not in tried]
        healthy = [backend for backend in untried if not self._outliers.is_ejected(backend, now_s)]
        return healthy or untried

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
