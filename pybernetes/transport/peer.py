"""The peer of a connection and its identity."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import field

from pybernetes.formats.x509 import names_of
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

from .client_certificates import client_certificate_of


@dataclass(frozen=True, slots=True)
class Peer:
    """The remote end of a connection."""

    address: str
    """`1.2.3.4:5`, `[::1]:5`, or `unix:` for a local socket."""
    certificate: bytes | None
    """The verified client certificate, in DER."""
    refused: bytes | None = None
    """The presented certificate, if it failed verification."""
    refusal: str = ""
    """The verification error."""
    authenticated: Callable[[], None] = field(default=lambda: None, compare=False, repr=False)
    """Called for a valid token: the limits on anonymous connections no longer apply to this one."""
    user: object = None
    """The user that a `Check` authenticated; set per call, never for the connection."""


Check = Callable[[Peer, str, Sequence[tuple[bytes, bytes]]], Awaitable[Peer | None]]
"""Authenticates a gRPC call by peer, method and headers: the peer with its `user`, or None."""


def peer_of(
    transport: asyncio.BaseTransport, authenticated: Callable[[], None] = lambda: None
) -> Peer:
    """Return the peer of a connection whose TLS handshake, if any, is complete."""
    name = transport.get_extra_info("peername")
    address = "unix:"
    if isinstance(name, tuple) and len(name) >= 2:
        host = str(name[0])
        port = name[1]
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    certificate, refused, refusal = client_certificate_of(transport.get_extra_info("ssl_object"))
    return Peer(address, certificate, refused, refusal, authenticated)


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
