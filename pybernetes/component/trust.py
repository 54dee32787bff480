"""TLS client contexts that accept the certificate chains that Go's crypto/x509 accepts.

`ssl.create_default_context` does not: since Python 3.13 it refuses a CA without a key usage
extension, and before 3.13 it refuses an intermediate CA or a leaf as the trust anchor.
"""

import ssl
from pathlib import Path
from typing import Final

from pybernetes.primitives.dataclass import dataclass

VERIFY_FLAGS: Final = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The PEM files of a TLS identity: CA bundle, certificate and key."""

    ca: Path
    """The CAs that sign peer certificates."""
    cert: Path
    key: Path


def client_context(*, ca_file: str | Path | None = None, ca_pem: str = "") -> ssl.SSLContext:
    """Return a context that trusts the given CAs, or else the system's. Raises OSError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags = VERIFY_FLAGS
    if ca_file or ca_pem:
        context.load_verify_locations(cafile=ca_file or None, cadata=ca_pem or None)
    else:
        context.load_default_certs()
    return context


def insecure_context() -> ssl.SSLContext:
    """Return a TLS context without certificate verification."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
