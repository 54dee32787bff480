"""The front end of a server: one listener for HTTP/1.1, HTTP/2 and gRPC, with or without TLS.

With TLS the client chooses by ALPN. Without TLS the protocol is sniffed: HTTP/2 begins with a
preface that no HTTP/1.1 request can begin with.

Our own HTTP/2 needs the package ngh2, so it is imported only where it is used. Without ngh2, HTTP/2
is for gRPC only and is relayed to grpc.aio. ALPN then prefers HTTP/1.1: gRPC clients offer only
HTTP/2, and other clients offer both.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable, Coroutine, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from pybernetes.logs import get_logger
from pybernetes.machinery import timestamps
from pybernetes.tasks import until_tick_s

from ..anonymous import AnonymousConnections
from ..limits import Limits
from ..listener import Listener, port_of
from ..listener import listen as listen_on
from ..peer import Check, peer_of
from ..relay import Relay, RelayedConnection
from .http1 import Http1Connection
from .limits import HttpLimits
from .reply import Handler

if TYPE_CHECKING:
    from ..http2 import ServerConnection, ServerStream, StreamHandler

log = get_logger("http")

ALPN: Final = ("h2", "http/1.1")
PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
ABORT_TIMEOUT_S: Final = 1.0
"""Time for the event loop to process aborted connections."""

GRPC: Final = b"application/grpc"

GrpcAccept = Callable[["ServerStream"], "StreamHandler"] | Relay
"""Where gRPC calls go.

