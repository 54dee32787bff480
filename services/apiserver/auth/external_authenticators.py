"""Sets up external authenticators from flags and files: OIDC issuers and a token webhook.

Source: Kubernetes pkg/kubeapiserver/options/authentication.go.
"""

from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.machinery import durations
from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import BoundedCache

from ..core import trees
from ..core.auth import jwt_settings
from ..core.auth.jwt_settings import Issuer
from ..settings.options import AuthenticationOptions
from ..settings.settings_file import ReloadedSettings, load, raise_if_invalid
from .authn import Identified, TokenAuthenticator
from .expressions import compile_expression
from .kubeconfig import load_webhook
from .openid_tokens import ALGORITHMS, OpenIdTokens
from .token_webhook import TIMEOUT_S, VERSIONS, TokenWebhook

TOKEN_TTL_S: Final = 10.0

_TokenAndAudiences = tuple[str, tuple[str, ...]]


class TokenCache:
    """Caches the successful results of another authenticator for a short time.

    Source: Kubernetes staging/src/k8s.io/apiserver/pkg/authentication/token/cache.
    """

    def __init__(self, inner: TokenAuthenticator, clock: Clock) -> None:
        self._inner = inner
        self._clock = clock
        self._cache: BoundedCache[_TokenAndAudiences, tuple[Identified, float]] = BoundedCache()

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        """Return a token's user, or None for a kind of token that `inner` does not handle.

        Raises Unauthorized for a bad token. Failures are not cached.
        """
        key = (token, tuple(audiences))
        now_s = self._clock.monotonic_s()
        if (cached := self._cache.get(key)) is not None:
            cached_identity, expires_s = cached
            if now_s < expires_s:
                return cached_identity
        identity = await self._inner.identify(token, audiences)
        if identity is not None:
            self._cache.put(key, (identity, now_s + TOKEN_TTL_S))
        return identity


class ReloadedTokens:
    """Authenticates OIDC tokens with the latest valid content of a configuration file."""

    def __init__(
        self, file: Path, build_authenticator: Callable[[], OpenIdTokens], clock: Clock
    ) -> None:
        """`build_authenticator` is called at once, and again after the file has changed.

        It raises ValueError for an invalid file; at startup that error propagates.
        """
        self._authenticators: list[OpenIdTokens] = []
        """Includes earlier authenticators, which in-flight requests may still use."""

        def build_and_keep() -> OpenIdTokens:
            self._authenticators.append(build_authenticator())
            return self._authenticators[-1]

        self._settings = ReloadedSettings("authentication", file, build_and_keep, clock)

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        return await self._settings.newest().identify(token, audiences)

    async def close(self) -> None:
        """Close the connections to issuers."""
        for authenticator in self._authenticators:
            await authenticator.close()


def external_authenticators(
    options: AuthenticationOptions, clock: Clock, own_issuer: str, closing: AsyncExitStack
) -> tuple[list[TokenAuthenticator], Json | None]:
    """Return the external token authenticators, and the settings for anonymous requests.

    The settings are the `anonymous` section of --authentication-config; None without one.
    `own_issuer` is the issuer of service account tokens, and also this server's audience. The
    authenticators' connections are closed when `closing` exits. Raises ValueError for invalid
    settings.
    """
    authenticators: list[TokenAuthenticator] = []
    anonymous = None
    own_issuers = (own_issuer,)
    own_audiences = (own_issuer,)
    flag_issuers = _issuers_from_flags(options, own_issuers)
    if file := options.authentication_config:
        if options.oidc_issuer_url:
            raise ValueError("authentication-config file and oidc-* flags are mutually exclusive")
        # The issuers are read again whenever the file changes, but `anonymous` must stay.
        _, anonymous = _read_config_file(file, options, own_issuers)

        def build_authenticator() -> OpenIdTokens:
            issuers, new_anonymous = _read_config_file(file, options, own_issuers)
            if new_anonymous != anonymous:
                raise ValueError("anonymous: Forbidden: changed from initial configuration file")
            return OpenIdTokens(issuers, clock, audiences=own_audiences)

        reloaded = ReloadedTokens(file, build_authenticator, clock)
        closing.push_async_callback(reloaded.close)
        authenticators.append(TokenCache(reloaded, clock))
    elif flag_issuers:
        oidc = OpenIdTokens(flag_issuers, clock, audiences=own_audiences)
        closing.push_async_callback(oidc.close)
        authenticators.append(TokenCache(oidc, clock))
    if webhook_file := options.authentication_token_webhook_config_file:
        version = options.authentication_token_webhook_version
        if version not in VERSIONS:
            raise ValueError(
                f'unsupported authentication webhook version "{version}", supported versions are '
                '"v1", "v1beta1"'
            )
        cache_ttl_ns = durations.parse(options.authentication_token_webhook_cache_ttl)
        cache_ttl_s = cache_ttl_ns / 1e9
        remote, url = load_webhook(webhook_file, TIMEOUT_S)
        closing.push_async_callback(remote.close)
        token_webhook = TokenWebhook(
            remote, url, version, cache_ttl_s, clock, audiences=own_audiences
        )
        authenticators.append(TokenCache(token_webhook, clock) if cache_ttl_s else token_webhook)
    return authenticators, anonymous


