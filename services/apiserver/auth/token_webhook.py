"""Webhook token authentication: sends TokenReviews and caches the results.

Source: Kubernetes staging/src/k8s.io/apiserver/plugin/pkg/authenticator/token/webhook.
"""

import asyncio
from collections.abc import Sequence
from hashlib import sha256
from typing import Final
from weakref import WeakValueDictionary

from pybernetes.component.clock import Clock
from pybernetes.component.remote import Remote, RemoteError
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import Unauthorized
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import BoundedCache

from ..core import trees
from .authn import Identified, User, with_implied_group
from .webhook_reviews import send_review

VERSIONS: Final = ("v1", "v1beta1")
TIMEOUT_S: Final = 30.0

log = get_logger("tokens")


@dataclass(frozen=True, slots=True)
class _CachedStatus:
    status: Json
    until_s: float


class TokenWebhook:
    """Authenticates tokens with a TokenReview webhook."""

    def __init__(
        self,
        remote: Remote,
        url: str,
        version: str,
        cache_s: float,
        clock: Clock,
        audiences: Sequence[str],
    ) -> None:
        """`version` is the TokenReview API version; a `cache_s` of 0 disables caching."""
        self._remote = remote
        self._url = url
        self._api_version = f"authentication.k8s.io/{version}"
        self._cache_s = cache_s
        self._clock = clock
        self._audiences = audiences
        self._cache: BoundedCache[bytes, _CachedStatus] = BoundedCache()
        self._locks: WeakValueDictionary[bytes, asyncio.Lock] = WeakValueDictionary()

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        """Return a token's user; None if the token is not valid for any of `audiences`.

        Raises Unauthorized if the webhook fails or reports an error.
        """
        status = await self._status(token, audiences)
        # If the webhook names no audiences, the token is valid for the API server's own.
        token_audiences = trees.list_at(status, "audiences") or self._audiences
        valid_audiences = tuple(audience for audience in audiences if audience in token_audiences)
        if not valid_audiences:
            return None
        if status.get("authenticated") is not True:
            if error_text := trees.text_at(status, "error"):
                raise Unauthorized(error_text)
            return None
        user_info = trees.dict_at(status, "user")
        extra = trees.dict_at(user_info, "extra")
        user = User(
            trees.text_at(user_info, "username"),
            tuple(trees.list_at(user_info, "groups")),
            trees.text_at(user_info, "uid"),
            tuple((key, tuple(values)) for key, values in extra.items()),
        )
        return Identified(with_implied_group(user), valid_audiences)

    async def _status(self, token: str, audiences: Sequence[str]) -> Json:
        """Return a token's TokenReview status; concurrent requests share one webhook call."""
        key = sha256("\0".join((token, *audiences)).encode()).digest()
        lock = self._locks.setdefault(key, asyncio.Lock())
        async with lock:
            cached = self._cache.get(key)
            if cached is not None and self._clock.monotonic_s() < cached.until_s:
                return cached.status
            try:
                status = await self._send_review(token, audiences)
            except RemoteError as error:
                log.warning("token webhook call failed", why=str(error))
                raise Unauthorized(str(error)) from error
            self._cache_status(key, status)
        return status

    def _cache_status(self, key: bytes, status: Json) -> None:
        if self._cache_s:
            self._cache.put(key, _CachedStatus(status, self._clock.monotonic_s() + self._cache_s))

    async def _send_review(self, token: str, audiences: Sequence[str]) -> Json:
        review = {
            "kind": "TokenReview",
            "apiVersion": self._api_version,
            "metadata": {"creationTimestamp": None},
            "spec": {"token": token, "audiences": list(audiences)},
            "status": {"user": {}},
        }
        return await send_review(self._remote, self._url, review)
