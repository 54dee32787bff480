"""Reads PEM text as Go does: text between blocks, and malformed blocks, are skipped."""

import base64
import binascii
import re
import warnings
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from pybernetes.primitives.dataclass import dataclass

if TYPE_CHECKING:
    from cryptography import x509

_BLOCK: Final = re.compile(
    r"^-----BEGIN (.*)-----[ \t]*\r?\n"  # the type
    r"((?:(?!-----(?:BEGIN|END) ).*\n)*)"  # the content: all lines up to the next marker
    r"-----END \1-----[ \t]*\r?$",
    re.MULTILINE,
)
_WHITESPACE: Final = b" \t\r\n"


@dataclass(frozen=True, slots=True)
class Block:
    """One PEM block."""

    type: str
    has_headers: bool
    der: bytes

    def certificate(self) -> "x509.Certificate | None":
        """Return the certificate with its extensions parsed, or None if it is malformed."""
        from cryptography import x509

        errors = (x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType)
        try:
            # Some public CAs have the serial number 0, about which cryptography warns.
            with warnings.catch_warnings(action="ignore"):
                certificate = x509.load_der_x509_certificate(self.der)
                _ = certificate.extensions  # parsed on first access, which raises if malformed
                return certificate if certificate.serial_number >= 0 else None
        except (ValueError, *errors):
            return None


def blocks(text: str) -> Iterator[Block]:
    """Yield the well-formed blocks."""
    for kind, content in _BLOCK.findall(text):
        # Header lines (`Name: value`) may precede the base64 text, which has no colon.
        _, colon, rest = content.rpartition(":")
        body = rest.partition("\n")[2] if colon else rest  # the lines after the last header
        try:
            der = base64.b64decode(body.encode().translate(None, _WHITESPACE), validate=True)
        except binascii.Error:
            continue
        yield Block(kind, bool(colon), der)
