"""The gateway's HTTP/2 connection to a backend, shared by many requests.

Each exchange gets an `Http2Upstream`, through which it sends the request, and which calls it back
as the response arrives.
"""

import asyncio
from time import monotonic
from typing import Any, Final

from pybernetes.formats.http1 import HEAD_BYTES_MAX, HEADERS_MAX, Fields, HttpError
from pybernetes.transport.engine import (
    DataReceived,
    ErrorCode,
    Event,
    InformationalResponseReceived,
    NGH2Error,
    ResponseReceived,
    Setting,
)
from pybernetes.transport.http2_client import ClientConnection, ClientStream
from pybernetes.transport.limits import Limits

from ..core.gateway import http2
from ..core.gateway.messages import Request, trailers_of
from .peers import Connection, ResponseSink

STREAMS_MAX: Final = 100
WINDOW_BYTES: Final = 256 << 10

LIMITS: Final = Limits(
    streams_max=STREAMS_MAX,
    stream_window_bytes=WINDOW_BYTES,
    connection_window_bytes=STREAMS_MAX * WINDOW_BYTES,  # a slow stream never blocks the others
    header_bytes_max=HEAD_BYTES_MAX,
    headers_max=HEADERS_MAX,
    keepalive_s=None,  # gRPC servers close connections that ping often
)


class Http2Backend(ClientConnection):
    """An HTTP/2 connection to a backend.

    Its creator waits for `settled`, and then adds it to `pool`. The connection removes itself when
    it takes no new streams, as after a GOAWAY. While it is open, it is also in `connections`, on
    which the gateway calls `check` and `drain`.

    The base class provides `engine`, the HTTP/2 state machine, and `_streams`, the open streams.
    """

    def __init__(
        self,
        pool: list[Http2Backend],
        connections: set[Connection],
        idle_s: float,
        scheme: bytes,
    ) -> None:
        super().__init__(
            LIMITS,
            on_ready=self._on_state_change,
            on_lost=self._on_state_change,
            on_goaway=self._on_state_change,
        )
        self.scheme = scheme
        self.settled = asyncio.Event()
        """Set when the connection has become usable, or has failed."""
        self._pool = pool
        self._connections = connections
        self._idle_s = idle_s
        self.last_used_s = monotonic()

    @property
    def has_room(self) -> bool:
        """Whether another stream can be opened now."""
        try:
            allowed = self.engine.remote_settings.get(Setting.MAX_CONCURRENT_STREAMS, STREAMS_MAX)
        except NGH2Error:  # the backend broke the protocol, and the connection is about to close
            return False
        is_below_limit = len(self._streams) < min(allowed, STREAMS_MAX)
        return is_below_limit and self.is_usable and self.engine.can_send_request

    def open_stream(self, headers: Fields, handler: Http2Upstream, *, is_end: bool) -> ClientStream:
        """Send a request's headers. Raises NGH2Error."""
        stream_id = self.engine.send_request(headers, end_stream=is_end)
        stream = self._streams[stream_id] = ClientStream(self, stream_id, handler)
        stream.sent(end=is_end)
        return stream

    def _on_state_change(self, _: ClientConnection) -> None:
        """Leave the pool once no new stream may start, and the set of connections once closed."""
        self.settled.set()
        if not self.is_usable and self in self._pool:
            self._pool.remove(self)
        if not self.is_open:
            self._connections.discard(self)

    def _dispatch(self, kind: type[Event], stream: ClientStream, event: Any) -> None:
        """Deliver a stream's event. A body that ends without trailers gets empty ones."""
        handler: Any = stream.handler
        if kind is ResponseReceived or kind is InformationalResponseReceived:
            is_end = kind is ResponseReceived and event.end_stream
            handler.headers_received(event.headers, is_end)
            return
        super()._dispatch(kind, stream, event)
        if kind is DataReceived and event.end_stream:
            handler.trailers_received(())

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._connections.add(self)
        super().connection_made(transport)

    def check(self, now_s: float) -> None:
        """Close the connection if it has been idle for too long."""
        if self._streams:
            self.last_used_s = now_s
        elif now_s - self.last_used_s > self._idle_s:
            self.abort()

    def drain(self) -> None:
        """Close when the last response is complete."""
        self.leave()


