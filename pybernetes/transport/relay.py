"""Relays the connections of our listeners, unparsed, to grpc.aio on a private Unix socket.

grpc.aio cannot take over a socket from the supervisor or from another worker, limit unauthenticated
connections, close those of a removed CA, or make a client certificate optional. So our listener
accepts connections and terminates TLS. For each client, the relay binds a socket to a random
abstract name and connects it to the private socket. grpc.aio reports that name as a call's peer,
and `Relay.authenticate` looks up the real client by it.
"""

import asyncio
import os
import secrets
import socket
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Final, cast

from pybernetes.linux import IS_LINUX
from pybernetes.linux.files import O_PATH, path_of, short_path
from pybernetes.linux.temporary import temporary_directory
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


def _bind_privately(bind: Callable[[str], object], resources: ExitStack) -> str:
    """Have the server bind a Unix socket; return an address that only this process can use.

    The address is the /proc path of an open descriptor. The file is removed at once, so a crash
    leaves nothing behind. Raises OSError.
    """
    with temporary_directory() as directory, short_path(directory) as short_directory:
        bind(f"unix:{short_directory}/grpc")
        descriptor = os.open(f"{short_directory}/grpc", O_PATH)
        resources.callback(os.close, descriptor)
        return path_of(descriptor)


def _bind_abstract(bind: Callable[[str], object]) -> str:
    """Have the server bind an abstract Unix socket, and return its address.

    Other processes can connect to it, but `Relay.authenticate` refuses their calls.
    """
    name = _random_name()
    bind(SCHEME + name)
    return "\0" + name


class Relay:
    """The relayed connections of one server."""

    def __init__(self, bind: Callable[[str], object]) -> None:
        """`bind` makes the server listen on a gRPC address. Raises OSError."""
        if not IS_LINUX:
            raise OSError("serving with grpcio needs Linux")
        self._resources = ExitStack()
        try:
            self.address = _bind_privately(bind, self._resources)
        except (OSError, RuntimeError) as error:  # grpcio raises the second
            # A service must also start on a full or read-only disk.
            log.warning("cannot create a private socket; using an abstract one", error=str(error))
            self.address = _bind_abstract(bind)
        self.check: Check | None = None
        """Authenticates every call whose client has no certificate."""
        self._connections: dict[str, RelayedConnection] = {}
        self._connecting: set[asyncio.Task[None]] = set()
        self._no_connections = asyncio.Event()
        self._no_connections.set()

    async def authenticate(
        self, name: str, method: str, headers: Callable[[], Sequence[tuple[bytes, bytes]]]
    ) -> Peer | None:
        """Return the client behind a call's gRPC peer name; None if the call must be refused."""
        connection = self._connections.get(name)
        if connection is None:
            return None
        peer = connection.peer
        if connection.is_trusted:
            peer.authenticated()  # the connection no longer counts as anonymous
        elif peer.certificate is None and self.check is not None:
            return await self.check(peer, method, headers())
        return peer

    async def close(self) -> None:
        """End all connections; called once the server has stopped."""
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._no_connections.wait()
        except TimeoutError:
            for connection in list(self._connections.values()):
                connection.abort()
        if self._connecting:
            await asyncio.wait(self._connecting)
        self._resources.close()

    def opened(self, connection: "RelayedConnection") -> None:
        """Connect a client to the server."""
        self._connections[SCHEME + connection.name] = connection
        self._no_connections.clear()
        task = asyncio.get_running_loop().create_task(self._connect(connection))
        self._connecting.add(task)
        task.add_done_callback(self._connecting.discard)

    def closed(self, connection: "RelayedConnection") -> None:
        """Unregister a client connection."""
        del self._connections[SCHEME + connection.name]
        if not self._connections:
            self._no_connections.set()

    async def _connect(self, connection: "RelayedConnection") -> None:
        loop = asyncio.get_running_loop()
        try:
            with socket.socket(socket.AF_UNIX) as unix_socket:
                unix_socket.setblocking(False)
                unix_socket.bind("\0" + connection.name)
                unix_socket.connect(self.address)  # Unix sockets connect at once, or fail
                connected = socket.socket(fileno=unix_socket.detach())
            await loop.create_unix_connection(partial(_ServerEnd, connection), sock=connected)
        except OSError as error:
            log.warning("cannot relay a connection", peer=connection.peer.address, error=str(error))
            connection.abort()


class _RelayEnd(asyncio.Protocol):
    """One of two connections, each of which writes what the other reads, with back pressure."""

    transport: asyncio.Transport
    other: "_RelayEnd | None" = None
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
        other = self.other
        self.other = None
        if other is not None:
            other.other = None
            other.transport.close()
            loop = asyncio.get_running_loop()
            other.abort_timer = loop.call_later(CLOSE_TIMEOUT_S, other.transport.abort)


class RelayedConnection(_RelayEnd):
    """The client side of a relayed connection."""

    peer: Peer

    def __init__(
        self,
        relay: Relay,
        anonymous: AnonymousConnections,
        *,
        release: "Callable[[RelayedConnection], None]" = lambda connection: None,
        is_trusted: bool = False,
    ) -> None:
        """`anonymous` limits the listener's unauthenticated connections, by closing the oldest.

        `release` tells the HTTP server that its graceful shutdown need not wait for this
        connection. `is_trusted` means that TLS has verified the client, or that the listener trusts
        everyone.
        """
        self.is_trusted = is_trusted
        self.name = _random_name()
        self._relay = relay
        self._anonymous = anonymous
        self._release = release
        self._early_data: list[bytes] | None = []
        """Data received before the server is connected; None once it is connected."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Record the peer, and connect to the server."""
        self.transport = cast("asyncio.Transport", transport)
        self.peer = peer_of(transport, authenticated=partial(self._anonymous.discard, self.name))
        if self.peer.certificate is None:
            self._anonymous.add(self.name, self.abort)
        self._relay.opened(self)

    def data_received(self, data: bytes) -> None:
        """Forward data, or buffer it until the server is connected."""
        if self._early_data is None:
            super().data_received(data)
        else:
            self._early_data.append(data)

    def join(self, server: _RelayEnd) -> None:
        """Start relaying."""
        early_data = self._early_data
        self._early_data = None
        if self.transport.is_closing():
            server.transport.close()
            return
        self.other = server
        server.other = self
        server.transport.writelines(early_data or ())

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


class _ServerEnd(_RelayEnd):
    """The side of a relayed connection that leads to grpc.aio."""

    def __init__(self, client: RelayedConnection) -> None:
        self._client = client

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self._client.join(self)
