"""Lets grpc.aio share a port with HTTP/1.1: its connections are relayed to a private socket.

The front terminates TLS, so a client certificate is optional, which grpc.aio's own TLS cannot
offer. Each connection reaches the private socket from a random name, by which the server looks up
the real peer. A process that connects to the private socket itself has no peer.
"""

import asyncio
import secrets
import socket
from collections.abc import Callable
from functools import partial
from typing import Final, cast

from pybernetes.logs import get_logger

from .anonymous import AnonymousConnections
from .peer import Check, Peer, peer_of

SCHEME: Final = "unix-abstract:"
"""gRPC's name for abstract Unix sockets, which leave no file behind."""
CLOSE_TIMEOUT_S: Final = 1.0
"""The time to flush the last bytes to a client that may not be reading."""

log = get_logger("relay")


def _random_name() -> str:
    return f"pybernetes-grpc-{secrets.token_hex(16)}"


class Relay:
    """The relayed connections of one server, which listens on `address`."""

    def __init__(self) -> None:
        self._name = _random_name()
        self.address = SCHEME + self._name
        self.check: Check | None = None
        """Authenticates every call whose client has no certificate."""
        self._connections: dict[str, RelayedConnection] = {}
        self._connecting: set[asyncio.Task[None]] = set()
        self._is_empty = asyncio.Event()
        self._is_empty.set()

    def peer(self, name: str) -> Peer | None:
        """Return the client behind a gRPC peer name; None if the connection is not relayed."""
        connection = self._connections.get(name)
        return None if connection is None else connection.peer

    async def close(self) -> None:
        """End all connections; called once the server has stopped."""
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._is_empty.wait()
        except TimeoutError:
            for connection in list(self._connections.values()):
                connection.abort()
        if self._connecting:
            await asyncio.wait(self._connecting)

    def opened(self, connection: "RelayedConnection") -> None:
        """Connect a client to the server."""
        self._connections[SCHEME + connection.name] = connection
        self._is_empty.clear()
        task = asyncio.get_running_loop().create_task(self._connect(connection))
        self._connecting.add(task)
        task.add_done_callback(self._connecting.discard)

    def closed(self, connection: "RelayedConnection") -> None:
        """Unregister a client connection."""
        del self._connections[SCHEME + connection.name]
        if not self._connections:
            self._is_empty.set()

    async def _connect(self, connection: "RelayedConnection") -> None:
        loop = asyncio.get_running_loop()
        try:
            with socket.socket(socket.AF_UNIX) as inner:
                inner.setblocking(False)
                inner.bind("\0" + connection.name)
                inner.connect("\0" + self._name)  # Unix sockets connect at once, or fail
                connected = socket.socket(fileno=inner.detach())
            await loop.create_unix_connection(partial(_ServerEnd, connection), sock=connected)
        except OSError as error:
            log.warning("cannot relay a connection", peer=connection.peer.address, error=str(error))
            connection.abort()


class _End(asyncio.Protocol):
    """One of two connections, each of which writes what the other reads, with back pressure."""

    transport: asyncio.Transport
    other: "_End | None" = None
    abort_timer: asyncio.TimerHandle | None = None

    def data_received(self, data: bytes) -> None:
        if self.other is not None and not self.other.transport.is_closing():
            self.other.transport.write(data)

    def pause_writing(self) -> None:
        if self.other is not None and not self.other.transport.is_closing():
            self.other.transport.pause_reading()

    def resume_writing(self) -> None:
        if self.other is not None and not self.other.transport.is_closing():
            self.other.transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        if self.abort_timer is not None:
            self.abort_timer.cancel()
        other, self.other = self.other, None
        if other is not None:
            other.other = None
            other.transport.close()
            loop = asyncio.get_running_loop()
            other.abort_timer = loop.call_later(CLOSE_TIMEOUT_S, other.transport.abort)


class RelayedConnection(_End):
    """The client side of a relayed connection."""

    peer: Peer

    def __init__(
        self,
        relay: Relay,
        anonymous: AnonymousConnections,
        release: "Callable[[RelayedConnection], None]",
    ) -> None:
        """`release` notifies the front that it need not wait for this connection."""
        self.name = _random_name()
        self._relay = relay
        self._anonymous = anonymous
        self._release = release
        self._early: list[bytes] | None = []
        """Data received in the few loop iterations before the server is connected."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Record the peer, and connect to the server."""
        self.transport = cast("asyncio.Transport", transport)
        self.peer = peer_of(transport, partial(self._anonymous.discard, self.name))
        if self.peer.certificate is None:
            self._anonymous.add(self.name, self.abort)
        self._relay.opened(self)

    def data_received(self, data: bytes) -> None:
        """Forward data, or buffer it until the server is connected."""
        if self._early is None:
            super().data_received(data)
        else:
            self._early.append(data)

    def join(self, server: _End) -> None:
        """Start relaying."""
        early, self._early = self._early, None
        if self.transport.is_closing():
            server.transport.close()
            return
        self.other, server.other = server, self
        server.transport.writelines(early or ())

    def connection_lost(self, exc: Exception | None) -> None:
        """Close the server's end too."""
        self._relay.closed(self)
        self._anonymous.discard(self.name)
        self._release(self)
        super().connection_lost(exc)

    def drain(self) -> None:
        """Leave draining to the gRPC server, which tracks the calls in flight and stops next."""
        self._release(self)

    def abort(self) -> None:
        """Close at once."""
        self.transport.abort()


class _ServerEnd(_End):
    def __init__(self, client: RelayedConnection) -> None:
        self._client = client

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self._client.join(self)
