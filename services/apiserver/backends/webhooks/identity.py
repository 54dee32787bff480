"""TLS for outbound calls: our client credentials, and verification of the server."""

from pathlib import Path

from pybernetes.component.peer_tls import PeerTls
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """The credentials with which the API server calls another server.

    A call to a webhook has none. A call to an extension API server has the front-proxy certificate.
    """

    cert: Path | None = None
    """Our certificate, PEM."""
    key: Path | None = None
    headers: tuple[tuple[str, str], ...] = ()
    """Headers that identify the user."""
    skips_verification: bool = False

    def tls(self, bundle: bytes) -> PeerTls:
        """Return TLS settings that verify the server with a CA bundle. Raises OSError."""
        pair = (self.cert.read_bytes(), self.key.read_bytes()) if self.cert and self.key else None
        return PeerTls(bundle, pair, is_insecure=self.skips_verification)
