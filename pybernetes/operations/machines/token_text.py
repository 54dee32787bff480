"""The text of a join token: ID.SECRET.FINGERPRINT, where FINGERPRINT is that of the CA. Pure."""

import base64
import hashlib
import re
from typing import Final

from pybernetes.cluster.spec import ClusterError
from pybernetes.primitives.dataclass import dataclass

FINGERPRINT_CHARACTERS: Final = 26
"""The fingerprint length in base32 characters: 130 bits."""
_TOKEN: Final = re.compile(r"([a-z0-9]{6})\.([a-z0-9]{16})\.([a-z2-7]{26})")
_CERTIFICATE: Final = re.compile(
    rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----"
)


@dataclass(frozen=True, slots=True)
class Token:
    """A join token: authenticates a machine, and lets it verify the cluster's CA first."""

    id: str
    secret: str
    fingerprint: str
    """The fingerprint of the cluster's CA."""

    def __str__(self) -> str:
        return f"{self.id}.{self.secret}.{self.fingerprint}"


def parse(text: str) -> Token:
    """Return a token. Raises ClusterError, which does not repeat the text."""
    match = _TOKEN.fullmatch(text.strip())
    if match is None:
        raise ClusterError(
            "the token is malformed or incomplete; `pybernetes token create` on a control-plane"
            " machine prints one"
        )
    return Token(*match.groups())


def by_fingerprint(bundle: bytes) -> dict[str, bytes]:
    """Return the certificates of a PEM bundle by their fingerprints, in the bundle's order."""
    return {_fingerprint(pem): pem + b"\n" for pem in _CERTIFICATE.findall(bundle)}


def _fingerprint(pem: bytes) -> str:
    digest = hashlib.sha256(b"".join(pem.split())).digest()
    return base64.b32encode(digest).decode().lower()[:FINGERPRINT_CHARACTERS]
