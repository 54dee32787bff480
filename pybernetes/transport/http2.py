"""The HTTP/2 server connection: streams, flow control in both directions, and draining.

A gRPC or plain HTTP server gives `ServerConnection` a function that accepts a stream and returns
its handler. This module does not interpret the payload.

A response is *early* if it is complete before its request is; the stream is then reset without an
error, so that the client stops sending.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Protocol

from pybernetes.logs import get_logger

from .anonymous import AnonymousConnections
from .authority import AuthorityRepair
from .engine import (
    DataReceived,
    ErrorCode,
    Event,
    Headers,
    NGH2Error,
    PingAcknowledged,
    RequestReceived,
    Role,
    StreamClosed,
)
from .limits import Limits
from .peer import Peer, peer_of
from .streams import MultiplexedConnection, Stream

log = get_logger("http2")

DRAIN_PING: Final = b"draining"
"""The payload of the ping whose acknowledgement shows that the peer has the shutdown notice."""
DRAIN_TIMEOUT_S: Final = 1.0
"""How long to wait for the peer to acknowledge the shutdown notice before refusing new streams."""


class StreamHandler(Protocol):
    """The callbacks of a stream. Nothing but `closed` is called after `closed`."""

    def data_received(self, data: bytes) -> None:
        """Handle a body chunk; call `stream.consumed` once it is processed."""

    def end_received(self) -> None:
        """Handle the end of the request."""

    def writable(self) -> None:
        """Resume sending: the send queue has drained."""

    def closed(self, error_code: int | None) -> None:
        """Handle the stream's end.

        The code is 0 for success, an HTTP/2 error code, or None for a lost connection.
        """


class _ClosedHandler:
    """The no-op handler of a closed stream."""

    def data_received(self, data: bytes) -> None:
        """Discard late data."""

    def end_received(self) -> None:
        """Do nothing."""

    def writable(self) -> None:
        """Do nothing."""

    def closed(self, error_code: int | None) -> None:
        """Do nothing."""


CLOSED_HANDLER: Final = _ClosedHandler()


class ServerStream(Stream):
    """One request and its response.

    `is_complete` is about the request. The inherited `is_ended` says that the response's end has
    been queued. The inherited `lost` abandons a stream that the client has already reset.
    """

    handler: StreamHandler = CLOSED_HANDLER
    is_complete = False
    """Whether the whole request has been received."""
    reset_delay_s = 0.0
    """Delay before resetting a stream whose response ended before its request did."""
    checked_peer: Peer | None = None
    """The peer with the user of this request's token, once that is authenticated."""

    def __init__(
        self, connection: ServerConnection, stream_id: int, headers: tuple[Any, ...]
    ) -> None:
        # This does the work of `Stream.__init__` too, which saves a call per request.
        self._connection: ServerConnection = connection
        self.engine = connection.engine
        self.stream_id = stream_id
        self.headers: tuple[tuple[bytes, bytes], ...] = headers
        self.fields: dict[bytes, bytes] = dict(headers)
        self.path = self.fields.get(b":path", b"")
        self.method = self.fields.get(b":method", b"")

    @property
    def peer(self) -> Peer:
        """The client of this request."""
        return self.checked_peer or self._connection.peer

    @property
    def connection(self) -> ServerConnection:
        """The connection of this stream."""
        return self._connection

    def respond(self, headers: Headers, *, end: bool = False) -> None:
        """Send the status and headers.

        This and `respond_complete` do nothing on a closed stream.
        """
        if self.is_open and not self.is_ended:
            try:
                self.engine.send_response(self.stream_id, headers, end_stream=end)
            except NGH2Error as error:
                self.lost(error)
                return
            self.sent(end=end)

    def respond_complete(self, headers: Headers, body: bytes, trailers: Headers) -> None:
        """Send a whole small response: `respond`, `send` and `trailers` in one."""
        if self.is_open and not self.is_ended:
            try:
                self.engine.send_response(self.stream_id, headers)
                self.engine.send_data(self.stream_id, body)
                self.engine.send_trailers(self.stream_id, trailers)
            except NGH2Error as error:
                self.lost(error)
                return
            self.sent(end=True)

    def sent(self, *, end: bool) -> None:
        """Schedule a flush; after an early response, reset the stream once it is written."""
        connection = self._connection
        connection.schedule_data_flush()
        if end:
            self.is_ended = True
            if not self.is_complete:
                connection.reset_after_flush(self)

    def on_drained(self) -> None:
        """Notify the handler that the stream is writable."""
        self.handler.writable()

    def close(self, code: int | None) -> None:
        """Notify the handler, and release the stream's share of the connection window."""
        self.release(code)
        handler = self.handler
        self.handler = CLOSED_HANDLER  # break the reference cycle
        handler.closed(code)


