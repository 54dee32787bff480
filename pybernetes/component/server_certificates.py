"""Go's rules for a server certificate that is in a CA bundle, or signed directly by one of its CAs.

`peer_tls.py` applies them to a certificate that OpenSSL has refused.

Source: Go crypto/x509/verify.go.
"""

import ssl
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import datetime
from ipaddress import ip_address
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509 import Certificate
from cryptography.x509.oid import ExtendedKeyUsageOID, ExtensionOID

from .trust import EXPIRED, UNKNOWN_ISSUER, WRONG_NAME, WRONG_USAGE

RSA_BITS_MIN: Final = 1024
_SERVER_USAGES: Final = {
    ExtendedKeyUsageOID.SERVER_AUTH,
    ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE,
}
_MAY_BE_CRITICAL: Final = {
    ExtensionOID.BASIC_CONSTRAINTS,
    ExtensionOID.KEY_USAGE,
    ExtensionOID.EXTENDED_KEY_USAGE,
    ExtensionOID.SUBJECT_ALTERNATIVE_NAME,
    ExtensionOID.CERTIFICATE_POLICIES,
}
_UNSUPPORTED_CONSTRAINTS: Final = {ExtensionOID.NAME_CONSTRAINTS, ExtensionOID.POLICY_CONSTRAINTS}
"""Unlike Go, this module does not evaluate these, so it refuses a certificate that has one."""
_PARSE_ERRORS: Final = (
    ValueError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)


def verify(der: bytes, bundle: Iterable[bytes], host: str, now: datetime) -> None:
    """Raise SSLCertVerificationError unless a certificate is valid for a host.

    `bundle` has the trusted certificates, each as PEM.
    """
    leaf = _parse(ssl.DER_cert_to_PEM_cert(der).encode())
    if leaf is None:
        raise _refusal(UNKNOWN_ISSUER, "unsupported certificate")
    if not _is_current(leaf, now):
        raise _refusal(EXPIRED, "certificate has expired or is not yet valid")
    if not _has_name(leaf, host):
        raise _refusal(WRONG_NAME, f"certificate is not valid for '{host}'.")
    anchors = list(_trust_anchors(leaf, bundle, now))
    if not anchors:
        raise _refusal(UNKNOWN_ISSUER, "certificate signed by unknown authority")
    if not (_is_for_servers(leaf) and any(map(_is_for_servers, anchors))):
        raise _refusal(WRONG_USAGE, "certificate specifies an incompatible key usage")


def _parse(pem: bytes) -> Certificate | None:
    """Parse a certificate; None if it is malformed or weak, or if we cannot evaluate it."""
    try:
        certificate = x509.load_pem_x509_certificate(pem)
        key = certificate.public_key()
        extensions = certificate.extensions
    except _PARSE_ERRORS:
        return None
    if isinstance(key, rsa.RSAPublicKey):
        is_strong = key.key_size >= RSA_BITS_MIN
    else:
        is_strong = isinstance(key, ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey)
    is_unhandled = any(
        extension.oid in _UNSUPPORTED_CONSTRAINTS
        or (extension.critical and extension.oid not in _MAY_BE_CRITICAL)
        for extension in extensions
    )
    return certificate if is_strong and not is_unhandled else None


def _trust_anchors(
    leaf: Certificate, bundle: Iterable[bytes], now: datetime
) -> Iterator[Certificate]:
    """Yield the certificates of the bundle that vouch for the leaf: itself, or its issuers."""
    for anchor in filter(None, map(_parse, bundle)):
        if anchor == leaf or _is_valid_issuer(anchor, leaf, now):
            yield anchor


def _is_valid_issuer(issuer: Certificate, leaf: Certificate, now: datetime) -> bool:
    return _is_ca(issuer) and _is_current(issuer, now) and _has_signed(issuer, leaf)


def _is_ca(certificate: Certificate) -> bool:
    constraints = _extension(certificate, x509.BasicConstraints)
    usage = _extension(certificate, x509.KeyUsage)
    # A version 1 certificate cannot have extensions, so it counts as a CA without them.
    is_ca = constraints.ca if constraints else certificate.version is x509.Version.v1
    return is_ca and (usage is None or usage.key_cert_sign)


def _has_signed(ca: Certificate, leaf: Certificate) -> bool:
    """Return whether `ca` has signed `leaf`, with a hash other than SHA-1 or MD5.

    The issuer's name and the signature are checked, but key identifiers are not.
    """
    with suppress(InvalidSignature, TypeError, *_PARSE_ERRORS):
        leaf.verify_directly_issued_by(ca)
        return not isinstance(leaf.signature_hash_algorithm, hashes.SHA1 | hashes.MD5)
    return False


def _is_current(certificate: Certificate, now: datetime) -> bool:
    return certificate.not_valid_before_utc <= now <= certificate.not_valid_after_utc


def _is_for_servers(certificate: Certificate) -> bool:
    usages = _extension(certificate, x509.ExtendedKeyUsage)
    return not usages or not _SERVER_USAGES.isdisjoint(usages)


def _has_name(certificate: Certificate, host: str) -> bool:
    names = _extension(certificate, x509.SubjectAlternativeName)
    if names is None:
        return False
    with suppress(ValueError):  # the host is a DNS name, not an IP address
        return ip_address(host) in names.get_values_for_type(x509.IPAddress)
    host = host.lower().removesuffix(".")
    first_label, _, parent = host.partition(".")
    matching_names = {host, f"*.{parent}"} if first_label and parent else {host}
    return any(
        name.isascii() and name.lower() in matching_names
        for name in names.get_values_for_type(x509.DNSName)
    )


def _extension[E: x509.ExtensionType](certificate: Certificate, kind: type[E]) -> E | None:
    values = (extension.value for extension in certificate.extensions)
    return next((value for value in values if isinstance(value, kind)), None)


def _refusal(code: int, text: str) -> ssl.SSLCertVerificationError:
    error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, f"certificate verify failed: {text}")
    error.verify_code = code
    error.verify_message = text
    return error
