"""The HTTP/2 client connection: requests and responses on one connection."""

from collections.abc import Callable
from typing import Any, Protocol

from .engine import (
    DataReceived,
    ErrorCode,
    Event,
    GoAwayReceived,
    Headers,
    ResponseReceived,
    Role,
    SettingsReceived,
    StreamClosed,
    TrailersReceived,
)
from .limits import Limits
from .streams import MultiplexedConnection, Stream


class ResponseHandler(Protocol):
    """The callbacks of a request's stream. Nothing is called after `closed`."""

    def headers_received(self, headers: tuple[tuple[bytes, bytes], ...]) -> None:
        """Handle the status and headers."""

    def data_received(self, data: bytes) -> None:
        """Handle a body chunk; call `stream.consumed` once it is processed."""

    def trailers_received(self, headers: tuple[tuple[bytes, bytes], ...]) -> None:
        """Handle the trailers, or a headers-only response."""

    def writable(self) -> None:
        """Resume sending: the send queue has drained."""

    def closed(self, error_code: int | None) -> None:
        """Handle the stream's end.

        The code is 0 for success, an HTTP/2 error code, or None for a lost connection.
        """


class ClientStream(Stream):
    """One request and its response."""

    def __init__(
        self, connection: ClientConnection, stream_id: int, handler: ResponseHandler
    ) -> None:
        self._connection = connection
        self.engine = connection.engine
        self.stream_id = stream_id
        self.handler = handler

    def on_drained(self) -> None:
        """Notify the handler that the stream is writable."""
        self.handler.writable()


class ClientConnection(MultiplexedConnection):
    """The client side of an HTTP/2 connection."""

    role = Role.CLIENT

    def __init__(
        self,
        limits: Limits,
        *,
        on_ready: Callable[[ClientConnection], None],
        on_lost: Callable[[ClientConnection], None],
        on_goaway: Callable[[ClientConnection], None],
        on_silent: Callable[[ClientConnection], None] = lambda connection: None,
    ) -> None:
        """Set the callbacks, each of which gets this connection.

        `on_ready`: the server's first SETTINGS frame has arrived, so requests can start.
        `on_lost`: the connection has closed.
        `on_goaway`: the server accepts no more requests.
        `on_silent`: the server has left a ping unanswered for `limits.suspect_s`.
        """
        super().__init__(limits)
        self.before_tick: Callable[[], None] = lambda: None
        """Called whenever the keepalive timer fires. The callback may replace `self.limits`."""
        self._on_ready = on_ready
        self._on_lost = on_lost
        self._on_goaway = on_goaway
        self._on_silent = on_silent
        self._streams: dict[int, ClientStream] = {}
        self._blocked_streams = {}
        """The streams whose send queue is full, by ID. The base class adds and wakes them."""
        self._is_ready = False
        self._is_draining = False
        self.close_reason = "connection closed by the peer"
        """Why the connection ended; reported to the calls that fail with it."""

    @property
    def streams(self) -> tuple[ClientStream, ...]:
        """The open streams."""
        return tuple(self._streams.values())

    @property
    def is_usable(self) -> bool:
        """Whether the connection accepts new requests."""
        return self.is_open and self._is_ready and not self._is_draining

    def request(
        self, headers: Headers, handler: ResponseHandler, body: bytes | None
    ) -> ClientStream:
        """Start a request; passing a body completes it.

        Raises NGH2Error if no stream can be opened.
        """
        engine = self.engine
        stream_id = engine.send_request(headers)
        stream = ClientStream(self, stream_id, handler)
        self._streams[stream_id] = stream
        if body is not None:
            engine.send_data(stream_id, body, end_stream=True)
            stream.is_ended = True
        self.schedule_data_flush()
        # After a ping is answered, the keepalive timer still runs until that ping's timeout. A
        # client that can fail over restarts the timer, to notice silence sooner.
        is_ping_answered = self._has_sent_ping and self._has_received_in_period
        if is_ping_answered and self.limits.suspect_s is not None:  # only set for failover
            self.restart_keepalive()
        return stream

    def _tick(self) -> None:
        self.before_tick()
        super()._tick()

    def on_ping_overdue(self) -> None:
        """Report the silent server to the connection's owner, which may look for another one."""
        self._on_silent(self)

    def handle_events(self, events: list[Event]) -> None:
        """Dispatch each event to its stream."""
        streams = self._streams
        event: Any
        for event in events:
            kind = type(event)
            if kind is SettingsReceived:
                self.control(event)
                self._on_settings()
                continue
            if kind is GoAwayReceived:
                self._handle_goaway(event)
                continue
            stream_id = getattr(event, "stream_id", 0)  # 0 stands for the whole connection
            stream = streams.get(stream_id)
            if stream is None:
                self.control(event)
            elif kind is StreamClosed:
                del streams[event.stream_id]
                self._blocked_streams.pop(event.stream_id, None)
                stream.release(event.error_code)
                stream.handler.closed(event.error_code)
                if self._is_draining and not streams:
                    self.loop.call_soon(self.close)
            elif stream.is_open:
                self._dispatch(kind, stream, event)

    def _dispatch(self, kind: type[Event], stream: ClientStream, event: Any) -> None:
        if kind is DataReceived:
            if event.data:
                stream.unconsumed += len(event.data)
                stream.handler.data_received(event.data)
        elif kind is ResponseReceived:
            if event.end_stream:
                stream.handler.trailers_received(event.headers)
            else:
                stream.handler.headers_received(event.headers)
        elif kind is TrailersReceived:
            stream.handler.trailers_received(event.headers)

    def _on_settings(self) -> None:
        if not self._is_ready:
            self._is_ready = True
            self._on_ready(self)

    def _handle_goaway(self, event: GoAwayReceived) -> None:
        """Stop starting requests; the engine closes those that the server did not process."""
        if event.error_code != ErrorCode.NO_ERROR:
            text = event.debug_data.decode("utf-8", "replace")
            self.close_reason = f"GOAWAY received: error {event.error_code} {text}".rstrip()
        if not self._is_draining:
            self._is_draining = True
            self._on_goaway(self)
        if not self._streams:
            self.loop.call_soon(self.close)

    def leave(self) -> None:
        """Close once the last open request has finished."""
        self._is_draining = True
        if not self._streams:
            self.close()

    def connection_lost(self, exc: Exception | None) -> None:
        """Close every stream."""
        super().connection_lost(exc)
        self.before_tick = lambda: None  # the old callback may keep the transport alive
        if exc is not None:
            self.close_reason = str(exc) or type(exc).__name__
        self._on_lost(self)
        streams = list(self._streams.values())
        self._streams.clear()
        self._blocked_streams.clear()
        for stream in streams:
            stream.release(None)
            stream.handler.closed(None)

    def pause_writing(self) -> None:
        """Pause writing but keep reading; pausing both could deadlock with the server."""
        self._is_write_paused = True
        self._stalled_s = 0.0

    def abort(self) -> None:
        """Close at once, because the peer is unresponsive."""
        self.close_reason = "keepalive watchdog timeout"
        super().abort()
