"""OIDC (OpenID Connect) authentication: fetches the issuers' keys and follows key rotation.

`jwt` is imported only when a token needs it, to save startup time.

Source: Kubernetes staging/src/k8s.io/apiserver/plugin/pkg/authenticator/token/oidc/oidc.go.
"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Any, Final

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.peer_tls import PeerTls
from pybernetes.component.remote import Remote, RemoteError
from pybernetes.formats.go_json import unmarshal
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import Unauthorized
from pybernetes.machinery.resource import Json

from ..core.auth.jwt_settings import Issuer
from ..core.auth.jwt_users import check_standard_claims, groups_source, user_of
from .authn import Identified, User, with_implied_group
from .tokens import issuer_of

DISCOVERY_PATH: Final = "/.well-known/openid-configuration"
ALGORITHMS: Final = tuple(
    f"{kind}{bits}" for kind in ("RS", "ES", "PS") for bits in (256, 384, 512)
)
"""The supported signature algorithms, from RS256 to PS512."""
TIMEOUT_S: Final = 30.0
REFETCH_INTERVAL_S: Final = 1.0
"""Minimum interval between key fetches from an issuer that is down or lacks a key."""
CLAIM_ISSUERS_MAX: Final = 100
# The fields that are read from an issuer's documents, with their types.
_DISCOVERY_FIELDS: Final = {
    "issuer": str,
    "jwks_uri": str,
    "id_token_signing_alg_values_supported": [str],
}
_JWKS_FIELDS: Final = {"keys": [object]}
_JWK_FIELDS: Final = dict.fromkeys(("kty", "kid", "alg", "use", "crv", "n", "e", "x", "y"), str)

log = get_logger("openid")


class _IssuerKeys:
    """An issuer's public keys."""

    def __init__(self, issuer: Issuer, clock: Clock) -> None:
        self._issuer = issuer
        self._clock = clock
        self.remote = Remote(
            PeerTls(issuer.authority.encode()) if issuer.authority else None, TIMEOUT_S
        )
        self._keys: Sequence[Any] = ()
        self._last_fetch_attempt_s = float("-inf")
        self._lock = asyncio.Lock()

    async def candidates(self, key_id: str) -> AsyncGenerator[Any]:
        """Yield the keys that may have signed a token: cached ones, then refetched ones.

        An issuer may replace a key and keep its ID, or use no IDs. Raises RemoteError.
        """
        keys_at_start = self._keys  # every successful `_fetch` assigns a new list
        for key in self._keys_with_id(key_id):
            yield key
        async with self._lock:
            if self._keys is keys_at_start:  # otherwise another request has fetched them meanwhile
                await self._fetch()
        if self._keys is not keys_at_start:
            for key in self._keys_with_id(key_id):
                yield key

    async def close(self) -> None:
        await self.remote.close()

    def _keys_with_id(self, key_id: str) -> list[Any]:
        """Return the keys with an ID, or all keys for a token without a key ID."""
        return [key for key in self._keys if not key_id or key.key_id == key_id]

    async def _fetch(self) -> None:
        """Replace the keys with the issuer's current ones, unless the last try was too recent."""
        import jwt

        now_s = self._clock.monotonic_s()
        if now_s - self._last_fetch_attempt_s < REFETCH_INTERVAL_S:
            return
        self._last_fetch_attempt_s = now_s
        url = self._issuer.discovery_url or self._issuer.url.rstrip("/") + DISCOVERY_PATH
        discovery = await self.remote.get(url, _DISCOVERY_FIELDS)
        if discovery.get("issuer") != self._issuer.url:
            raise RemoteError(
                "oidc: issuer did not match the issuer returned by provider, "
                f'expected "{self._issuer.url}" got "{discovery.get("issuer")}"'
            )
        if not discovery.get("jwks_uri"):
            raise RemoteError("provider did not return JWKS URL")
        jwks = (await self.remote.get(discovery["jwks_uri"], _JWKS_FIELDS)).get("keys", ())
        parsed_keys = []
        for jwk in jwks:
            try:
                fields = unmarshal(jwk, _JWK_FIELDS)
                fields.pop("alg", None)  # Kubernetes takes the algorithm from the token
                parsed_keys.append(jwt.PyJWK(fields))
            except (jwt.PyJWTError, KeyError, ValueError) as error:
                log.info("ignoring a JWKS key", issuer=self._issuer.url, why=str(error))
        self._keys = parsed_keys


