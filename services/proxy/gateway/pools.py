"""The gateway's pools of backend connections, and the dialer that opens those.

An exchange first tries a pool's `take`. If that returns None, it calls `connect`, which later calls
the exchange's `connected` or `not_connected`. A timeout of 0 means that there is none.
"""

import asyncio
import errno
import ssl
from collections.abc import Callable, Container
from contextlib import ExitStack
from functools import cache, partial

from pybernetes.component.trust import insecure_context

from ..core.table import Backend
from ..relay.sockets import Network, backend_socket
from .backend_http1 import Http1Backend, IdleConnections
from .backend_http2 import STREAMS_MAX, Http2Backend, Http2Upstream
from .limits import GatewayLimits
from .peers import Connection, ResponseSink, Spawn, Upstream


class Dialer:
    """Opens connections to backends, up to a limit."""

    def __init__(
        self, network: Network, limits: GatewayLimits, spawn: Spawn, connections_max: int
    ) -> None:
        self.connections: set[Connection] = set()
        """The open connections of all pools. Each connection adds and removes itself."""
        self.own_addresses: Container[tuple[str, int]] = ()
        """The gateway's own addresses.

        A request sent there would loop and use up all connections.
        """
        self.idle_s = limits.backend_idle_s
        self.spawn = spawn
        """Runs a coroutine function, with the given arguments, in a background task."""
        self._network = network
        self._connections_max = connections_max
        self._dials_in_flight = 0

    async def dial(
        self,
        backend: Backend,
        protocol_factory: Callable[[], asyncio.Protocol],
        alpn: str = "",
        server_name: str = "",
    ) -> None:
        """Connect a protocol, with TLS if `alpn` is given. Raises OSError."""
        if backend in self.own_addresses:
            raise OSError(errno.ELOOP, "the endpoint is the gateway itself")
        if len(self.connections) + self._dials_in_flight >= self._connections_max:
            raise OSError(errno.EMFILE, "too many backend connections")
        loop = asyncio.get_running_loop()
        context = _unverified_context(alpn) if alpn else None
        sni_name = server_name if alpn else None
        self._dials_in_flight += 1
        try:
            with ExitStack() as cleanup:
                sock = cleanup.enter_context(backend_socket(self._network, backend.address))
                await loop.sock_connect(sock, backend)
                cleanup.pop_all()  # the event loop now owns the socket
            await loop.create_connection(
                protocol_factory, sock=sock, ssl=context, server_hostname=sni_name
            )
        finally:
            self._dials_in_flight -= 1


@cache
def _unverified_context(alpn: str) -> ssl.SSLContext:
    context = insecure_context()
    context.set_alpn_protocols([alpn])
    return context


class Http1Pool:
    """The HTTP/1.1 connections to one endpoint."""

    def __init__(self, dialer: Dialer, backend: Backend, server_name: str, *, is_tls: bool) -> None:
        self._server_name = server_name
        self._dialer = dialer
        self._backend = backend
        self._alpn = "http/1.1" if is_tls else ""
        self._idle = IdleConnections()
        """The connections that await a request. Each adds itself after a complete response."""

    def take(self) -> Upstream | None:
        """Return a connection that is open already."""
        while self._idle:
            connection = self._idle.pop()
            if connection.is_usable:
                return connection
        return None

    def connect(self, exchange: ResponseSink, timeout_s: float) -> None:
        """Open a connection, and report the result to the exchange."""
        self._dialer.spawn(self._connect, exchange, timeout_s)

    async def _connect(self, exchange: ResponseSink, timeout_s: float) -> None:
        dialer = self._dialer
        connection = Http1Backend(self._idle, dialer.connections, dialer.idle_s)
        try:
            async with asyncio.timeout(timeout_s or None):
                await dialer.dial(self._backend, lambda: connection, self._alpn, self._server_name)
            if not connection.is_usable:
                raise ConnectionResetError(errno.ECONNRESET, "closed by the backend")
        except OSError as error:
            # after a timeout, uvloop does not call connection_lost
            dialer.connections.discard(connection)
            exchange.not_connected(error)
        else:
            exchange.connected(connection)

    def close(self) -> None:
        """Close idle connections now, and the others after their requests."""
        self._idle.is_open = False  # busy connections then close instead of returning here
        while self._idle:
            self._idle.pop().abort()


