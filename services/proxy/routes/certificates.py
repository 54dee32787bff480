"""Validates TLS Secrets, and creates the Ingress controller's self-signed default certificate."""

import base64
import ssl
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from pybernetes.api.core_v1 import Secret
from pybernetes.machinery import diagnosed_messages
from pybernetes.transport import key_pairs

from ..core.gateway.model import Certificate
from ..core.routes.references import TlsSecret
from ..saved_files import SavedFiles

DEFAULT_FILE = "ingress-default.pem"
DEFAULT_NAME = "Pybernetes Ingress default certificate"
VALIDITY = timedelta(days=3650)
BACKDATE = timedelta(minutes=5)


def parse_secret(secret: Secret) -> TlsSecret | str:
    """Return a Secret's certificate, or why TLS cannot be served with it."""
    try:
        chain = base64.b64decode(secret.data.get("tls.crt", ""))
        key = base64.b64decode(secret.data.get("tls.key", ""))
        certificate = _check_loadable(Certificate(chain=chain, key=key))
        leaf = x509.load_pem_x509_certificate(chain)
        names = [
            name.lower()
            for extension in leaf.extensions
            if isinstance(extension.value, x509.SubjectAlternativeName)
            for name in extension.value.get_values_for_type(x509.DNSName)
        ]
    except (
        ssl.SSLError,
        ValueError,
        TypeError,  # an empty TLSFeature extension
        KeyError,  # an unknown TLS feature
        x509.InvalidVersion,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
    ) as error:
        cause = getattr(error, "reason", None) or "not valid PEM"
        subject = diagnosed_messages.secret_subject(secret.metadata.namespace, secret.metadata.name)
        return f"{subject} has no usable certificate and key: {cause.lower().replace('_', ' ')}"
    return TlsSecret(certificate, tuple(names))


def _check_loadable(certificate: Certificate) -> Certificate:
    """Load a certificate as the gateway will, without writing the key to disk.

    Raises ssl.SSLError.
    """
    key_pairs.load(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), (certificate.chain, certificate.key))
    return certificate


def default_certificate(data_dir: Path | None, files: SavedFiles, now: datetime) -> Certificate:
    """Return the default certificate. It is saved, so that a browser's exception stays valid."""
    if data_dir is None:
        return self_signed(now)
    with suppress(OSError):  # missing or damaged: replace it
        saved = (data_dir / DEFAULT_FILE).read_bytes()  # the certificate, followed by its key
        chain, key_header, key = saved.partition(b"-----BEGIN PRIVATE")
        return _check_loadable(Certificate(chain=chain, key=key_header + key))
    certificate = self_signed(now)
    files.replace(data_dir / DEFAULT_FILE, certificate.chain + certificate.key)
    return certificate


def self_signed(
    now: datetime, hosts: tuple[str, ...] = ("localhost", "*.localhost")
) -> Certificate:
    """Return a new self-signed certificate."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, DEFAULT_NAME)])
    certificate = (
        x509.CertificateBuilder(subject, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - BACKDATE)
        .not_valid_after(now + VALIDITY)
        .add_extension(x509.SubjectAlternativeName(map(x509.DNSName, hosts)), critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    return Certificate(
        chain=certificate.public_bytes(pem),
        key=key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()),
    )
