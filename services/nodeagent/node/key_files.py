"""Stores each certificate in one file with its key, so that the two always match.

A symlink points to the newest file and is replaced atomically. Source: client-go util/certificate
(certificate_store.go), whose file names are used.
"""

import ssl
from collections.abc import Sequence
from datetime import datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from pybernetes.formats.certificates import subject_of
from pybernetes.formats.x509 import validity_of
from pybernetes.linux.files import replace_file

from ..core.node.certificates import Purpose

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

SELF_SIGNED_LIFETIME: Final = timedelta(days=365)


class Validity(NamedTuple):
    """The period in which a certificate is valid."""

    not_before: datetime
    not_after: datetime


class KeyFiles:
    """The files of a node's client certificate, or of its serving certificate. Methods block."""

    def __init__(self, directory: Path, purpose: Purpose) -> None:
        self.current = directory / f"{purpose.file_name}-current.pem"
        """The symlink to the file with the current certificate and its key."""
        self._directory = directory
        self._name = purpose.file_name
        self._self_signed_path = directory / f"{purpose.file_name}-self-signed.pem"
        self._pending_key_path = directory / f"{purpose.file_name}.key.tmp"

    def validity(self) -> Validity | None:
        """Return when the certificate is valid; None if there is no certificate."""
        try:
            return Validity(*validity_of(ssl.PEM_cert_to_DER_cert(self.certificate())))
        except FileNotFoundError:
            return None

    def certificate(self) -> str:
        """Return the certificate (PEM) without its key. Raises FileNotFoundError."""
        text = self.current.read_text()
        begin = text.index(ssl.PEM_HEADER)
        end = text.index(ssl.PEM_FOOTER) + len(ssl.PEM_FOOTER)
        return text[begin:end]

    @property
    def is_provisional(self) -> bool:
        """Whether the certificate is self-signed or missing."""
        return (
            not self.current.exists() or self.current.readlink().name == self._self_signed_path.name
        )

    def self_sign(self, hosts: Sequence[str], now: datetime) -> None:
        """Install a self-signed certificate, which only allows the server to start listening."""
        from cryptography import x509
        from cryptography.hazmat.primitives import hashes, serialization
        from cryptography.hazmat.primitives.asymmetric import ec

        key = ec.generate_private_key(ec.SECP256R1())
        name = subject_of(f"{hosts[0]}@self-signed")
        certificate = (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now)
            .not_valid_after(now + SELF_SIGNED_LIFETIME)
            .sign(key, hashes.SHA256())
        )
        write(
            self._self_signed_path,
            certificate.public_bytes(serialization.Encoding.PEM) + _key_as_pem(key),
        )
        self._make_current(self._self_signed_path)

    def pending_key(self) -> "EllipticCurvePrivateKey":
        """Return the key of the pending CSR, generating one if there is none.

        The key is persisted, so a restarted agent waits for the same CSR.
        """
        from cryptography.hazmat.primitives import serialization
        from cryptography.hazmat.primitives.asymmetric import ec

        try:
            private_key = serialization.load_pem_private_key(
                self._pending_key_path.read_bytes(), None
            )
            if isinstance(private_key, ec.EllipticCurvePrivateKey):
                return private_key
        except FileNotFoundError, ValueError:
            pass
        key = ec.generate_private_key(ec.SECP256R1())
        write(self._pending_key_path, _key_as_pem(key))
        return key

    def discard_pending_key(self) -> None:
        """Discard the pending key, so that the next CSR uses a new one."""
        self._pending_key_path.unlink(missing_ok=True)

    def replace(self, certificate: bytes, now: datetime) -> None:
        """Install a certificate that was issued for the pending key."""
        new = self._directory / f"{self._name}-{now:%Y-%m-%d-%H-%M-%S-%f}.pem"
        write(new, certificate.rstrip() + b"\n" + _key_as_pem(self.pending_key()))
        self._make_current(new)
        self.discard_pending_key()
        for old in (*self._directory.glob(f"{self._name}-[0-9]*.pem"), self._self_signed_path):
            if old != new:
                old.unlink(missing_ok=True)

    def _make_current(self, file: Path) -> None:
        link = self.current.with_suffix(".tmp")
        link.unlink(missing_ok=True)
        link.symlink_to(file.name)
        link.rename(self.current)


def write(path: Path, content: bytes) -> None:
    """Atomically write a file that only its owner can read."""
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    replace_file(path, content)


def _key_as_pem(key: "EllipticCurvePrivateKey") -> bytes:
    from cryptography.hazmat.primitives import serialization

    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
