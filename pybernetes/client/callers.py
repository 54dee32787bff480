"""Authenticates and authorizes the HTTP requests that a component, such as a node agent, serves.

The component delegates to the API server, with TokenReview and SubjectAccessReview, and caches the
results. Client certificates are verified locally, and administrators are always authorized.

Source: kubelet, cmd/kubelet/app/auth.go, and the defaults of its configuration.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Mapping
from hashlib import sha256
from typing import Final
from weakref import WeakValueDictionary

from pybernetes.api.authentication_v1 import TokenReview, UserInfo
from pybernetes.api.authorization_v1 import SubjectAccessReview
from pybernetes.component.clock import Clock
from pybernetes.formats.x509 import names_of, validity_of
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Forbidden, Unauthorized
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import BoundedCache
from pybernetes.transport.http.request import Request
from pybernetes.transport.peer import Peer

from .objects import ObjectsClient

KNOWN_S: Final = 120.0
"""How long an authenticated token is cached. Failures are not cached."""
ALLOWED_S: Final = 300.0
REFUSED_S: Final = 30.0
"""How long a request that was allowed, or refused, is cached."""

AUTHENTICATED: Final = "system:authenticated"
ADMINISTRATORS: Final = "system:masters"
"""This group is always authorized, as it is by the API server."""


log = get_logger("callers")


@dataclass(frozen=True, slots=True)
class User:
    """An authenticated caller."""

    name: str
    groups: tuple[str, ...] = ()
    uid: str = ""
    extra: tuple[tuple[str, tuple[str, ...]], ...] = ()


@dataclass(frozen=True, slots=True)
class Access:
    """The access that a request needs: to a resource, or to a non-resource path."""

    verb: str
    path: str = ""
    resource: str = ""
    subresource: str = ""
    name: str = ""

    @property
    def spec(self) -> Json:
        """The access as part of a SubjectAccessReview spec."""
        if self.path:
            return {"nonResourceAttributes": {"verb": self.verb, "path": self.path}}
        attributes: Json = {
            "verb": self.verb,
            "version": "v1",
            "resource": self.resource,
            "subresource": self.subresource,
            "name": self.name,
        }
        return {"resourceAttributes": attributes}


def _no_token(request: Request) -> str:
    return ""


class _ReviewCache[K: Hashable, V]:
    """A TTL cache of review results; concurrent lookups of one key share a request."""

    def __init__(self, clock: Clock, ttl_s: Callable[[V], float]) -> None:
        self._clock = clock
        self._ttl_s = ttl_s
        self._entries: BoundedCache[K, tuple[V, float]] = BoundedCache()
        self._locks: WeakValueDictionary[K, asyncio.Lock] = WeakValueDictionary()

    async def get(self, key: K, fetch: Callable[[], Awaitable[V]]) -> V:
        """Return the cached result, or fetch it. Raises ApiError, which is not cached."""
        lock = self._locks.setdefault(key, asyncio.Lock())
        async with lock:
            if key in self._entries:
                result, expires_s = self._entries[key]
                if self._clock.monotonic_s() < expires_s:
                    return result
            result = await fetch()
            expires_s = self._clock.monotonic_s() + self._ttl_s(result)
            self._entries.put(key, (result, expires_s))
        return result


class Callers:
    """Authenticates and authorizes the callers of a component."""

    def __init__(
        self,
        client: ObjectsClient,
        clock: Clock,
        other_token: Callable[[Request], str] = _no_token,
    ) -> None:
        """`other_token` finds a token outside the usual header; it returns "" for none."""
        self._client = client
        self._clock = clock
        self._find_other_token = other_token
        self._token_reviews: _ReviewCache[bytes, TokenReview] = _ReviewCache(
            clock, ttl_s=lambda review: 0.0 if review.status.error else KNOWN_S
        )
        self._access_decisions: _ReviewCache[tuple[User, Access], bool] = _ReviewCache(
            clock, ttl_s=lambda allowed: ALLOWED_S if allowed else REFUSED_S
        )

    async def identify(self, request: Request) -> User:
        """Authenticate the caller by certificate or by token. Raises Unauthorized."""
        user = self._user_from_certificate(request.peer)
        if user is not None:
            return user
        scheme, _, token = request.header("authorization").strip().partition(" ")
        token = token.strip() if scheme.lower() == "bearer" else ""
        token = token or self._find_other_token(request)
        if not token:
            raise Unauthorized(request.peer.refusal or "no credentials")
        token_hash = sha256(token.encode()).digest()
        try:
            review = await self._token_reviews.get(token_hash, lambda: self._review_token(token))
        except ApiError as error:
            raise Unauthorized(f"TokenReview failed: {error.message}") from error
        if not review.status.authenticated:
            raise Unauthorized(review.status.error or "invalid bearer token")
        request.peer.authenticated()
        return _user_of(review.status.user)

    async def admit(self, request: Request) -> None:
        """Authorize a request for a path. Raises ApiError: Unauthorized, Forbidden."""
        user = await self.identify(request)
        verb = request.method.lower()
        path = request.path
        if not await self.may(user, Access(verb=verb, path=path)):
            raise Forbidden(f'forbidden: User "{user.name}" cannot {verb} path "{path}"')

    async def may(self, user: User, access: Access) -> bool:
        """Return whether a user is authorized. Raises ApiError if the check itself fails."""
        if ADMINISTRATORS in user.groups:
            return True
        return await self._access_decisions.get(
            (user, access), lambda: self._review_access(user, access)
        )

    def _user_from_certificate(self, peer: Peer) -> User | None:
        """Return the user of a client certificate, which the TLS handshake has verified.

        Raises Unauthorized if the certificate cannot be parsed.
        """
        if peer.certificate is None:
            return None
        try:
            subject = names_of(peer.certificate)
            not_before, not_after = validity_of(peer.certificate)
        except ValueError as error:
            raise Unauthorized(str(error)) from error
        is_usable = subject.common_name and not_before <= self._clock.now() <= not_after
        if not is_usable:
            return None
        uid = subject.user_ids[0] if subject.user_ids else ""
        return User(subject.common_name, (*subject.organizations, AUTHENTICATED), uid)

    async def _review_token(self, token: str) -> TokenReview:
        return await self._client.create(TokenReview, {"spec": {"token": token}})

    async def _review_access(self, user: User, access: Access) -> bool:
        spec: Json = {
            "user": user.name,
            "groups": list(user.groups),
            "uid": user.uid,
            "extra": {key: list(values) for key, values in user.extra},
            **access.spec,
        }
        review = await self._client.create(SubjectAccessReview, {"spec": spec})
        return review.status.allowed and not review.status.denied


def _user_of(info: UserInfo) -> User:
    groups = info.groups if AUTHENTICATED in info.groups else (*info.groups, AUTHENTICATED)
    extra: Mapping[str, tuple[str, ...]] = info.extra
    return User(info.username, groups, info.uid, tuple(sorted(extra.items())))
