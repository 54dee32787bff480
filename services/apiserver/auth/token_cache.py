"""A short-lived cache of authenticated tokens: a client sends the same one with each request.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/authentication/token/cache.
"""

from collections.abc import Sequence
from typing import Final

from pybernetes.component.clock import Clock

from .authn import Identified, TokenAuthenticator

REMEMBERED_S: Final = 10.0
REMEMBERED_MAX: Final = 10_000


class TokenCache:
    """Caches the successful results of another authenticator for a short time."""

    def __init__(self, inner: TokenAuthenticator, clock: Clock) -> None:
        self._inner = inner
        self._clock = clock
        self._known: dict[tuple[str, tuple[str, ...]], tuple[Identified, float]] = {}

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        """Authenticate a token. Raises Unauthorized; failures are not cached."""
        key, now_s = (token, tuple(audiences)), self._clock.monotonic_s()
        known = self._known.pop(key, None)
        if known is None or now_s >= known[1]:
            found = await self._inner.identify(token, audiences)
            if found is None:
                return None
            known = found, now_s + REMEMBERED_S
        if len(self._known) >= REMEMBERED_MAX:
            del self._known[next(iter(self._known))]
        self._known[key] = known
        return known[0]