class Http2Pool:
    """The HTTP/2 connections to one endpoint."""

    def __init__(self, dialer: Dialer, backend: Backend, server_name: str, *, is_tls: bool) -> None:
        self._server_name = server_name
        self._dialer = dialer
        self._backend = backend
        self._is_tls = is_tls
        self._connections: list[Http2Backend] = []
        """The usable connections. Each removes itself when it becomes unusable."""
        self._current_batch: list[ResponseSink] = []
        """The exchanges that will share the connection being opened."""
        self._is_open = True

    def take(self) -> Upstream | None:
        """Return a stream on a connection that is open already."""
        for connection in self._connections:
            if connection.has_room:
                return Http2Upstream(connection, is_reused=True)
        return None

    def connect(self, exchange: ResponseSink, timeout_s: float) -> None:
        """Wait for a new connection, and report the result to the exchange."""
        # Exchanges wait in batches of up to STREAMS_MAX, and each batch gets one connection. The
        # task that opens it shares the list, so it also sees exchanges that are appended later.
        if not self._current_batch or len(self._current_batch) >= STREAMS_MAX:
            self._current_batch = []
            self._dialer.spawn(self._connect, self._current_batch, timeout_s)
        self._current_batch.append(exchange)

    async def _connect(self, batch: list[ResponseSink], timeout_s: float) -> None:
        try:
            connection = await self._open(timeout_s)
        except OSError as error:
            for exchange in self._close_batch(batch):
                exchange.not_connected(error)
            return
        for exchange in self._close_batch(batch):
            if connection.has_room:
                exchange.connected(Http2Upstream(connection, is_reused=False))
            else:  # the connection has no stream left, so wait for another
                self.connect(exchange, timeout_s)
        if self._is_open:
            self._connections.append(connection)
        else:
            connection.leave()  # closes it after its last request

    def _close_batch(self, batch: list[ResponseSink]) -> list[ResponseSink]:
        """Return the exchanges of a finished attempt, and keep further ones from joining them."""
        if batch is self._current_batch:  # otherwise it was full, and a newer batch has begun
            self._current_batch = []
        return batch

    async def _open(self, timeout_s: float) -> Http2Backend:
        dialer = self._dialer
        scheme = b"https" if self._is_tls else b"http"
        alpn = "h2" if self._is_tls else ""
        connection = Http2Backend(self._connections, dialer.connections, dialer.idle_s, scheme)
        try:
            async with asyncio.timeout(timeout_s or None):
                await dialer.dial(self._backend, lambda: connection, alpn, self._server_name)
                await connection.settled.wait()  # until it has become usable, or has failed
            if not connection.has_room:
                raise ConnectionError(errno.EPROTO, "the backend accepts no HTTP/2 requests")
        except OSError:
            dialer.connections.discard(connection)
            if connection.is_open:
                connection.abort()
            raise
        return connection

    def close(self) -> None:
        """Close each connection after its last request."""
        self._is_open = False
        while self._connections:
            self._connections.pop().leave()


Pool = Http1Pool | Http2Pool

POOLS: dict[str, Callable[[Dialer, Backend, str], Pool]] = {
    "http": partial(Http1Pool, is_tls=False),
    "https": partial(Http1Pool, is_tls=True),
    "h2c": partial(Http2Pool, is_tls=False),
    "h2": partial(Http2Pool, is_tls=True),
}
"""Pool classes by backend protocol. The last argument is the name for SNI, if any."""
