"""A gRPC channel on our own HTTP/2, with as much of `grpc.aio.Channel` as generated stubs need.

A stub asks the `Channel` for one `MultiCallable` per gRPC method. Calling that starts a `Call`.
Parameters that are unused here exist only to match grpc.aio's signatures.

The channel's `Connector` owns the connection. Without a connection, a call becomes a *waiter*: the
connector later calls its `on_connected` or its `on_unavailable`.
"""

import asyncio
import ssl
from collections.abc import Callable, Coroutine
from typing import Any

import grpc

from .call import Call
from .connector import Connector, State
from .engine import NeverIndexedHeader
from .http2_client import ClientConnection
from .limits import CLIENT_LIMITS, Limits
from .metadata import Pairs, to_headers
from .status import encode_timeout
from .stream_calls import (
    Requests,
    StreamStreamCall,
    StreamUnaryCall,
    UnaryStreamCall,
    UnaryUnaryCall,
)
from .targets import Targets

CLOSED = "Channel is closed."
USER_AGENT = b"pybernetes-h2"


class Channel:
    """Sends calls to the first of several targets that responds; connects lazily."""

    def __init__(
        self,
        target: str,
        *,
        tls: ssl.SSLContext | Callable[[], ssl.SSLContext] | None = None,
        server_name: str | None = None,
        receive_max: int = 4 << 20,
        send_max: int = (1 << 31) - 1,
        limits: Limits = CLIENT_LIMITS,
    ) -> None:
        """Build a channel to `host:port`, `unix:path`, or several: see `Targets`.

        `server_name` replaces the host in certificate verification and in `:authority`. `tls` may
        be a function that returns the current context. `receive_max` and `send_max` limit the bytes
        of one message; `limits` holds the HTTP/2 limits and keepalive timeouts. Connects at the
        first call.
        """
        for scheme in ("ipv4:", "ipv6:", "dns:///", "dns:"):
            target = target.removeprefix(scheme)
        self.receive_max = receive_max
        self.send_max = send_max
        self.scheme = b"http" if tls is None else b"https"
        get_context = (lambda: tls) if isinstance(tls, ssl.SSLContext) else tls
        self.connector = Connector(Targets(target), get_context, server_name, limits)
        self._tasks: set[asyncio.Task[None]] = set()

    # --- called by generated code ---

    def unary_unary(
        self,
        method: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool | None = False,
    ) -> UnaryUnary:
        """Return a function that calls a method with one request and one response."""
        return UnaryUnary(self, method, request_serializer, response_deserializer)

    def unary_stream(
        self,
        method: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool | None = False,
    ) -> UnaryStream:
        """Return a function that calls a method with one request and many responses."""
        return UnaryStream(self, method, request_serializer, response_deserializer)

    def stream_unary(
        self,
        method: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool | None = False,
    ) -> StreamUnary:
        """Return a function that calls a method with many requests and one response."""
        return StreamUnary(self, method, request_serializer, response_deserializer)

    def stream_stream(
        self,
        method: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool | None = False,
    ) -> StreamStream:
        """Return a function that calls a method with many requests and many responses."""
        return StreamStream(self, method, request_serializer, response_deserializer)

    # --- lifecycle ---

    async def __aenter__(self) -> Channel:
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close the channel."""
        await self.close()

    async def close(self, grace: float | None = None) -> None:
        """Close; calls in flight have `grace` seconds to finish, then they are cancelled."""
        await self.connector.close(grace)
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks)

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        """Return the connectivity state; with `try_to_connect`, start connecting if idle."""
        if try_to_connect and self.connector.state is State.IDLE:
            self.connector.add_waiter(_ConnectTrigger())
        return self.connector.state

    async def wait_for_state_change(self, last_observed_state: grpc.ChannelConnectivity) -> None:
        """Wait until the connectivity state differs from the given one."""
        while self.connector.state is last_observed_state:
            await self.connector.state_changed()

    async def channel_ready(self) -> None:
        """Wait until there is a connection."""
        waiter = _ConnectTrigger()
        self.connector.add_waiter(waiter)
        try:
            while self.connector.connection is None:
                if self.connector.state is State.SHUTDOWN:
                    raise grpc.aio.UsageError(CLOSED)
                await self.connector.state_changed()
        finally:
            self.connector.remove_waiter(waiter)

    def fail_over(self) -> None:
        """Send new calls to another server, if one responds."""
        self.connector.fail_over()

    def run(self, main: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a task that sends a call's requests. Closing the channel cancels the task."""
        task = asyncio.get_running_loop().create_task(main)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


class _ConnectTrigger:
    """A waiter that triggers a connection without making a call."""

    wait_for_ready = True

    def on_connected(self, connection: ClientConnection) -> None:
        """Do nothing."""

    def on_unavailable(self, details: str) -> None:
        """Keep waiting."""


