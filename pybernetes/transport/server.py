"""A gRPC server on our own HTTP/2: the subset of grpc.aio's that generated code needs."""

import asyncio
import ssl
from collections.abc import Callable, Coroutine, Iterable, Mapping
from typing import Any

import grpc

from pybernetes.logs import get_logger

from .anonymous import AnonymousConnections
from .context import RESPONSE_HEADERS
from .http2 import CLOSED_HANDLER, ServerConnection, ServerStream, StreamHandler
from .limits import Limits
from .listener import Listener, listen, port_of
from .messages import ACCEPTED_ENCODINGS
from .methods import Method, Methods
from .server_call import ServerCall
from .status import encode_details

log = get_logger("grpc")

Failure = Callable[[Exception, str], tuple[grpc.StatusCode, str, Iterable[tuple[str, Any]]]]
"""Maps a handler's exception and method to a status, details and trailing metadata."""

CLOSE_TIMEOUT_S = 1.0
"""Time to flush a closing connection's last bytes; a frozen peer is then disconnected."""

_GRPC_TYPE = b"application/grpc"
_UNIMPLEMENTED = (b"grpc-status", b"12")
METHOD_NOT_FOUND = (
    *RESPONSE_HEADERS,
    _UNIMPLEMENTED,
    (b"grpc-message", b"Method not found!"),
)


def unexpected(error: Exception, method: str) -> tuple[grpc.StatusCode, str, tuple[()]]:
    """Log an unexpected handler exception and return the status that grpc.aio would."""
    log.error("handler failed", method=method, exc_info=error)
    return grpc.StatusCode.UNKNOWN, f"Unexpected {type(error)}: {error}", ()


