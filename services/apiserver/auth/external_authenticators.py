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

_Key = tuple[str, tuple[str, ...]]
"""A token and its audiences."""


class TokenCache:
    """Caches the successful results of another authenticator for a short time.

    Source: Kubernetes staging/src/k8s.io/apiserver/pkg/authentication/token/cache.
    """

    def __init__(self, inner: TokenAuthenticator, clock: Clock) -> None:
        self._inner = inner
        self._clock = clock
        self._cache: BoundedCache[_Key, tuple[Identified, float]] = BoundedCache()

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

    def __init__(self, file: Path, read: Callable[[], OpenIdTokens], clock: Clock) -> None:
        """`read` builds an authenticator from the file: at once, and after the file has changed.

        It raises ValueError for an invalid file; at startup that error propagates.
        """
        self._all: list[OpenIdTokens] = []
        """Includes earlier authenticators, which in-flight requests may still use."""

        def read_and_keep() -> OpenIdTokens:
            self._all.append(read())
            return self._all[-1]

        self._settings = ReloadedSettings("authentication", file, read_and_keep, clock)

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        return await self._settings.newest().identify(token, audiences)

    async def close(self) -> None:
        """Close the connections to issuers."""
        for tokens in self._all:
            await tokens.close()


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
    flag_issuers = _from_flags(options, (own_issuer,))
    if file := options.authentication_config:
        if options.oidc_issuer_url:
            raise ValueError("authentication-config file and oidc-* flags are mutually exclusive")
        # The issuers are left to `read`, because they are reloaded. `anonymous` is not.
        _, anonymous = _from_file(file, options, (own_issuer,))

        def read() -> OpenIdTokens:
            issuers, _ = _from_file(file, options, (own_issuer,))
            return OpenIdTokens(issuers, clock, audiences=(own_issuer,))

        reloaded = ReloadedTokens(file, read, clock)
        closing.push_async_callback(reloaded.close)
        authenticators.append(TokenCache(reloaded, clock))
    elif flag_issuers:
        tokens = OpenIdTokens(flag_issuers, clock, audiences=(own_issuer,))
        closing.push_async_callback(tokens.close)
        authenticators.append(TokenCache(tokens, clock))
    if webhook_file := options.authentication_token_webhook_config_file:
        version = options.authentication_token_webhook_version
        if version not in VERSIONS:
            raise ValueError(
                f'unsupported authentication webhook version "{version}", supported versions are '
                '"v1", "v1beta1"'
            )
        cache_ns = durations.parse(options.authentication_token_webhook_cache_ttl)
        cache_s = cache_ns / 1e9
        remote, url = load_webhook(webhook_file, TIMEOUT_S)
        closing.push_async_callback(remote.close)
        token_webhook = TokenWebhook(remote, url, version, cache_s, clock, audiences=(own_issuer,))
        authenticators.append(TokenCache(token_webhook, clock) if cache_s else token_webhook)
    return authenticators, anonymous


def _from_file(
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


def _from_flags(options: AuthenticationOptions, own_issuers: Sequence[str]) -> list[Issuer]:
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
