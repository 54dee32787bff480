"""Picks the endpoint for each attempt of a request through the gateway.

Like other Ingress controllers, and unlike a Service, the gateway tries another endpoint if one
fails, and avoids the failing one for a while.

Power of two choices: of two backends drawn at random, pick the one with fewer connections. This is
nearly as good as least-connections, needs no coordination, and avoids herding. Source: M.
Mitzenmacher, The Power of Two Choices in Randomized Load Balancing, 2001.
"""

import random
from collections.abc import Collection, Sequence

from ..load import Load
from ..table import Backend
from .outliers import Outliers


class RetryingBalancer:
    """The load balancer of all the gateway's Services. It has no state of its own."""

    def __init__(self, load: Load, outliers: Outliers, rng: random.Random) -> None:
        self._load = load
        self._outliers = outliers
        self._rng = rng

    def pick(
        self, backends: Sequence[Backend], now_s: float, tried: Collection[Backend] = ()
    ) -> Backend | None:
        """Return a backend that is not in `tried`, or None if there is none.

        Ejected outliers are chosen only if no other backend is left.
        """
        candidates = self._candidates(backends, now_s, tried)
        return self._less_loaded(candidates) if candidates else None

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