class Server:
    """A gRPC server: registers handlers, listens, serves and drains."""

    def __init__(
        self,
        *,
        failure: Failure = unexpected,
        limits: Limits | None = None,
        receive_max: int = 4 << 20,
        send_max: int = (1 << 31) - 1,
        methods: Methods | None = None,
    ) -> None:
        """Build a server; `failure` maps handler exceptions to statuses.

        `receive_max` and `send_max` limit the bytes of one message; the defaults are gRPC's.
        `methods` may be shared with another server.
        """
        self.receive_max = receive_max
        self.send_max = send_max
        self.last_broadcast = (b"", b"")
        """The last small message of `ServerCall.write_now`, and its framed bytes, for reuse."""
        self.failure = failure
        self._limits = limits or Limits()
        self.methods = methods or Methods()
        self._listeners: list[Listener] = []
        self._anonymous_connections = AnonymousConnections()
        """Limits the unauthenticated connections, so that they cannot lock out other clients."""
        self._connections: set[ServerConnection] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._no_connections = asyncio.Event()
        self._no_connections.set()
        self._stopped = asyncio.Event()

    # --- called by generated code ---

    def add_generic_rpc_handlers(self, generic_rpc_handlers: Iterable[Any]) -> None:
        """Add generic handlers, which look up methods by path."""
        self.methods.add_generic_rpc_handlers(generic_rpc_handlers)

    def add_registered_method_handlers(
        self, service_name: str, method_handlers: Mapping[str, grpc.RpcMethodHandler[Any, Any]]
    ) -> None:
        """Add the methods of a service."""
        self.methods.add_registered_method_handlers(service_name, method_handlers)

    # --- lifecycle ---

    async def listen(self, address: str, tls: ssl.SSLContext | None = None) -> int:
        """Bind `host:port`, `[::]:port` or `unix:path`; return the port. Serves after `start`.

        Raises OSError if the address cannot be bound.
        """
        listener = await listen(address, self.connection, tls, self._anonymous_connections)
        self._listeners.append(listener)
        return port_of(listener)

    async def start(self) -> None:
        """Accept connections."""
        for listener in self._listeners:
            await listener.start_serving()

    async def stop(self, grace: float | None) -> None:
        """Refuse new calls, give those in flight `grace` seconds to finish, then cancel them."""
        for listener in self._listeners:
            listener.close()
        for connection in list(self._connections):
            connection.drain()
        if grace:
            await self._wait_for_no_connections(grace)
        cancelled_calls = 0
        for connection in list(self._connections):
            for stream in connection.streams:
                if isinstance(stream.handler, ServerCall):
                    cancelled_calls += 1
                    stream.handler.stop()
            connection.flush()
            connection.close()
        if cancelled_calls:
            log.info("calls cancelled", calls=cancelled_calls)
        await self._wait_for_no_connections(CLOSE_TIMEOUT_S)
        for connection in list(self._connections):
            connection.abort()
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks)
        for listener in self._listeners:
            await listener.wait_closed()
        self._stopped.set()

    async def wait_for_termination(self, timeout: float | None = None) -> bool:
        """Wait until the server has stopped; return True if the timeout expired first."""
        try:
            async with asyncio.timeout(timeout):
                await self._stopped.wait()
        except TimeoutError:
            return True
        return False

    async def _wait_for_no_connections(self, timeout_s: float) -> None:
        try:
            async with asyncio.timeout(timeout_s):
                await self._no_connections.wait()
        except TimeoutError:
            return

    # --- connections and calls ---

    def connection(self) -> ServerConnection:
        """Return the protocol for a new connection; another listener may use this too."""
        return ServerConnection(
            self._accept_trusted,
            self._limits,
            on_opened=self._on_connection_opened,
            on_closed=self._on_connection_closed,
            anonymous=self._anonymous_connections,
        )

    def _accept_trusted(self, stream: ServerStream) -> StreamHandler:
        """Mark the client of one of this server's own listeners as authenticated, and accept."""
        # Either TLS has verified the client, or the listener trusts every client.
        stream.peer.authenticated()
        return self.accept(stream)

    def _on_connection_opened(self, connection: ServerConnection) -> None:
        self._connections.add(connection)
        self._no_connections.clear()

    def _on_connection_closed(self, connection: ServerConnection) -> None:
        self._connections.discard(connection)
        if not self._connections:
            self._no_connections.set()

    def accept(self, stream: ServerStream) -> StreamHandler:
        """Return the call for a stream, or reject a request that is not a valid gRPC call."""
        method = self.methods.find(stream.path)
        fields = stream.fields
        if method is not None and fields.get(b"content-type") == _GRPC_TYPE:
            encoding = fields.get(b"grpc-encoding")
            if stream.method == b"POST" and (encoding is None or encoding in ACCEPTED_ENCODINGS):
                return ServerCall(stream, method, self)
        return self._accept_slow_path(stream, method)

    def _accept_slow_path(self, stream: ServerStream, method: Method | None) -> StreamHandler:
        """Validate a request that missed the fast path, and reject it if necessary."""
        fields = stream.fields
        content_type = fields.get(b"content-type", b"")
        encoding = fields.get(b"grpc-encoding", b"identity")
        has_suffix = content_type.startswith((_GRPC_TYPE + b"+", _GRPC_TYPE + b";"))
        if stream.method != b"POST":
            stream.respond([(b":status", b"405"), (b"allow", b"POST")], end=True)
        elif content_type != _GRPC_TYPE and not has_suffix:
            stream.respond([(b":status", b"415")], end=True)
        elif method is None:
            stream.respond(METHOD_NOT_FOUND, end=True)
        elif encoding not in ACCEPTED_ENCODINGS:
            name = encoding.decode("latin-1")
            text = f'grpc: Decompressor is not installed for grpc-encoding "{name}"'
            error_headers = [
                _UNIMPLEMENTED,
                (b"grpc-message", encode_details(text)),
                (b"grpc-accept-encoding", b",".join(ACCEPTED_ENCODINGS)),
            ]
            stream.respond([*RESPONSE_HEADERS, *error_headers], end=True)
        else:
            return ServerCall(stream, method, self)
        return CLOSED_HANDLER  # the request was rejected above, so nothing is left to handle

    def run(self, main: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a call as a task that `stop` waits for."""
        task = asyncio.get_running_loop().create_task(main)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and task.exception() is not None:
            log.error("call failed unexpectedly", exc_info=task.exception())
