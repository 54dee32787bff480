"""Listening sockets for our HTTP and gRPC servers, with or without TLS.

An unfinished TLS handshake must count towards the limit on unauthenticated connections
(`anonymous.py`). The event loop's own server hides a connection until its handshake is done, so
with TLS this module accepts connections itself.

This module also closes a connection when the CA of the client's certificate is removed from the
bundle of trusted CAs.
"""

import asyncio
import errno
import socket
import ssl
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, Protocol
from weakref import WeakKeyDictionary

from pybernetes.linux import activation
from pybernetes.logs import get_logger

from .anonymous import AnonymousConnections
from .client_certificates import chain_of, client_certificate_of
from .key_pairs import ReloadingContext
from .revocations import Revocations

BACKLOG: Final = 1_024
HANDSHAKE_TIMEOUT_S: Final = 10.0
ACCEPTS_MAX: Final = 16
"""The most connections to accept in one iteration of the event loop.

Without a limit, a flood of new connections would displace handshakes before they can finish.
"""
ACCEPT_PAUSE_S: Final = 0.5
"""How long a listener pauses when out of descriptors or memory; clients wait in the backlog."""

_OUT_OF_RESOURCES_ERRNOS: Final = frozenset(
    {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}
)

Distributor = Callable[[str, socket.socket], socket.socket | None]
distributor: Final[ContextVar[Distributor]] = ContextVar(
    "distributor", default=lambda _address, connection: connection
)
"""The hook with which a service that has several worker processes spreads its connections.

It is called with a TLS listener's address and each new connection. It returns the socket to serve
in this process, or None if another process will serve the connection.
"""

log = get_logger("connections")


class Listener(Protocol):
    """The subset of asyncio.Server that is used here."""

    @property
    def sockets(self) -> Sequence[Any]:
        """The listening sockets."""
        ...

    async def start_serving(self) -> None:
        """Accept connections."""

    def close(self) -> None:
        """Stop accepting connections."""

    async def wait_closed(self) -> None:
        """Wait until `close` has taken effect."""


async def listen(
    address: str,
    protocol: Callable[[], asyncio.BaseProtocol],
    tls: ssl.SSLContext | None,
    anonymous: AnonymousConnections,
    handshake_s: float = HANDSHAKE_TIMEOUT_S,
    *,
    sockets: Sequence[socket.socket] = (),
) -> Listener:
    """Bind `host:port` or `unix:path`. Raises OSError.

    With TLS, the caller may instead pass `sockets` that listen already.

    The listener accepts connections only after its `start_serving` is called.
    """
    loop = asyncio.get_running_loop()
    if address.startswith("unix:"):
        return await loop.create_unix_server(
            protocol,
            address.removeprefix("unix:").removeprefix("//"),
            ssl=tls,
            backlog=BACKLOG,
            ssl_handshake_timeout=None if tls is None else handshake_s,
            start_serving=False,
        )
    arguments = activation.server_arguments(address)
    if tls is None:
        return await loop.create_server(protocol, **arguments, backlog=BACKLOG, start_serving=False)
    has_inherited_socket = "sock" in arguments
    if has_inherited_socket:
        sockets = [arguments["sock"]]
    elif not sockets:
        sockets = _bind(arguments["host"], arguments["port"])
    distribute = partial(distributor.get(), address)
    return _TlsListener([*sockets], protocol, tls, anonymous, handshake_s, distribute)


def port_of(listener: Listener) -> int:
    """Return a listener's port; 0 for a Unix socket."""
    name = listener.sockets[0].getsockname()
    return int(name[1]) if isinstance(name, tuple) else 0


def _bind(host: str | None, port: int) -> list[socket.socket]:
    """Listen on each address of a host. Skip IPv6 if the machine lacks it and IPv4 remains."""
    address_infos = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    addresses = dict.fromkeys((family, address) for family, *_, address in address_infos)
    sockets = []
    with ExitStack() as on_failure:
        for family, address in addresses:
            try:
                sock = socket.create_server(address, family=family, backlog=BACKLOG)
            except OSError as error:
                is_unavailable = error.errno in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL)
                lacks_ipv6 = family == socket.AF_INET6 and is_unavailable
                has_ipv4 = any(other_family == socket.AF_INET for other_family, _ in addresses)
                if not (lacks_ipv6 and has_ipv4):
                    raise
            else:
                sockets.append(on_failure.enter_context(sock))
        on_failure.pop_all()
    return sockets


