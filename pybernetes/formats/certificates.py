"""Finds the certificates and keys in PEM files, and builds and reads certificate subjects.

`cryptography` is slow to load, so it is imported on first use.
"""

import re
import warnings
from collections.abc import Sequence
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from cryptography import x509

_CERTIFICATE: Final = re.compile(
    rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----\r?\n?", re.DOTALL
)
_KEY: Final = re.compile(
    rb"-----BEGIN ([A-Z ]*PRIVATE KEY)-----.+?-----END \1-----\r?\n?", re.DOTALL
)


def certificates_in(pem: bytes) -> list[bytes]:
    """Return each certificate of a bundle or chain, as PEM."""
    return _CERTIFICATE.findall(pem)


def subject_of(common: str, organizations: Sequence[str] = ()) -> "x509.Name":
    """Return the subject with this common name, which may be of any length."""
    from cryptography import x509
    from cryptography.x509.oid import NameOID

    # RFC 5280 allows 64 characters. Kubernetes ignores that, and its user names can be longer.
    is_long = len(common) > 64
    with warnings.catch_warnings(action="ignore") if is_long else nullcontext():
        user = x509.NameAttribute(NameOID.COMMON_NAME, common, _validate=not is_long)
    groups = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, name) for name in organizations]
    return x509.Name([*groups, user])


def subject_in(signed: "x509.Certificate | x509.CertificateSigningRequest") -> "x509.Name":
    """Return a subject, without cryptography's warning about a long common name."""
    with warnings.catch_warnings(action="ignore"):
        return signed.subject


def keys_in(pem: bytes) -> list[bytes]:
    """Return each private key of a file, as PEM."""
    return [match[0] for match in _KEY.finditer(pem)]


def key_of(certificate: "x509.Certificate", pem: bytes) -> Any:
    """Return the private key that belongs to a certificate. Raises ValueError.

    During a rotation, a CA's key file holds several keys. The key that signs is the one that
    matches the first certificate in ca.crt. So replacing ca.crt switches the certificate and the
    key at once.
    """
    from cryptography.hazmat.primitives import serialization

    for key_pem in keys_in(pem):
        key = serialization.load_pem_private_key(key_pem, password=None)
        if key.public_key() == certificate.public_key():
            return key
    raise ValueError("no private key matches the CA certificate")
