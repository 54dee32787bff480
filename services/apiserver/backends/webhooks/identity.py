"""TLS for outbound calls: our client credentials, and verification of the server."""

import ssl
from pathlib import Path

from pybernetes.component.trust import client_context, insecure_context
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """Client credentials: none for webhooks, the front proxy's for extension API servers."""

    cert: Path | None = None
    """Our certificate, PEM."""
    key: Path | None = None
    headers: tuple[tuple[str, str], ...] = ()
    """Headers that identify the user."""
    skips_verification: bool = False

    def context(self, bundle: str) -> ssl.SSLContext:
        """Build the TLS context; `bundle` verifies the server. Raises OSError."""
        context = insecure_context() if self.skips_verification else client_context(ca_pem=bundle)
        if self.cert is not None:
            context.load_cert_chain(self.cert, self.key)
        context.set_alpn_protocols(["http/1.1"])  # no HTTP/2, so requests spread over endpoints
        return context
