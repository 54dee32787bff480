"""The authenticator chain: the first authenticator that recognises a request decides.

Source: Kubernetes pkg/kubeapiserver/authenticator/config.go.
"""

from collections.abc import Sequence

from pybernetes.component.clock import Clock
from pybernetes.component.metrics import Histogram
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import Unauthorized
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport.http.request import Headers
from pybernetes.transport.peer import Peer

from .authn import ANONYMOUS, UNSECURED, Authenticators, User, bearer, certificate_identity
from .authz import PUBLIC_PATHS
from .front_proxy import FrontProxy

HOUR_S = 3_600.0
DAY_S = 86_400.0
EXPIRATIONS_S = (
    *(hours * HOUR_S for hours in (0, 0.5, 1, 2, 6, 12)),
    *(days * DAY_S for days in (1, 2, 4, 7, 30, 90, 180, 360)),
)
"""The buckets of the histogram of remaining certificate lifetimes."""

log = get_logger("callers")


@dataclass(frozen=True, slots=True)
class Anonymous:
    """The paths on which anonymous requests are accepted."""

    everywhere: bool = False
    paths: frozenset[str] = frozenset()
    """Exact paths."""
    trees: Sequence[str] = ()
    """Path prefixes: these paths and everything below them."""

    def allows_path(self, path: str) -> bool:
        """Return whether a path accepts anonymous requests. Authorization still applies."""
        return (
            self.everywhere
            or path in self.paths
            or any(path == prefix or path.startswith(prefix + "/") for prefix in self.trees)
        )


PUBLIC = Anonymous(trees=PUBLIC_PATHS)
"""The default anonymous access."""


class Callers:
    """Authenticates requests by front-proxy headers, client certificate or bearer token."""

    def __init__(
        self,
        authenticators: Authenticators,
        clock: Clock,
        *,
        anonymous: Anonymous = PUBLIC,
        proxy: FrontProxy | None = None,
        is_secure: bool = True,
    ) -> None:
        self._authenticators = authenticators
        self._clock = clock
        self._anonymous = anonymous
        self._proxy = proxy
        self._is_secure = is_secure
        self.expirations_s = Histogram(EXPIRATIONS_S)
        """The remaining lifetime of the client certificate of each request."""

    async def identify(
        self, peer: Peer, headers: Headers, path: str | None, token: str = ""
    ) -> User:
        """Return the request's user. Raises Unauthorized.

        `path` is None for gRPC, which is never anonymous. `token` is a bearer token from outside
        the Authorization header.

        `peer` is the client's connection. `peer.authenticated()` lifts the limits that apply to
        anonymous connections.
        """
        if not self._is_secure:  # a listener without TLS, for tests: everybody is an administrator
            peer.authenticated()
            return UNSECURED
        if self._proxy is not None:
            # A front proxy has its own CA, so its certificate may have failed verification in the
            # TLS handshake. Such a certificate is in `peer.refused`.
            certificate = peer.certificate or peer.refused
            if (user := self._proxy.user_of(certificate, headers)) is not None:
                peer.authenticated()
                return user
        user, rejection = self._certificate_user(peer)
        if user is not None:
            return user
        token = bearer(headers.get("authorization", "")) or token
        if token:
            try:
                # Without audiences, the token must be valid for the API server's own.
                identity = await self._authenticators.identify(token, audiences=())
                user = identity.user
                peer.authenticated()
                return user
            except Unauthorized as error:
                rejection = f"{rejection}; {error.message}" if rejection else error.message
        # A request with rejected credentials has a reason, and never counts as anonymous.
        if not rejection and path is not None and self._anonymous.allows_path(path):
            return ANONYMOUS
        log.info("authentication failed", path=path, why=rejection or "no credentials")
        raise Unauthorized("Unauthorized")

    def _certificate_user(self, peer: Peer) -> tuple[User | None, str]:
        """Return the user of the client certificate and "", or None and why it is rejected.

        The reason is empty if the client presented no certificate.
        """
        if peer.certificate is None:
            return None, peer.refusal
        try:
            identity = certificate_identity(peer.certificate)
        except Unauthorized as error:
            return None, error.message
        now = self._clock.now()
        self.expirations_s.observe((identity.not_after - now).total_seconds())
        if identity.not_before <= now <= identity.not_after:
            return identity.user, ""
        return None, "certificate has expired"  # it was valid at the TLS handshake
