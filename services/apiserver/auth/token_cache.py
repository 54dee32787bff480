"""A short-lived cache of authenticated tokens: a client sends the same one with each request.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/authentication/token/cache.
"""

from collections.abc import Sequence
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.primitives.memo import BoundedCache

from .authn import Identified, TokenAuthenticator

TTL_S: Final = 10.0

_Key = tuple[str, tuple[str, ...]]
"""A token and its audiences."""


class TokenCache:
    """Caches the successful results of another authenticator for a short time."""

    def __init__(self, inner: TokenAuthenticator, clock: Clock) -> None:
        self._inner = inner
        self._clock = clock
        self._cache: BoundedCache[_Key, tuple[Identified, float]] = BoundedCache()

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        """Authenticate a token. Raises Unauthorized; failures are not cached."""
        key, now_s = (token, tuple(audiences)), self._clock.monotonic_s()
        cached = self._cache.get(key)
        if cached is None or now_s >= cached[1]:
            identity = await self._inner.identify(token, audiences)
            if identity is None:
                return None
            cached = self._cache.put(key, (identity, now_s + TTL_S))
        return cached[0]
