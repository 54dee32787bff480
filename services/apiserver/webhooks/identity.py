"""TLS for outbound calls: our client credentials, and verification of the server."""

import ssl
from pathlib import Path

from pybernetes.component.trust import client_context
from pybernetes.machinery.dataclass import dataclass

from ..http import tls_pipe


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """Webhooks are called by nobody in particular, extension servers by a front proxy."""

    cert: Path | None = None
    """Our certificate, PEM."""
    key: Path | None = None
    headers: tuple[tuple[str, str], ...] = ()
    """Those that name the caller."""
    trusts_anybody: bool = False

    def context(self, bundle: str) -> ssl.SSLContext:
        """Return how TLS is spoken; `bundle` vouches for who is called. Raises OSError."""
        context = (
            tls_pipe.insecure_context() if self.trusts_anybody else client_context(ca_pem=bundle)
        )
        if self.cert is not None:
            context.load_cert_chain(self.cert, self.key)
        context.set_alpn_protocols(["http/1.1"])  # each endpoint gets its share of requests
        return context