class OpenIdTokens:
    """Authenticates JWTs from several OIDC issuers."""

    def __init__(self, issuers: Sequence[Issuer], clock: Clock, audiences: Sequence[str]) -> None:
        """`audiences` are this server's audiences; an issuer's tokens are valid for all of them."""
        self._issuers = {issuer.url: (issuer, _IssuerKeys(issuer, clock)) for issuer in issuers}
        self._clock = clock
        self._audiences = audiences
        self._claim_keys: dict[tuple[str, str], _IssuerKeys] = {}
        """The keys of third parties that sign distributed claims.

        A distributed claim is one for which the token has only a URL, which serves another JWT.
        The dictionary's key is (URL of the token's issuer, URL of that JWT's issuer).
        """

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        """Return a token's user, and those of `audiences` that the token is valid for.

        Returns None if the issuer is not configured or no audience matches. Raises Unauthorized if
        the token is invalid.
        """
        issuer, keys = self._issuers.get(issuer_of(token), (None, None))
        valid_audiences = tuple(audience for audience in audiences if audience in self._audiences)
        if issuer is None or keys is None or not valid_audiences:
            return None
        try:
            claims = await self._verify(token, issuer, keys)
            distributed_groups = await self._fetch_distributed_groups(claims, issuer, keys)
            mapped_user = user_of(issuer, claims | distributed_groups)
        except (ValueError, RemoteError) as error:
            raise Unauthorized(str(error)) from error
        user = User(
            mapped_user.name, mapped_user.groups, mapped_user.uid, tuple(mapped_user.extra.items())
        )
        return Identified(with_implied_group(user), valid_audiences)

    async def close(self) -> None:
        """Close the connections to issuers."""
        issuer_keys = [keys for _, keys in self._issuers.values()]
        for keys in (*issuer_keys, *self._claim_keys.values()):
            await keys.close()

    async def _fetch_distributed_groups(
        self, claims: Json, issuer: Issuer, keys: _IssuerKeys
    ) -> Json:
        """Resolve a distributed groups claim (OpenID Connect Core, 5.6.2).

        Raises ValueError, RemoteError.
        """
        if (source := groups_source(issuer, claims)) is None:
            return {}
        claim_name = issuer.groups.claim
        endpoint, access_token = source
        headers = {"Accept": "application/jwt, */*"}
        if access_token:
            headers["Authorization"] = f"Bearer {access_token}"
        try:
            claim_token = (await keys.remote.download(endpoint, headers)).decode().strip()
            claim_issuer, claim_issuer_keys = self._claim_issuer(
                issuer_of(claim_token), issuer, keys
            )
            source_claims = await self._verify(claim_token, claim_issuer, claim_issuer_keys)
        except (ValueError, RemoteError) as error:
            raise ValueError(
                f'oidc: could not expand distributed claim "{claim_name}": {error}'
            ) from None
        if claim_name not in source_claims:
            raise ValueError(
                f'oidc: the JWT of {endpoint} does not contain the claim "{claim_name}"'
            )
        return {claim_name: source_claims[claim_name]}

    def _claim_issuer(
        self, claim_issuer_url: str, token_issuer: Issuer, token_issuer_keys: _IssuerKeys
    ) -> tuple[Issuer, _IssuerKeys]:
        """Return the issuer of a distributed claim and its keys. Raises ValueError."""
        if claim_issuer_url == token_issuer.url:
            return token_issuer, token_issuer_keys
        if not claim_issuer_url.startswith("https://"):
            raise ValueError("the response is not a JWT with an https issuer")
        claim_issuer = replace(token_issuer, url=claim_issuer_url, discovery_url="")
        cache_key = (token_issuer.url, claim_issuer_url)
        if cache_key not in self._claim_keys:
            if len(self._claim_keys) >= CLAIM_ISSUERS_MAX:
                raise ValueError(f"more than {CLAIM_ISSUERS_MAX} issuers of distributed claims")
            self._claim_keys[cache_key] = _IssuerKeys(claim_issuer, self._clock)
        return claim_issuer, self._claim_keys[cache_key]

    async def _verify(self, token: str, issuer: Issuer, keys: _IssuerKeys) -> Json:
        """Verify a token and return its claims. Raises ValueError, RemoteError."""
        import jwt

        error: Exception = ValueError("failed to verify id token signature")
        try:
            header = jwt.get_unverified_header(token)
            algorithm = str(header.get("alg"))
            if algorithm not in issuer.algorithms:
                raise ValueError(
                    f"oidc: malformed jwt: unexpected signature algorithm "
                    f'"{algorithm}"; expected {list(issuer.algorithms)}'
                )
            async with aclosing(keys.candidates(str(header.get("kid") or ""))) as candidates:
                async for key in candidates:
                    try:
                        payload = jwt.PyJWS().decode(token, jwt.Key.load(key.key, algorithm))
                    except (jwt.InvalidSignatureError, jwt.InvalidKeyError) as mismatch:
                        error = mismatch
                        continue
                    claims: Json = orjson.loads(payload)
                    check_standard_claims(issuer, claims, self._clock.now().timestamp())
                    return claims
        except (jwt.PyJWTError, ValueError) as failure:
            error = failure
        raise ValueError(f"oidc: verify token: {error}")
