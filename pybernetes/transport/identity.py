"""The peer identity and auth context of a call, in grpcio's format."""

import ssl
from collections.abc import Mapping

from pybernetes.formats.x509 import names_of
from pybernetes.primitives.memo import memoized

from .peer import Peer

AuthContext = Mapping[str, list[bytes]]

_PLAIN: AuthContext = {
    "transport_security_type": [b"insecure"],
    "security_level": [b"TSI_SECURITY_NONE"],
}


def auth_context(peer: Peer) -> AuthContext:
    """Return the properties of a connection that grpcio's `auth_context` has."""
    return _PLAIN if peer.certificate is None else _of_certificate(peer.certificate)


def peer_name(peer: Peer) -> str:
    """Return the peer's address in grpcio's format: `ipv4:1.2.3.4:5`."""
    address = peer.address
    if address.startswith("unix:"):
        return address
    return "ipv6:" + address if address.startswith("[") else "ipv4:" + address


@memoized
def _of_certificate(der: bytes) -> AuthContext:
    names = names_of(der)
    context = {
        "transport_security_type": [b"ssl"],
        "security_level": [b"TSI_PRIVACY_AND_INTEGRITY"],
        "x509_common_name": [name.encode() for name in names.common_names],
        "x509_pem_cert": [ssl.DER_cert_to_PEM_cert(der).encode()],
    }
    if names.alternatives:
        context["x509_subject_alternative_name"] = [name.encode() for name in names.alternatives]
    return context
