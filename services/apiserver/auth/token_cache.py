"""A short-lived cache of authenticated tokens: a client sends the same one with each request.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/authentication/token/cache.
"""

from collections.abc import Sequence
from typing import Final

from pybernetes.component.clock import Clock

from .authn import Identified, TokenAuthenticator

TTL_S: Final = 10.0
CACHE_SIZE_MAX: Final = 10_000


class TokenCache:
    """Caches the successful results of another authenticator for a short time."""

    def __init__(self, inner: TokenAuthenticator, clock: Clock) -> None:
        self._inner = inner
        self._clock = clock
        self._cache: dict[tuple[str, tuple[str, ...]], tuple[Identified, float]] = {}

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        """Authenticate a token. Raises Unauthorized; failures are not cached."""
        key, now_s = (token, tuple(audiences)), self._clock.monotonic_s()
        cached = self._cache.pop(key, None)
        if cached is None or now_s >= cached[1]:
            identity = await self._inner.identify(token, audiences)
            if identity is None:
                return None
            cached = identity, now_s + TTL_S
        if len(self._cache) >= CACHE_SIZE_MAX:
            del self._cache[next(iter(self._cache))]
        self._cache[key] = cached
        return cached[0]