def _read_config_file(
    file: Path, options: AuthenticationOptions, own_issuers: Sequence[str]
) -> tuple[list[Issuer], Json | None]:
    """Return an AuthenticationConfiguration's issuers and `anonymous`. Raises ValueError."""
    tree = load(
        file, jwt_settings.GROUP, jwt_settings.KIND, jwt_settings.VERSIONS, jwt_settings.FIELDS
    )
    issuers, causes = jwt_settings.read(tree, compile_expression, own_issuers)
    raise_if_invalid(f"{file}: invalid authentication configuration", causes)
    anonymous = trees.at(tree, "anonymous")
    if anonymous is not None and options.anonymous_auth is not None:
        raise ValueError(
            "anonymous: Forbidden: --anonymous-auth flag cannot be set when anonymous field is "
            "configured in authentication configuration file"
        )
    return [replace(issuer, algorithms=ALGORITHMS) for issuer in issuers], anonymous


def _issuers_from_flags(options: AuthenticationOptions, own_issuers: Sequence[str]) -> list[Issuer]:
    """Return the issuer that the --oidc-* flags describe, if any. Raises ValueError."""
    url = options.oidc_issuer_url
    audience = options.oidc_client_id
    if options.has_oidc_flags and not (url and audience):
        raise ValueError(
            "oidc-issuer-url and oidc-client-id must be specified together when any oidc-* flags "
            "are set"
        )
    if not url:
        return []
    claim = options.oidc_username_claim
    prefix = options.oidc_username_prefix
    if not prefix and claim != "email":
        prefix = f"{url}#"
    elif prefix == "-":  # the flag's way to ask for no prefix
        prefix = ""
    required = [pair.partition("=") for pair in options.oidc_required_claim]
    groups = {"claim": options.oidc_groups_claim, "prefix": options.oidc_groups_prefix}
    ca_pem = options.oidc_ca_file.read_text() if options.oidc_ca_file else ""
    # The flags are rewritten as an entry of a configuration file, and validated like one.
    authenticator = {
        "issuer": {"url": url, "audiences": [audience], "certificateAuthority": ca_pem},
        "claimValidationRules": [
            {"claim": name, "requiredValue": value} for name, _, value in required
        ],
        "claimMappings": {
            "username": {"claim": claim, "prefix": prefix},
            "groups": groups if options.oidc_groups_claim else {},
        },
    }
    issuers, causes = jwt_settings.read({"jwt": [authenticator]}, compile_expression, own_issuers)
    raise_if_invalid("invalid authentication configuration", causes)
    for algorithm in options.oidc_signing_algs:
        if algorithm not in ALGORITHMS:
            raise ValueError(f'oidc: unsupported signing alg: "{algorithm}"')
    return [replace(issuer, algorithms=options.oidc_signing_algs) for issuer in issuers]
