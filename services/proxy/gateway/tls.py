"""The gateway's TLS: reads a client's SNI name, caches SSL contexts, and opens TLSRoute tunnels."""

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
            (certificate, is_http): context
            for (certificate, is_http), context in self._contexts.items()
            if certificate in certificates
        }


async def peek_server_name(sock: socket.socket) -> str:
    """Return a client's SNI name, and leave its ClientHello unread. Raises OSError, ValueError."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    needed_bytes = 1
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
            name_or_size = client_hello.server_name(data)
            if isinstance(name_or_size, str):
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 1)
                return name_or_size
            if len(data) < needed_bytes and tcp.has_peer_closed(sock):
                raise client_hello.MalformedHello("truncated ClientHello")
            # Peeked bytes keep the socket readable, so ask to be woken only once enough are there.
            needed_bytes = name_or_size
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, needed_bytes)
    finally:
        loop.remove_reader(descriptor)


async def open_tunnel(
    gateway: Gateway, targets: tuple[Target, ...], client_ip: str
) -> Tunnel | None:
    """Return a tunnel whose backend end is connected; None if no backend can be reached."""
    target = pick_target(targets, gateway.rng)
    if target is None or target.service is None:  # all weights are 0, or the reference is invalid
        return None
    endpoints = gateway.endpoints
    tried: list[Backend] = []
    try:
        while len(tried) < TRIES_MAX:
            # "http" only selects a connection pool, which a tunnel does not use.
            backend, _pool = endpoints.pick(target.service, "http", client_ip, monotonic(), tried)
            endpoints.load.opened(backend)  # counts as an open connection until `on_closed`
            on_closed = partial(endpoints.load.closed, backend)
            tunnel = Tunnel(gateway.clients, on_closed, idle_s=0, stall_s=gateway.limits.stall_s)
            protocol_factory = partial(getattr, tunnel, "backend")  # returns `tunnel.backend`
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    await endpoints.dialer.dial(backend, protocol_factory)
            except OSError as error:
                tunnel.abort()
                tried.append(backend)
                endpoints.record_connect_failure(backend, error, monotonic())
            else:
                endpoints.outliers.record_success(backend)
                return tunnel
    except HttpError:  # `pick` found no endpoint; a tunnel cannot carry an error response
        return None
    return None
