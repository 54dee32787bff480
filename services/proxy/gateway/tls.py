"""TLS on a listening port: the server name, certificates, and TLSRoutes."""

import asyncio
import socket
import ssl
from collections.abc import Collection
from functools import partial
from time import monotonic
from typing import Final

from pybernetes.formats.http1 import HttpError
from pybernetes.transport import key_pairs

from ..core.gateway import client_hello
from ..core.gateway.filters import pick_target
from ..core.gateway.model import Certificate, Target
from ..core.table import Backend
from . import tcp
from .endpoints import TRIES_MAX
from .state import Gateway
from .tunnel import Tunnel

CONNECT_TIMEOUT_S: Final = 5.0
"""The connect timeout for each backend of a TLSRoute."""


class Contexts:
    """An SSL context for each certificate, created at its first handshake."""

    def __init__(self) -> None:
        self._contexts: dict[tuple[Certificate, bool], ssl.SSLContext] = {}

    def __len__(self) -> int:
        return len(self._contexts)

    def get(self, certificate: Certificate, *, is_http: bool) -> ssl.SSLContext:
        """Return the context of a certificate. Raises OSError."""
        context = self._contexts.get((certificate, is_http))
        if context is None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.options |= ssl.OP_NO_RENEGOTIATION
            if is_http:
                context.set_alpn_protocols(["h2", "http/1.1"])
            key_pairs.load(context, (certificate.chain, certificate.key))
            self._contexts[certificate, is_http] = context
        return context

    def retain(self, certificates: Collection[Certificate]) -> None:
        """Drop the contexts and keys of all other certificates."""
        self._contexts = {
            key: context for key, context in self._contexts.items() if key[0] in certificates
        }


async def peek_server_name(sock: socket.socket) -> str:
    """Return a client's SNI name, and leave its ClientHello unread. Raises OSError, ValueError."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    needed = 1
    descriptor = sock.fileno()
    loop.add_reader(descriptor, readable.set)
    try:
        while True:
            await readable.wait()
            readable.clear()
            try:
                data = sock.recv(client_hello.HELLO_BYTES_MAX, socket.MSG_PEEK)
            except BlockingIOError:
                continue
            parsed = client_hello.server_name(data)
            if isinstance(parsed, str):
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 1)
                return parsed
            if len(data) < needed and tcp.has_peer_closed(sock):
                raise client_hello.MalformedHello("truncated ClientHello")
            needed = parsed
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, needed)
    finally:
        loop.remove_reader(descriptor)


async def open_tunnel(
    gateway: Gateway, targets: tuple[Target, ...], client_ip: str
) -> Tunnel | None:
    """Return a tunnel whose backend end is connected; None if no backend can be reached."""
    target = pick_target(targets, gateway.rng)
    endpoints = gateway.endpoints
    tried: list[Backend] = []
    try:
        while target is not None and target.service is not None and len(tried) < TRIES_MAX:
            backend, _ = endpoints.pick(target.service, "http", client_ip, monotonic(), tried)
            endpoints.load.opened(backend)
            closed = partial(endpoints.load.closed, backend)
            tunnel = Tunnel(gateway.clients, closed, idle_s=0, stall_s=gateway.limits.stall_s)
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    await endpoints.dialer.dial(backend, partial(getattr, tunnel, "backend"))
            except OSError as error:
                tunnel.abort()
                tried.append(backend)
                endpoints.refused(backend, error, monotonic())
            else:
                endpoints.outliers.record_success(backend)
                return tunnel
    except HttpError:  # a passthrough connection cannot carry an error response
        return None
    return None