Accept = Callable[[ServerStream], StreamHandler]
"""Takes a new stream, and returns the handler of its events."""


class ServerConnection(MultiplexedConnection):
    """The server side of an HTTP/2 connection.

    The base class reads and writes the socket. It passes incoming bytes to `_feed_engine`, and
    calls `handle_events`, `on_flushed` and `on_tick`.
    """

    role = Role.SERVER

    def __init__(
        self,
        accept: Accept,
        limits: Limits | None = None,
        *,
        on_opened: Callable[[ServerConnection], None] | None = None,
        on_closed: Callable[[ServerConnection], None] | None = None,
        anonymous: AnonymousConnections | None = None,
    ) -> None:
        super().__init__(limits or Limits())
        self._authority_repair = AuthorityRepair()
        self._feed_engine = self._receive_repaired
        self._anonymous = anonymous or AnonymousConnections()
        """The listener's unauthenticated connections. At its limit, it aborts the oldest one."""
        self._anonymous_key = object()
        """This connection's key in `_anonymous`; avoids a reference cycle through `peer`."""
        self._on_opened = on_opened
        self._accept = accept
        self._on_closed = on_closed
        self._streams: dict[int, ServerStream] = {}
        self._blocked_streams = {}
        """The base class adds these streams, and wakes them."""
        self._early_responses: dict[int, ServerStream] = {}
        """The streams to reset once their early response has been written."""
        self._peer: Peer | None = None
        self._is_draining = False
        self._has_sent_final_goaway = False
        self._idle_s = 0.0
        self.unfinished_bytes = 0
        """Buffered bytes of incomplete messages; the gRPC server counts and limits them."""

    @property
    def peer(self) -> Peer:
        """The client of this connection."""
        if self._peer is None:
            on_authenticated = partial(self._anonymous.discard, self._anonymous_key)
            self._peer = peer_of(self._transport, on_authenticated)
        return self._peer

    @property
    def streams(self) -> tuple[ServerStream, ...]:
        """The open streams."""
        return tuple(self._streams.values())

    def _receive_repaired(self, data: bytes) -> None:
        """Pass bytes to the engine, repairing any `:authority` header that holds a URL."""
        self.engine.receive_data(self._authority_repair.feed(data))
        if self._authority_repair.can_be_bypassed:
            self._feed_engine = self.engine.receive_data

    def handle_events(self, events: list[Event]) -> None:
        """Dispatch each event to its stream."""
        streams = self._streams
        event: Any
        for event in events:
            kind = type(event)
            if kind is DataReceived:
                stream = streams.get(event.stream_id)
                if stream is not None:
                    self._on_data(stream, event)
            elif kind is RequestReceived:
                self._on_request(event)
            elif kind is StreamClosed:
                stream = streams.pop(event.stream_id, None)
                if stream is not None:
                    self._on_stream_closed(stream, event.error_code)
            elif kind is PingAcknowledged and event.opaque_data == DRAIN_PING:
                self._send_final_goaway()
            else:
                self.control(event)  # the base class handles all other events

    def _on_request(self, event: RequestReceived) -> None:
        stream_id = event.stream_id
        stream = ServerStream(self, stream_id, event.headers)
        self._streams[stream_id] = stream
        try:
            if event.end_stream:
                stream.is_complete = True
            stream.handler = self._accept(stream)
            if event.end_stream:
                stream.handler.end_received()
        except NGH2Error:
            raise
        except Exception:
            self._on_handler_error(stream)

    def _on_data(self, stream: ServerStream, event: Any) -> None:
        try:
            data = event.data
            if data:
                stream.unconsumed += len(data)
                if stream.is_open:
                    stream.handler.data_received(data)
            if event.end_stream:
                stream.is_complete = True
                if stream.is_open:
                    stream.handler.end_received()
        except NGH2Error:
            raise
        except Exception:
            self._on_handler_error(stream)

    def _on_handler_error(self, stream: ServerStream) -> None:
        """Reset the stream of a failed handler, so that other streams are unaffected."""
        log.exception("stream handler failed", path=stream.path, peer=self.peer.address)
        stream.reset(ErrorCode.INTERNAL_ERROR)

    def _on_stream_closed(self, stream: ServerStream, code: int) -> None:
        if self._blocked_streams:
            self._blocked_streams.pop(stream.stream_id, None)
        if self._early_responses:
            self._early_responses.pop(stream.stream_id, None)
        stream.close(code)
        if self._has_sent_final_goaway and not self._streams:
            self.loop.call_soon(self._flush_and_close_if_idle)

    # --- called by streams ---

    def reset_after_flush(self, stream: ServerStream) -> None:
        """Record a stream whose response is complete before its request."""
        self._early_responses[stream.stream_id] = stream

    def on_flushed(self) -> None:
        """Wake writers, and reset streams whose early response has been written."""
        super().on_flushed()
        if self._early_responses and not self._is_write_paused:
            for stream in list(self._early_responses.values()):
                if stream.queued_bytes == 0:
                    del self._early_responses[stream.stream_id]
                    if stream.reset_delay_s:
                        self.loop.call_later(stream.reset_delay_s, stream.reset, ErrorCode.NO_ERROR)
                    else:
                        stream.reset(ErrorCode.NO_ERROR)

    # --- shutdown ---

    def drain(self) -> None:
        """Refuse new streams, finish the open ones, then close.

        A first GOAWAY is only a notice. The final one follows after a round trip, so requests that
        were already on their way are still served.
        """
        if self._is_draining or not self.is_open:
            return
        self._is_draining = True
        self.queue_frame(self.engine.send_shutdown_notice)
        self.queue_frame(partial(self.engine.ping, DRAIN_PING))
        self.loop.call_later(DRAIN_TIMEOUT_S, self._send_final_goaway)

    def _send_final_goaway(self) -> None:
        if self._has_sent_final_goaway or not self.is_open:
            return
        self._has_sent_final_goaway = True
        self.queue_frame(partial(self.engine.send_goaway, ErrorCode.NO_ERROR))
        if not self._streams:
            self.loop.call_soon(self._flush_and_close_if_idle)

    def _flush_and_close_if_idle(self) -> None:
        self.flush()
        if not self._streams:
            self.close()

    def on_tick(self) -> None:
        """Drain the connection if it has been idle for too long."""
        limits = self.limits
        timeout_s = limits.idle_timeout_s
        if self._anonymous_key in self._anonymous:
            anonymous_s = limits.anonymous_idle_s
            timeout_s = min(timeout_s, anonymous_s) if timeout_s else anonymous_s
        if self._streams:
            self._idle_s = 0.0
        elif timeout_s is not None:
            tick_interval_s = limits.keepalive_s or limits.handshake_timeout_s
            self._idle_s += tick_interval_s
            if self._idle_s >= timeout_s:
                self.drain()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the connection; not called if the TLS handshake fails."""
        if self._on_opened is not None:
            self._on_opened(self)
        super().connection_made(transport)
        if self.peer.certificate is None:
            self._anonymous.add(self._anonymous_key, self.abort)

    def connection_lost(self, exc: Exception | None) -> None:
        """Close every stream."""
        super().connection_lost(exc)
        self._feed_engine = self.engine.receive_data  # break the reference cycle
        self._anonymous.discard(self._anonymous_key)
        streams = list(self._streams.values())
        self._streams.clear()
        self._blocked_streams.clear()
        self._early_responses.clear()
        for stream in streams:
            stream.close(None)
        if self._on_closed is not None:
            self._on_closed(self)
