"""Assembles authentication, authorization and ServiceAccount token issuing."""

from contextlib import AsyncExitStack

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..config import Config
from ..core import trees
from ..core.served_resources import ServedResources
from ..reading.reader import Reader
from ..writing.registry import Registry
from .authn import Authenticators, StaticTokens, TokenAuthenticator, load_tokens
from .authz import Authorizers
from .bootstrap_tokens import BootstrapTokens
from .callers import PUBLIC, Anonymous, Callers
from .front_proxy import FrontProxy
from .signing import Signer
from .token_uses import TokenUses
from .tokens import Objects, ServiceAccountTokens, TokenRequests


@dataclass(frozen=True, slots=True)
class Identity:
    """The server's authentication, authorization and token issuing components."""

    callers: Callers
    """Identifies the user of a request."""
    authenticators: Authenticators
    """The chain that checks bearer tokens."""
    authorizers: Authorizers
    tokens: TokenRequests
    """Issues ServiceAccount tokens."""
    signer: Signer
    issuer: str
    """The issuer of those tokens, which is also the server's only audience."""


def identity_of(
    config: Config,
    resources: ServedResources,
    reader: Reader,
    registry: Registry,
    authorizers: Authorizers,
    clock: Clock,
    ids: Ids,
    tls: TlsFiles | None,
    closing: AsyncExitStack,
) -> Identity:
    """Build the authenticator chain; its connections are closed by `closing`.

    Raises ValueError for invalid settings.
    """
    issuer = config.service_account_issuer
    signer = Signer(config.service_account_key)
    token_uses = TokenUses(resources, registry, clock)
    chain: list[TokenAuthenticator] = [
        StaticTokens(load_tokens(config.token_file), audiences=(issuer,)),
        ServiceAccountTokens(resources, reader, signer, clock, token_uses, issuer=issuer),
    ]
    if config.enable_bootstrap_token_auth:
        chain.append(BootstrapTokens(Objects(resources, reader), clock, audiences=(issuer,)))
    anonymous_section = None
    if config.has_external_authenticators:
        from .external_authenticators import external_authenticators  # rarely configured

        external, anonymous_section = external_authenticators(config, clock, issuer, closing)
        chain += external
    authenticators = Authenticators(chain, audiences=(issuer,))
    return Identity(
        callers=_callers(config, authenticators, clock, tls, anonymous_section),
        authenticators=authenticators,
        authorizers=authorizers,
        tokens=TokenRequests(
            resources,
            reader,
            signer,
            clock,
            ids,
            issuer=issuer,
            audiences=(issuer,),
            lifetime_max_s=config.token_lifetime_max_s,
        ),
        signer=signer,
        issuer=issuer,
    )


def _callers(
    config: Config,
    authenticators: Authenticators,
    clock: Clock,
    tls: TlsFiles | None,
    anonymous_section: Json | None,
) -> Callers:
    """Build the authenticator of requests.

    `anonymous_section` is the `anonymous` field of the AuthenticationConfiguration, if it has one.
    """
    anonymous = PUBLIC  # by default, anonymous requests may reach only the public paths
    proxy = None
    if config.anonymous_auth is not None:
        anonymous = Anonymous(everywhere=config.anonymous_auth)
    if anonymous_section is not None:
        paths = frozenset(
            condition["path"] for condition in trees.list_at(anonymous_section, "conditions")
        )
        everywhere = anonymous_section.get("enabled") is True and not paths
        anonymous = Anonymous(everywhere=everywhere, paths=paths)
    if config.requestheader_client_ca_file is not None and tls is not None:
        proxy = FrontProxy(config, tls)
    return Callers(
        authenticators, clock, anonymous=anonymous, proxy=proxy, is_secure=tls is not None
    )