class _TlsListener:
    """A Listener that accepts TCP connections itself, and then starts their TLS handshakes."""

    def __init__(
        self,
        sockets: list[socket.socket],
        protocol: Callable[[], asyncio.BaseProtocol],
        tls: ssl.SSLContext,
        anonymous: AnonymousConnections,
        handshake_s: float,
        distribute: Callable[[socket.socket], socket.socket | None],
    ) -> None:
        self.sockets = sockets
        self._distribute = distribute
        self._loop = asyncio.get_running_loop()
        self._start_handshake = partial(
            self._loop.connect_accepted_socket, protocol, ssl=tls, ssl_handshake_timeout=handshake_s
        )
        self._anonymous = anonymous
        self._handshakes: dict[asyncio.Task[Any], socket.socket] = {}
        self._established: WeakKeyDictionary[ssl.SSLObject, socket.socket] = WeakKeyDictionary()
        """The established connections, which must be checked again if a CA is removed."""
        self._revocations: Revocations | None = None
        if isinstance(tls, ReloadingContext) and tls.bundle is not None:
            self._revocations = Revocations(tls.bundle, tls.pair, self._close_all_revoked)

    async def start_serving(self) -> None:
        for listening in self.sockets:
            listening.setblocking(False)
            self._start_accepting(listening)

    def close(self) -> None:
        if self._revocations is not None:
            self._revocations.close()
        while self.sockets:
            with self.sockets.pop() as listening:
                self._loop.remove_reader(listening.fileno())
        for connection in self._handshakes.values():
            _shut_down(connection)

    async def wait_closed(self) -> None:
        if self._handshakes:
            await asyncio.wait(self._handshakes)

    def _start_accepting(self, listening: socket.socket) -> None:
        if listening in self.sockets:
            self._loop.add_reader(listening.fileno(), self._accept, listening)

    def _accept(self, listening: socket.socket) -> None:
        for _ in range(ACCEPTS_MAX):
            try:
                accepted, _address = listening.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno not in _OUT_OF_RESOURCES_ERRNOS:
                    continue  # the client has already disconnected
                # Free a descriptor for the next attempt. If no connection can be closed, pause.
                if not self._anonymous.close_oldest():
                    log.error("cannot accept connections", error=str(error))
                    self._loop.remove_reader(listening.fileno())
                    self._loop.call_later(ACCEPT_PAUSE_S, self._start_accepting, listening)
                return
            if (connection := self._distribute(accepted)) is None:
                continue
            with suppress(OSError):  # macOS refuses once the client has reset the connection
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._anonymous.add(connection, partial(_shut_down, connection))
            handshake = self._loop.create_task(self._start_handshake(connection))
            self._handshakes[handshake] = connection
            handshake.add_done_callback(self._on_handshake_done)

    def _on_handshake_done(self, handshake: asyncio.Task[Any]) -> None:
        connection = self._handshakes.pop(handshake)
        self._anonymous.discard(connection)
        if handshake.cancelled():
            return
        if (error := handshake.exception()) is not None:
            if not isinstance(error, OSError):  # OSError: the client's failure
                log.error("TLS handshake failed", exc_info=error)
            return
        transport, _ = handshake.result()
        if self._revocations is None or transport.is_closing():
            return
        tls = transport.get_extra_info("ssl_object")
        self._established[tls] = connection
        if self._revocations.has_removals:  # the handshake may have begun before the removal
            self._close_if_revoked(tls, connection)

    def _close_all_revoked(self) -> None:
        for tls, connection in list(self._established.items()):
            self._close_if_revoked(tls, connection)

    def _close_if_revoked(self, tls: ssl.SSLObject, connection: socket.socket) -> None:
        assert self._revocations is not None
        valid_certificate, _rejected_certificate, _error = client_certificate_of(tls)
        if valid_certificate is not None and self._revocations.refuses(chain_of(tls)):
            log.info("closing a connection: the CA of its client certificate was removed")
            _shut_down(connection)


def _shut_down(connection: socket.socket) -> None:
    """Shut down a socket that the event loop owns; the loop then reads EOF and closes it."""
    with suppress(OSError):  # already disconnected
        connection.shutdown(socket.SHUT_RDWR)