Our own gRPC server is a function that takes each HTTP/2 stream. For grpc.aio, a `Relay` forwards
whole connections.
"""


class Clock(Protocol):
    """A source of wall-clock time."""

    def now(self) -> datetime:
        """Return the wall-clock time as a timezone-aware UTC datetime."""
        ...


class Connection(Protocol):
    """An open client connection, whatever its protocol."""

    def drain(self) -> None:
        """Finish the requests in flight, then close."""
        ...

    def abort(self) -> None:
        """Close at once."""
        ...


class Front:
    """One listener. Everything but gRPC goes to `handler`."""

    def __init__(
        self,
        handler: Handler,
        tasks: asyncio.TaskGroup,
        clock: Clock,
        *,
        context: ssl.SSLContext | None = None,
        grpc: GrpcAccept | None = None,
        grpc_check: Check | None = None,
        limits: HttpLimits | None = None,
        http2_limits: Limits | None = None,
    ) -> None:
        """Connections run in `tasks`. This sets the ALPN protocols of `context`.

        `grpc_check` authenticates gRPC calls whose client has no certificate.
        """
        self.handler = handler
        self.limits = limits or HttpLimits()
        self.anonymous = AnonymousConnections(self.limits.anonymous_max)
        """The connections that have not authenticated, which must not crowd out the others."""
        self.date_line = b""
        """The current Date header, formatted once for all responses."""
        self.port = 0
        self._tasks = tasks
        self._clock = clock
        self._tls_context = context
        if isinstance(grpc, Relay) and grpc_check is not None:
            grpc.authenticate_by_headers = grpc_check
        elif callable(grpc) and grpc_check is not None:
            from .authenticated import authenticated

            grpc = authenticated(grpc, grpc_check, self.run)
        self._grpc = grpc
        self._http2_limits = http2_limits or Limits()
        self._listener: Listener | None = None
        self._sweeper: asyncio.Task[None] | None = None
        """The task of `_sweep`. A failing task group cancels it, and then accepts no new tasks."""
        self._connections: set[Connection] = set()
        self._http1_connections: set[Http1Connection] = set()
        # These two events are opposites, because a task can only wait for an event to be set.
        self._no_connections = asyncio.Event()
        self._no_connections.set()
        self._has_connections = asyncio.Event()
        if context is not None:
            prefers_http1 = isinstance(grpc, Relay)
            context.set_alpn_protocols(ALPN[::-1] if prefers_http1 else ALPN)

    @property
    def connections_open(self) -> int:
        """The number of open client connections."""
        return len(self._connections)

    async def start(self, listen: str, sockets: Sequence[socket.socket] = ()) -> int:
        """Bind `host:port`, or take `sockets`, and serve; return the port. Raises OSError."""
        try:
            self._listener = await listen_on(
                listen,
                lambda: _ProtocolSniffer(self),
                self._tls_context,
                self.anonymous,
                self.limits.handshake_s,
                sockets=sockets,
            )
            await self._listener.start_serving()
        except OSError as error:
            raise OSError(f"cannot listen on {listen}: {error.strerror or error}") from error
        self.port = port_of(self._listener)
        self._sweeper = self._tasks.create_task(self._sweep(), name="http-sweep")
        return self.port

    async def drain(self, grace_s: float) -> None:
        """Stop accepting, give requests in flight `grace_s` seconds to finish, then abort them."""
        if self._listener is not None:
            listener = self._listener
            self._listener = None
            listener.close()
            if self._tls_context is not None:  # a plain server would wait for its connections
                await listener.wait_closed()
        for connection in list(self._connections):
            connection.drain()
        if not await self._wait_for_no_connections(grace_s):
            log.info("requests aborted", connections=len(self._connections))
            for connection in list(self._connections):
                connection.abort()
            await self._wait_for_no_connections(ABORT_TIMEOUT_S)
        if self._sweeper is not None:
            self._sweeper.cancel()
            self._sweeper = None

    async def _wait_for_no_connections(self, wait_s: float) -> bool:
        try:
            async with asyncio.timeout(wait_s):
                await self._no_connections.wait()
        except TimeoutError:
            return False
        return True

    async def _sweep(self) -> None:
        """Periodically refresh the Date header, and enforce the timeouts of HTTP/1.1.

        All connections share this one timer, which pauses while no connection is open.
        """
        loop = asyncio.get_running_loop()
        while True:
            await self._has_connections.wait()
            await asyncio.sleep(until_tick_s(self.limits.sweep_s))
            self._update_date_header()
            now = loop.time()
            for connection in list(self._http1_connections):
                connection.check_timeouts(now)

    def _update_date_header(self) -> None:
        now = timestamps.format_http(self._clock.now())
        self.date_line = f"Date: {now}\r\n".encode()

    # --- called by connections ---

    @property
    def is_closing(self) -> bool:
        """Whether new connections are rejected, because of a drain or task cancellation."""
        sweeper = self._sweeper
        return self._listener is None or sweeper is None or sweeper.cancelling() > 0

    def admit(self, connection: Connection) -> bool:
        """Register a connection; return False if closing or at the connection limit."""
        if self.is_closing or len(self._connections) >= self.limits.connections_max:
            return False
        if not self._connections:
            self._update_date_header()
            self._has_connections.set()
            self._no_connections.clear()
        self._connections.add(connection)
        return True

    def unregister(self, connection: Connection) -> None:
        """Unregister a connection."""
        self._connections.discard(connection)
        self.anonymous.discard(connection)
        if not self._connections:
            self._no_connections.set()
            self._has_connections.clear()

    def create_protocol(
        self, transport: asyncio.Transport, *, is_http2: bool
    ) -> asyncio.Protocol | None:
        """Return the protocol for a new connection, or None if it is rejected."""
        connection: Http1Connection | RelayedConnection | ServerConnection
        if not is_http2:
            connection = Http1Connection(self, peer_of(transport))
        elif isinstance(self._grpc, Relay):
            connection = RelayedConnection(self._grpc, self.anonymous, unregister=self.unregister)
        else:
            connection = self._http2_connection(self._grpc)
        return connection if self.admit(connection) else None

    def register_http1(self, connection: Http1Connection) -> None:
        """Register an HTTP/1.1 connection for timeout checks."""
        self._http1_connections.add(connection)

    def run(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None] | None:
        """Run a coroutine in a task; return None instead if the server has stopped."""
        if self._sweeper is None or self._sweeper.cancelling():
            coroutine.close()
            return None
        return self._tasks.create_task(coroutine, name="http")

    def unregister_http1(self, connection: Http1Connection) -> None:
        """Unregister an HTTP/1.1 connection."""
        self._http1_connections.discard(connection)
        self.unregister(connection)

    def _http2_connection(
        self, grpc: "Callable[[ServerStream], StreamHandler] | None"
    ) -> "ServerConnection":
        from ..http2 import ServerConnection
        from .http2 import Http2Exchange

        def accept(stream: "ServerStream") -> "StreamHandler":
            if grpc is not None:
                for name, value in stream.headers:
                    if name == b"content-type":
                        if value.startswith(GRPC):
                            return grpc(stream)
                        break
            return Http2Exchange(self, stream)

        return ServerConnection(
            accept, self._http2_limits, on_closed=self.unregister, anonymous=self.anonymous
        )


class _ProtocolSniffer(asyncio.Protocol):
    """A new connection whose protocol is not yet known."""

    def __init__(self, front: Front) -> None:
        self._front = front
        self._transport = cast("asyncio.Transport", None)
        self._timer: asyncio.TimerHandle | None = None
        self._first_bytes = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Use the protocol negotiated by ALPN, or else wait for the first bytes."""
        self._transport = cast("asyncio.Transport", transport)
        tls = transport.get_extra_info("ssl_object")
        if tls is not None:
            self._hand_over(is_http2=tls.selected_alpn_protocol() == "h2")
        elif self._front.admit(self):
            self._front.anonymous.add(self, close=self.abort)
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(self._front.limits.head_s, self.drain)
        else:
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        """Detect the protocol from the first bytes."""
        self._first_bytes += data
        if self._first_bytes.startswith(PREFACE):
            self._hand_over(is_http2=True)
        elif not PREFACE.startswith(self._first_bytes):
            self._hand_over(is_http2=False)

    def connection_lost(self, exc: Exception | None) -> None:
        """Unregister a connection that closed before its protocol was known."""
        if self._timer is not None:
            self._timer.cancel()
        self._front.unregister(self)

    def drain(self) -> None:
        """Close: nothing is in flight."""
        self._transport.close()

    def abort(self) -> None:
        """Close at once."""
        self._transport.abort()

    def _hand_over(self, *, is_http2: bool) -> None:
        """Replace this sniffer with the real protocol, and pass on the bytes read so far."""
        if self._timer is not None:
            self._timer.cancel()
        self._front.unregister(self)
        protocol = self._front.create_protocol(self._transport, is_http2=is_http2)
        if protocol is None:
            self._transport.abort()
            return
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)
        if self._first_bytes:
            protocol.data_received(self._first_bytes)


def require_client_certificate(grpc: GrpcAccept) -> GrpcAccept:
    """Wrap `grpc` so that calls without a client certificate are refused."""
    if isinstance(grpc, Relay):
        grpc.authenticate_by_headers = _reject_all  # only calls without a certificate are checked
        return grpc
    from .authenticated import refuse

    return lambda stream: refuse(stream) if stream.peer.certificate is None else grpc(stream)


async def _reject_all(*_: object) -> None:
    """Authenticate nobody: a `Check` that returns None refuses the call."""
    return None
