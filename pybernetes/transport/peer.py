"""The peer of a connection and its identity."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import field

from pybernetes.primitives.dataclass import dataclass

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
    name, address = transport.get_extra_info("peername"), "unix:"
    if isinstance(name, tuple) and len(name) >= 2:
        host, port = str(name[0]), name[1]
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    return Peer(
        address, *client_certificate_of(transport.get_extra_info("ssl_object")), authenticated
    )
