"""Creates CAs, keys and certificates, with the cryptography package.

That package is slow to import, so most callers import this module only when they need it.
"""

import ipaddress
from collections.abc import Sequence
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

from pybernetes.component.clock import Clock, SystemClock
from pybernetes.component.trust import TlsFiles
from pybernetes.formats import certificates
from pybernetes.formats.certificates import subject_in, subject_of
from pybernetes.linux.files import replace_file
from pybernetes.linux.presence import exists
from pybernetes.primitives.dataclass import dataclass

from .layout import CROSS_SIGNED

AUTHORITY_VALIDITY = timedelta(days=3650)
CERTIFICATE_VALIDITY = timedelta(days=365)
RENEW_BEFORE = timedelta(days=30)
"""A certificate is renewed this long before it expires, or at half of a shorter lifetime."""
BACKDATE = timedelta(minutes=5)
"""Peers' clocks may lag by this much."""
RSA_BITS = 2048

Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
PublicKey = ec.EllipticCurvePublicKey | rsa.RSAPublicKey


@dataclass(frozen=True, slots=True)
class Authority:
    """A CA: its certificate, its private key, and the file with the certificate."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey
    file: Path
    chain: bytes = b""
    """PEM text that is appended to each issued certificate.

    It is empty except during a CA rotation, when it is this CA's certificate signed by the old CA.
    """


def make_ca(directory: Path, clock: Clock | None = None, *, name: str = "pybernetes") -> Authority:
    """Load the CA of `directory` (the first in ca.crt), or create it. Raises ValueError."""
    cert_file = directory / "ca.crt"
    key_file = directory / "ca.key"
    if exists(cert_file) and exists(key_file):
        certificate = x509.load_pem_x509_certificate(cert_file.read_bytes())
        try:
            key = certificates.key_of(certificate, key_file.read_bytes())
        except ValueError as error:
            raise ValueError(f"{key_file}: {error}") from error
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError(f"{key_file}: not an elliptic-curve key")
        return Authority(
            certificate, key, cert_file, _read_cross_signed(directory / CROSS_SIGNED, key)
        )
    key = ec.generate_private_key(ec.SECP256R1())
    subject = subject_of(name)
    builder = _ca_builder(subject, issuer=subject, key=key, now=(clock or SystemClock()).now())
    certificate = builder.sign(key, hashes.SHA256())
    _write(key_file, _pem_of_key(key), mode=0o600)
    _write(cert_file, certificate.public_bytes(serialization.Encoding.PEM), mode=0o644)
    return Authority(certificate, key, cert_file)


def successor(old: Authority, name: str, now: datetime) -> tuple[bytes, bytes, bytes]:
    """Return a new CA in PEM: its key, its certificate, and that certificate signed by `old`."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = subject_of(name)
    self_signed = _ca_builder(subject, issuer=subject, key=key, now=now).sign(key, hashes.SHA256())
    old_key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(old.key.public_key())
    cross_signed = (
        _ca_builder(subject, issuer=old.certificate.subject, key=key, now=now)
        .add_extension(old_key_id, critical=False)
        .sign(old.key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    return _pem_of_key(key), self_signed.public_bytes(pem), cross_signed.public_bytes(pem)


def _ca_builder(
    subject: x509.Name, issuer: x509.Name, key: Key, now: datetime
) -> x509.CertificateBuilder:
    return (
        _certificate_builder(subject, issuer, key.public_key(), now, AUTHORITY_VALIDITY)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(_key_usage(is_ca=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _read_cross_signed(file: Path, key: Key) -> bytes:
    """Return the cross-signed CA certificate in `file` if it certifies `key`; otherwise b""."""
    try:
        pem = file.read_bytes()
    except FileNotFoundError:
        return b""
    return pem if x509.load_pem_x509_certificate(pem).public_key() == key.public_key() else b""


def new_signing_key() -> bytes:
    """Return a new key (PEM) that signs service account tokens."""
    return _pem_of_key(ec.generate_private_key(ec.SECP256R1()))


def make_signing_key(file: Path) -> None:
    """Create the service account signing key if it is missing."""
    if not exists(file):
        _write(file, new_signing_key(), mode=0o600)


def issue(
    authority: Authority,
    name: str,
    organizations: Sequence[str],
    sans: Sequence[str],
    directory: Path,
    *,
    file_name: str | None = None,
    clock: Clock | None = None,
    lifetime: timedelta = CERTIFICATE_VALIDITY,
    keep_key: bool = False,
    is_rsa: bool = False,
) -> TlsFiles:
    """Issue a certificate for `name` (CN) of `organizations` (O), for servers and clients alike.

    `sans` are host names and IP addresses. An existing certificate for the same hosts is kept until
    it is due for renewal.

    With `keep_key` only the certificate is replaced, in one rename, so that the two files match at
    every moment. If the CA has changed, the key is replaced anyway, because it may have leaked.
    With `is_rsa` the key is RSA in PKCS#1, as kubeadm writes it: the only form that every version
    of Java's fabric8 client reads.
    """
    now = (clock or SystemClock()).now()
    stem = file_name or name.replace(":", "-")
    files = TlsFiles(authority.file, directory / f"{stem}.crt", directory / f"{stem}.key")
    old_key = _read_key(files.key)
    has_wrong_key_type = is_rsa and not isinstance(old_key, rsa.RSAPrivateKey)
    if has_wrong_key_type and not keep_key:
        old_key = None  # replace it, even if its certificate is current
    if old_key is not None and _is_reusable(files.cert, old_key, authority, sans, now, lifetime):
        return files
    has_ca_changed = exists(files.cert) and has_other_issuer(files.cert.read_bytes(), authority)
    may_reuse_key = keep_key and not has_ca_changed
    # Create the directory before the slow key generation. Afterwards, that could revive a data
    # directory which has been deleted meanwhile.
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    key = old_key if may_reuse_key and old_key else _new_key(is_rsa=is_rsa)
    pem = _sign(authority, subject_of(name, organizations), sans, key.public_key(), now, lifetime)
    if key is not old_key:
        replace_file(files.key, _pem_of_key(key), mode=0o600)
    replace_file(files.cert, pem, mode=0o644)
    return files


def public_key(file: Path) -> bytes:
    """Return the public half (PEM) of the private key in a file, which is generated if missing."""
    key = _read_key(file)
    if key is None:
        key = _new_key(is_rsa=False)
        _write(file, _pem_of_key(key), mode=0o600)
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    return key.public_key().public_bytes(serialization.Encoding.PEM, form)


def reissue(
    authority: Authority,
    name: str,
    organizations: Sequence[str],
    sans: Sequence[str],
    pem: bytes,
    lifetime: timedelta,
) -> bytes | None:
    """Certify the public key in `pem`, which is a bare key or an old certificate.

    Return None if `pem` already is the wanted certificate, and is not due for renewal. Raises
    ValueError.
    """
    now = SystemClock().now()
    subject = subject_of(name, organizations)
    if b"CERTIFICATE" in pem:
        chain = x509.load_pem_x509_certificates(pem)
        leaf = chain[0]
        if subject_in(leaf) == subject and _needs_no_renewal(chain, authority, sans, now, lifetime):
            return None
        key: object = leaf.public_key()
    else:
        key = serialization.load_pem_public_key(pem)
    if not isinstance(key, ec.EllipticCurvePublicKey):
        raise ValueError("not an elliptic-curve key")
    return _sign(authority, subject, sans, key, now, lifetime)


def _sign(
    authority: Authority,
    subject: x509.Name,
    sans: Sequence[str],
    key: PublicKey,
    now: datetime,
    lifetime: timedelta,
) -> bytes:
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        _certificate_builder(subject, authority.certificate.subject, key, now, lifetime)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(is_ca=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key()),
            critical=False,
        )
    )
    if sans:
        names = [_general_name(san) for san in sans]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    certificate = builder.sign(authority.key, hashes.SHA256())
    return certificate.public_bytes(serialization.Encoding.PEM) + authority.chain


def is_issued_by(certificate: Path, ca: Path) -> bool:
    """Return whether the first CA in `ca` signed the certificate; False if a file is missing."""
    try:
        leaf, issuer = (
            x509.load_pem_x509_certificate(path.read_bytes()) for path in (certificate, ca)
        )
        leaf.verify_directly_issued_by(issuer)
    except FileNotFoundError, ValueError, TypeError, InvalidSignature:
        return False
    return True


def has_other_issuer(pem: bytes, authority: Authority) -> bool:
    """Return whether the first certificate in `pem` names a different issuer."""
    try:
        return x509.load_pem_x509_certificate(pem).issuer != authority.certificate.subject
    except ValueError:
        return False


def renewal_time(file: Path, lifetime: timedelta = CERTIFICATE_VALIDITY) -> datetime:
    """Return when a certificate is due for renewal."""
    return _renewal_time_of(x509.load_pem_x509_certificate(file.read_bytes()), lifetime)


def _renewal_time_of(certificate: x509.Certificate, lifetime: timedelta) -> datetime:
    return certificate.not_valid_after_utc - min(RENEW_BEFORE, lifetime / 2)


def _new_key(*, is_rsa: bool) -> Key:
    if is_rsa:
        return rsa.generate_private_key(public_exponent=65537, key_size=RSA_BITS)
    return ec.generate_private_key(ec.SECP256R1())


def _read_key(file: Path) -> Key | None:
    try:
        # Validation costs as much as a new RSA key, and only the public half is used here.
        key = serialization.load_pem_private_key(
            file.read_bytes(), None, unsafe_skip_rsa_key_validation=True
        )
    except FileNotFoundError, ValueError:
        return None
    return key if isinstance(key, Key) else None


def _is_reusable(
    file: Path,
    key: Key,
    authority: Authority,
    sans: Sequence[str],
    now: datetime,
    lifetime: timedelta,
) -> bool:
    """Return whether `file` has a certificate for `key` that needs no renewal."""
    try:
        chain = x509.load_pem_x509_certificates(file.read_bytes())
    except FileNotFoundError, ValueError:
        return False
    matches_key = chain[0].public_key() == key.public_key()
    return matches_key and _needs_no_renewal(chain, authority, sans, now, lifetime)


def _needs_no_renewal(
    chain: Sequence[x509.Certificate],
    authority: Authority,
    sans: Sequence[str],
    now: datetime,
    lifetime: timedelta,
) -> bool:
    """A certificate must have this CA, these SANs and at most this lifetime, and not be due."""
    certificate, *intermediates = chain
    chain_pem = b"".join(ca.public_bytes(serialization.Encoding.PEM) for ca in intermediates)
    if chain_pem != authority.chain:
        return False
    actual_sans: set[x509.GeneralName] = set()
    try:
        certificate.verify_directly_issued_by(authority.certificate)
        actual_sans.update(
            certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        )
    except x509.ExtensionNotFound:
        pass  # a client certificate has no SANs
    except ValueError, InvalidSignature:
        return False
    desired_sans = {_general_name(san) for san in sans}
    not_before = certificate.not_valid_before_utc
    not_after = certificate.not_valid_after_utc
    is_before_renewal = not_before <= now < _renewal_time_of(certificate, lifetime)
    fits_lifetime = not_after - not_before <= lifetime + BACKDATE
    return actual_sans == desired_sans and is_before_renewal and fits_lifetime


def _certificate_builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: PublicKey,
    now: datetime,
    validity: timedelta,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATE)
        .not_valid_after(now + validity)
    )


def _general_name(san: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(san))
    except ValueError:
        return x509.DNSName(san)


def _key_usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _pem_of_key(key: Key) -> bytes:
    formats = serialization.PrivateFormat
    return key.private_bytes(
        serialization.Encoding.PEM,
        formats.TraditionalOpenSSL if isinstance(key, rsa.RSAPrivateKey) else formats.PKCS8,
        serialization.NoEncryption(),
    )


def _write(path: Path, content: bytes, mode: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    replace_file(path, content, mode)
