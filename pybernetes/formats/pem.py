"""Splits PEM text into certificates."""

import re
from typing import Final

_CERTIFICATE: Final = re.compile(
    rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----\r?\n?", re.DOTALL
)


def certificates_in(pem: bytes) -> list[bytes]:
    """Return each certificate of a bundle or chain, as PEM."""
    return _CERTIFICATE.findall(pem)