class Http2Upstream:
    """One request's stream on an HTTP/2 backend connection."""

    def __init__(self, connection: Http2Backend, *, is_reused: bool) -> None:
        self._connection = connection
        self._is_reused = is_reused
        self._exchange: ResponseSink | None = None
        self._stream: ClientStream | None = None
        self._is_reading_paused = False

    # --- called by the exchange ---

    def start(self, exchange: ResponseSink, request: Request, body: bytes, is_end: bool) -> None:
        """Send the head of the request and the beginning of its body."""
        connection = self._connection
        connection.last_used_s = monotonic()
        headers = http2.format_request(request, connection.scheme)
        try:
            self._stream = connection.open_stream(headers, self, is_end=is_end and not body)
        except NGH2Error:
            exchange.disconnected(is_reused=self._is_reused, is_unprocessed=True)
            return
        self._exchange = exchange
        if body:
            self.send(body, is_end=is_end)

    def send(self, data: bytes, *, is_end: bool = False) -> None:
        """Send a chunk of the body."""
        if self._stream is not None and self._exchange is not None:
            self._stream.send(data, end=is_end)
            if not self._stream.is_writable:
                self._exchange.pause_request()

    def finish(self, trailers: Fields) -> None:
        """End the request."""
        if not trailers:
            self.send(b"", is_end=True)
        elif self._stream is not None:
            self._stream.trailers(http2.format_fields(trailers))

    def pause_reading(self) -> None:
        """Stop replenishing the stream's flow-control window."""
        self._is_reading_paused = True

    def resume_reading(self) -> None:
        """Replenish the stream's flow-control window."""
        self._is_reading_paused = False
        if self._stream is not None:
            self._stream.consumed(self._stream.unconsumed)

    def cancel(self) -> None:
        """Cancel the request with RST_STREAM."""
        self._exchange = None
        if self._stream is not None:
            self._stream.reset(ErrorCode.CANCEL)

    # --- called by the stream ---

    def headers_received(self, headers: http2.Block, is_end: bool = False) -> None:
        """Forward the head of a response."""
        exchange = self._exchange
        if exchange is None:
            return
        try:
            response = http2.parse_response(headers)
        except HttpError as error:
            exchange.fail(HttpError(502, f"invalid response from the backend: {error.reason}"))
            return
        if is_end:
            self._detach_exchange()
        exchange.response_head(response, b"", is_end)

    def data_received(self, data: bytes) -> None:
        """Forward a chunk of the body."""
        if self._exchange is not None:
            self._exchange.response_data(data)
        if not self._is_reading_paused:
            self.resume_reading()  # lets the backend send more

    def trailers_received(self, headers: http2.Block) -> None:
        """Forward the end of the response."""
        if (exchange := self._exchange) is not None:
            self._detach_exchange()
            exchange.response_end(trailers_of(headers))

    def _detach_exchange(self) -> None:
        """Detach from the exchange, and cancel the rest of a request that is still being sent."""
        self._exchange = None
        stream = self._stream
        if stream is not None and (not stream.is_ended or not stream.is_writable):
            stream.reset(ErrorCode.CANCEL)

    def writable(self) -> None:
        """Resume reading the request from the client."""
        if self._exchange is not None:
            self._exchange.resume_request()

    def closed(self, error_code: int | None) -> None:
        """Notify the exchange if the response is incomplete."""
        exchange = self._exchange
        self._exchange = None
        self._stream = None
        if exchange is not None:
            is_refused = error_code == ErrorCode.REFUSED_STREAM  # also after a GOAWAY
            exchange.disconnected(is_reused=self._is_reused, is_unprocessed=is_refused)
