"""TLS client contexts that accept the certificate chains that Go's crypto/x509 accepts.

`ssl.create_default_context` does not: it refuses a CA without a key usage extension.
"""

import os
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Final

from pybernetes.formats.certificates import certificates_in
from pybernetes.primitives.dataclass import dataclass

VERIFY_FLAGS: Final = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN

# OpenSSL's verify codes.
EXPIRED = 10
UNKNOWN_ISSUER = 20
WRONG_USAGE = 26
WRONG_NAME = 62

HOST_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Ubuntu, Arch
    "/etc/pki/tls/certs/ca-bundle.crt",  # Fedora, RHEL
    "/etc/ssl/ca-bundle.pem",  # openSUSE
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",  # Alpine
)
HOST_DIRECTORIES: Final = "/etc/ssl/certs:/etc/pki/tls/certs"

# The object identifiers of two certificate extensions, in DER.
_KEY_USAGE_OID = b"\x06\x03\x55\x1d\x0f"
_BASIC_CONSTRAINTS_OID = b"\x06\x03\x55\x1d\x13"


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The PEM files of a TLS identity: CA bundle, certificate and key."""

    ca: Path
    """The CAs that sign peer certificates."""
    cert: Path
    key: Path

    @classmethod
    def of_admin(cls, pki: Path) -> TlsFiles:
        """Return the administrator's files in a cluster's PKI directory."""
        return cls(pki / "ca.crt", pki / "admin.crt", pki / "admin.key")


def client_context(*, ca_file: str | Path | None = None) -> ssl.SSLContext:
    """Return a context that trusts the CAs in a file, or else the host's. Raises OSError."""
    if not ca_file:
        pem = _host_cas()
        if certificates_in(pem):
            context, _ = trusting(pem)
            return context
    context = _verifying_context()
    if ca_file:
        context.load_verify_locations(ca_file)
    else:
        context.load_default_certs()
    return context


def trusting(pem: bytes, *, only_cas: bool = False) -> tuple[ssl.SSLContext, list[bytes]]:
    """Return a context that trusts a bundle, and the bundle's certificates.

    As in Go, malformed certificates are skipped. Raises SSLError if none is left. With `only_cas`,
    the context does not trust a certificate that OpenSSL would accept as a CA but Go would not.
    Such a certificate is still in the returned list.
    """
    context = _verifying_context()
    well_formed = []
    for certificate in dict.fromkeys(certificates_in(pem)):
        with suppress(ssl.SSLError, ValueError):
            text = certificate.decode("ascii")
            is_left_out = only_cas and _has_key_usage_without_constraints(text)
            # A throwaway context still checks that the certificate is well-formed.
            target = _verifying_context() if is_left_out else context
            target.load_verify_locations(cadata=text)
            well_formed.append(certificate)
    if not well_formed:
        text = "unable to load root certificates: unable to parse bytes as PEM block"
        raise ssl.SSLError(ssl.SSL_ERROR_SSL, text)
    return context, well_formed


def _has_key_usage_without_constraints(pem: str) -> bool:
    """Whether a certificate has a key usage extension, but no basicConstraints.

    Go requires basicConstraints of a CA; to OpenSSL, a key usage can stand in for them.
    """
    der = ssl.PEM_cert_to_DER_cert(pem)
    return _KEY_USAGE_OID in der and _BASIC_CONSTRAINTS_OID not in der


def _verifying_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags = VERIFY_FLAGS
    return context


def _host_cas() -> bytes:
    """Return, as PEM, the CAs in the places where Go looks and in Python's default locations.

    Source: Go crypto/x509/root_unix.go.
    """
    python_paths = ssl.get_default_verify_paths()
    bundle = os.environ.get("SSL_CERT_FILE") or next(filter(os.path.isfile, HOST_BUNDLES), "")
    directories = (os.environ.get("SSL_CERT_DIR") or HOST_DIRECTORIES).split(":")
    files = [bundle, python_paths.cafile or ""]
    real_directories = {
        os.path.realpath(path) for path in (*directories, python_paths.capath) if path
    }
    for directory in real_directories:
        with suppress(OSError):
            files += [os.path.join(directory, name) for name in os.listdir(directory)]
    contents = []
    for file in filter(os.path.isfile, dict.fromkeys(files)):
        with suppress(OSError):
            contents.append(Path(file).read_bytes())
    return b"\n".join(contents)


def insecure_context() -> ssl.SSLContext:
    """Return a TLS context without certificate verification."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
