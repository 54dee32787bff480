"""Finds a CA's private key in a file that holds several, as it does during a rotation.

The first certificate of ca.crt decides which key signs, so one rename switches both.
"""

import re
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from cryptography import x509

_KEY: Final = re.compile(
    rb"-----BEGIN ([A-Z ]*PRIVATE KEY)-----.+?-----END \1-----\r?\n?", re.DOTALL
)


def keys_in(pem: bytes) -> list[bytes]:
    """Return each private key of a file, as PEM."""
    return [match[0] for match in _KEY.finditer(pem)]


def key_of(certificate: "x509.Certificate", pem: bytes) -> Any:
    """Return the private key that belongs to a certificate. Raises ValueError."""
    from cryptography.hazmat.primitives import serialization

    for each in keys_in(pem):
        key = serialization.load_pem_private_key(each, None)
        if key.public_key() == certificate.public_key():
            return key
    raise ValueError("no private key matches the CA certificate")