class MultiCallable:
    """One gRPC method on one channel, as a stub holds it.

    Each call keeps a reference to this object, and uses it to encode messages, build headers and
    wait for a connection.
    """

    def __init__(self, channel: Channel, method: str, serializer: Any, deserializer: Any) -> None:
        self.channel = channel
        self.path = method.encode()
        self.receive_max = channel.receive_max
        self.send_max = channel.send_max
        # A stub that passes `bytes` works with raw messages, which need no conversion.
        self._serializer = None if serializer is bytes else serializer
        self._deserializer = None if deserializer is bytes else deserializer
        self._loop: asyncio.AbstractEventLoop | None = None
        self._common_headers_connection: ClientConnection | None = None
        self._common_headers: list[tuple[bytes, bytes]] = []

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The loop that this method is called on."""
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
        return self._loop

    def format(self, request: Any) -> Any:
        """Serialize a request."""
        return request if self._serializer is None else self._serializer(request)

    def parse(self, raw: bytes) -> Any:
        """Deserialize a response."""
        return raw if self._deserializer is None else self._deserializer(raw)

    def headers(self, connection: ClientConnection, call: Call) -> list[tuple[bytes, bytes]]:
        """Return a request's headers: the cached per-connection ones, then the call's own."""
        if connection is not self._common_headers_connection:
            self._common_headers_connection = connection
            self._common_headers = [
                (b":method", b"POST"),
                (b":scheme", self.channel.scheme),
                (b":path", self.path),
                (b":authority", self.channel.connector.authority(connection).encode()),
                (b"te", b"trailers"),
                (b"content-type", b"application/grpc"),
                (b"user-agent", USER_AGENT),
                (b"grpc-accept-encoding", b"identity,gzip"),
            ]
        timeout_s = call.timeout_s
        if timeout_s is None and not call.metadata:
            return self._common_headers
        headers = self._common_headers + call.metadata
        if timeout_s is not None:
            # The value differs per call: indexing it would evict shared headers from HPACK's table.
            headers.append(NeverIndexedHeader(b"grpc-timeout", encode_timeout(timeout_s)))
        return headers

    def queue_for_connection(self, call: Call) -> None:
        self.channel.connector.add_waiter(call)

    def remove_from_queue(self, call: Call) -> None:
        self.channel.connector.remove_waiter(call)

    def run(self, main: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a task that sends a call's requests."""
        return self.channel.run(main)

    def start[AnyCall: Call](self, call: AnyCall) -> AnyCall:
        """Begin a call, at once if there is a connection."""
        if call.done():
            return call
        if call.timeout_s is not None and call.timeout_s <= 0:
            call.expire()
            return call
        connection = self.channel.connector.connection
        if connection is not None:
            call.send(connection)
        elif self.channel.connector.state is State.SHUTDOWN:
            raise grpc.aio.UsageError(CLOSED)
        else:
            self.channel.connector.add_waiter(call)
        return call


class UnaryUnary(MultiCallable):
    """Calls a method with one request and one response."""

    def __call__(
        self,
        request: Any,
        *,
        timeout: float | None = None,
        metadata: Pairs | None = None,
        credentials: Any = None,
        wait_for_ready: bool | None = None,
        compression: Any = None,
    ) -> UnaryUnaryCall:
        """Start a call; await the result for the response."""
        headers = to_headers(metadata) if metadata else []
        return self.start(UnaryUnaryCall(request, self, timeout, headers, bool(wait_for_ready)))


class UnaryStream(MultiCallable):
    """Calls a method with one request and many responses."""

    def __call__(
        self,
        request: Any,
        *,
        timeout: float | None = None,
        metadata: Pairs | None = None,
        credentials: Any = None,
        wait_for_ready: bool | None = None,
        compression: Any = None,
    ) -> UnaryStreamCall:
        """Start a call; iterate or `read` the result for the responses."""
        headers = to_headers(metadata) if metadata else []
        return self.start(UnaryStreamCall(request, self, timeout, headers, bool(wait_for_ready)))


class StreamUnary(MultiCallable):
    """Calls a method with many requests and one response."""

    def __call__(
        self,
        request_iterator: Requests | None = None,
        timeout: float | None = None,
        metadata: Pairs | None = None,
        credentials: Any = None,
        wait_for_ready: bool | None = None,
        compression: Any = None,
    ) -> StreamUnaryCall:
        """Start a call; `write` requests to it unless an iterator is given, then await it."""
        headers = to_headers(metadata) if metadata else []
        call = self.start(StreamUnaryCall(self, timeout, headers, bool(wait_for_ready)))
        if request_iterator is not None:
            call.feed(request_iterator)
        return call


class StreamStream(MultiCallable):
    """Calls a method with many requests and many responses."""

    def __call__(
        self,
        request_iterator: Requests | None = None,
        timeout: float | None = None,
        metadata: Pairs | None = None,
        credentials: Any = None,
        wait_for_ready: bool | None = None,
        compression: Any = None,
    ) -> StreamStreamCall:
        """Start a call; `write` requests to it unless an iterator is given, and read from it."""
        headers = to_headers(metadata) if metadata else []
        call = self.start(StreamStreamCall(self, timeout, headers, bool(wait_for_ready)))
        if request_iterator is not None:
            call.feed(request_iterator)
        return call
