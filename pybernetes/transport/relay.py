"""Relays the connections of our listeners, unparsed, to grpc.aio on a private Unix socket.

    client --TCP, TLS--> RelayedConnection <-> _ServerEnd --Unix socket--> grpc.aio

Our own listener accepts the connections and terminates TLS, because grpc.aio cannot:

- take over a listening socket from the supervisor or from another worker,
- limit the number of unauthenticated connections,
- close the connections whose CA has been removed,
- make a client certificate optional.

So grpc.aio never sees the real client. To tell clients apart, the relay gives each client's Unix
socket a random name. grpc.aio reports that name as the peer of a call, and `Relay.authenticate`
maps it back to the client.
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

    The socket's file is deleted at once, so no other process finds it and a crash leaves nothing
    behind. Linux can still connect to it through `/proc/self/fd/N`, as long as a descriptor refers
    to the file. That path is the address. Raises OSError.
    """
    # A socket's path is limited to 107 bytes, which the directory's real path may exceed.
    with temporary_directory() as directory, short_path(directory) as short_directory:
        socket_path = f"{short_directory}/grpc"
        bind(f"unix:{socket_path}")
        descriptor = os.open(socket_path, O_PATH)  # only O_PATH can open the file of a socket
        resources.callback(os.close, descriptor)
        return path_of(descriptor)


def _bind_abstract(bind: Callable[[str], object]) -> str:
    """Have the server bind an abstract Unix socket, and return its address.

    Other processes can connect to it, but `Relay.authenticate` refuses their calls.
    """
    name = _random_name()
    bind(SCHEME + name)
    return "\0" + name


def _connect_unix_socket(*, own_name: str, server_address: str) -> socket.socket:
    """Return a connected socket, which the server sees under `own_name`. Raises OSError."""
    unix_socket = socket.socket(socket.AF_UNIX)
    try:
        unix_socket.setblocking(False)
        unix_socket.bind("\0" + own_name)  # a leading NUL makes the name abstract
        unix_socket.connect(server_address)  # Unix sockets connect at once, or fail
    except OSError:
        unix_socket.close()
        raise
    return unix_socket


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
        self.authenticate_by_headers: Check | None = None
        """Returns the peer of a call without a client certificate, or None to refuse the call."""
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
            return None  # the client has left, or the call did not come through the relay
        peer = connection.peer
        if connection.is_trusted:
            connection.lift_anonymous_limits()
            return peer
        if peer.certificate is not None:
            return peer  # TLS has verified the certificate
        if self.authenticate_by_headers is None:
            return peer  # this server accepts calls without credentials
        return await self.authenticate_by_headers(peer, method, headers())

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

    def opened(self, connection: RelayedConnection) -> None:
        """Connect a client to the server."""
        self._connections[SCHEME + connection.name] = connection
        self._no_connections.clear()
        task = asyncio.get_running_loop().create_task(self._connect(connection))
        self._connecting.add(task)
        task.add_done_callback(self._connecting.discard)

    def closed(self, connection: RelayedConnection) -> None:
        """Unregister a client connection."""
        del self._connections[SCHEME + connection.name]
        if not self._connections:
            self._no_connections.set()

    async def _connect(self, connection: RelayedConnection) -> None:
        loop = asyncio.get_running_loop()
        try:
            connected = _connect_unix_socket(own_name=connection.name, server_address=self.address)
            await loop.create_unix_connection(partial(_ServerEnd, connection), sock=connected)
        except OSError as error:
            log.warning("cannot relay a connection", peer=connection.peer.address, error=str(error))
            connection.abort()


class _RelayEnd(asyncio.Protocol):
    """One of two connections, each of which writes what the other reads, with back pressure."""

    transport: asyncio.Transport
    other: _RelayEnd | None = None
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
        unregister: Callable[[RelayedConnection], None] = lambda connection: None,
        is_trusted: bool = False,
    ) -> None:
        """`anonymous` limits the listener's unauthenticated connections, by closing the oldest.

        `unregister` takes this connection off the list that the HTTP server waits for when it shuts
        down. `is_trusted` is for a listener that needs no authentication per call: its TLS
        handshake requires a client certificate, or it trusts everyone.
        """
        self.is_trusted = is_trusted
        self.name = _random_name()
        self.lift_anonymous_limits = partial(anonymous.discard, self.name)
        self._relay = relay
        self._anonymous = anonymous
        self._unregister = unregister
        self._early_data: list[bytes] | None = []
        """Data received before the server is connected; None once it is connected."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Record the peer, and connect to the server."""
        self.transport = cast("asyncio.Transport", transport)
        self.peer = peer_of(transport, authenticated=self.lift_anonymous_limits)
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
        self._unregister(self)
        super().connection_lost(exc)

    def drain(self) -> None:
        """Let the HTTP server, which is shutting down, go on without waiting for this connection.

        The connection stays open, because the relay cannot see which calls are in flight. The gRPC
        server can, and it finishes them when it stops next.
        """
        self._unregister(self)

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
