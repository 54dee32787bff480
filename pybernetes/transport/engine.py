"""One HTTP/2 connection on an asyncio transport: the only module that imports ngh2.

The engine turns bytes into events and calls into bytes. It only queues frames; they reach the
socket when the connection is flushed. This module adds what both client and server need: write
batching, backpressure, error handling, keepalive and rate limits.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final, cast

from ngh2 import (
    Configuration,
    Connection,
    ConnectionClosed,
    ConnectionStateError,
    DataReceived,
    DenialOfServiceError,
    ErrorCode,
    Event,
    GoAwayReceived,
    InformationalResponseReceived,
    NeverIndexedHeader,
    NGH2Error,
    PingAcknowledged,
    PingReceived,
    ProtocolError,
    RequestReceived,
    ResponseReceived,
    Role,
    Setting,
    SettingsReceived,
    StreamClosed,
    StreamReset,
    TrailersReceived,
)

from pybernetes.logs import get_logger

from .closed import CLOSED
from .limits import Limits

log = get_logger("http2")

__all__ = [
    "ConnectionStateError",
    "DataReceived",
    "ErrorCode",
    "Event",
    "GoAwayReceived",
    "Http2Connection",
    "InformationalResponseReceived",
    "NGH2Error",
    "NeverIndexedHeader",
    "PingAcknowledged",
    "RequestReceived",
    "ResponseReceived",
    "Role",
    "Setting",
    "SettingsReceived",
    "StreamClosed",
    "StreamReset",
    "TrailersReceived",
]

Headers = Iterable[tuple[bytes, bytes]]

WRITE_CHUNK_BYTES: Final = 256 << 10
"""Maximum size of one transport write: a huge write costs TLS three times as much."""

WRITE_BUFFER_BYTES: Final = 1 << 20
"""The limit of the transport's buffer. More data stays in the engine, where it can be dropped."""

HEADER_BLOCK_BYTES_MAX: Final = 1 << 20
"""Maximum size of outgoing headers: a failed call's trailers may hold a whole Status."""

_GOAWAY_START: Final = bytes.fromhex("000008 07 00 00000000 00000000")
"""A GOAWAY frame up to its error code: length, type, flags, stream ID and last stream ID."""
KEEPALIVE_PING: Final = b"keepaliv"
"""The payload of our pings, which must have eight bytes."""


class Http2Connection(asyncio.Protocol):
    """Base class of server and client connections; subclasses handle the events."""

    role: Role

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self.loop = asyncio.get_running_loop()
        self.engine = Connection(
            self.role,
            Configuration(
                auto_window_update=False,
                max_send_header_block_length=HEADER_BLOCK_BYTES_MAX,
                max_settings=64,
                stream_reset_rate_limit=(limits.resets_burst, limits.resets_per_s),
                max_inbound_header_list_size=limits.header_bytes_max,
                max_inbound_header_count=limits.headers_max,
            ),
        )
        self._feed_engine: Callable[[bytes], object] = self.engine.receive_data
        """Feeds bytes to the engine. A subclass may replace it, to repair the bytes first."""
        self.is_open = False
        self._transport = CLOSED
        self._is_receiving = False
        """Whether `data_received` is running, which flushes at its end anyway."""
        self._is_flush_scheduled = False
        self._is_write_paused = False
        self._has_received_in_period = False
        self._has_peer_settings = False
        """Whether the peer's SETTINGS have arrived, which completes the handshake."""
        self._has_sent_ping = False
        self._control_frame_level = 0.0
        """A leaky bucket: each PING or SETTINGS frame of the peer adds 1, and time drains it."""
        self._last_control_frame_s = 0.0
        self._stalled_s = 0.0
        """How long writing has been paused, counted in whole keepalive periods."""
        self._has_reported_overdue = False
        self._tick_timer: asyncio.TimerHandle | None = None

    # --- hooks for subclasses ---

    def handle_events(self, events: list[Event]) -> None:
        """Handle the engine's events."""
        raise NotImplementedError

    def on_flushed(self) -> None:
        """Hook called after bytes were written: streams may be writable again."""

    def on_tick(self) -> None:
        """Hook called once per keepalive period."""

    def on_ping_overdue(self) -> None:
        """Hook called when a ping is unacknowledged after `Limits.suspect_s`."""

    def settings(self) -> Mapping[Setting, int]:
        """Return the SETTINGS to advertise."""
        return {
            Setting.MAX_CONCURRENT_STREAMS: self.limits.streams_max,
            Setting.INITIAL_WINDOW_SIZE: self.limits.stream_window_bytes,
            Setting.MAX_HEADER_LIST_SIZE: self.limits.header_bytes_max,
        }

    # --- asyncio's protocol ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send our settings and expect the peer's."""
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(WRITE_BUFFER_BYTES)
        self.is_open = True
        self.engine.initiate_connection(self.settings())
        self.engine.set_local_window_size(self.limits.connection_window_bytes)
        self._tick_timer = self.loop.call_later(self.limits.handshake_timeout_s, self._tick)
        self.flush()

    def data_received(self, data: bytes) -> None:
        """Process received bytes, and send all resulting output in one write."""
        if not self.is_open:
            return
        self._has_received_in_period = True
        self._is_receiving = True
        try:
            self._feed_engine(data)
            self.handle_events(self.engine.events())
        except NGH2Error as error:
            self._close_after_engine_error(error)
        finally:
            self._is_receiving = False
        self.flush()

    def eof_received(self) -> None:
        """Let the transport close: HTTP/2 has no half-closed connections."""

    def pause_writing(self) -> None:
        """Apply backpressure: stop reading requests while the peer is not reading responses."""
        self._is_write_paused = True
        self._stalled_s = 0.0
        if self.is_open and not self._transport.is_closing():
            self._transport.pause_reading()

    def resume_writing(self) -> None:
        """Flush queued output and resume reading."""
        self._is_write_paused = False
        if self.is_open and not self._transport.is_closing():
            self.flush()
            if not self._is_write_paused:
                self._transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        """Mark the connection as closed and stop the keepalive timer."""
        self.is_open = False
        self._transport = CLOSED
        if self._tick_timer is not None:
            self._tick_timer.cancel()
            self._tick_timer = None

    # --- writing ---

    def schedule_flush(self) -> None:
        """Schedule one flush for everything queued in this loop iteration."""
        if not self._is_receiving and not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            self.loop.call_soon(self.flush)

    def schedule_data_flush(self) -> None:
        """Schedule a flush of message data, and reset the peer's ping budget.

        Go's gRPC pings whenever it receives data, to estimate the bandwidth-delay product.
        """
        self._control_frame_level = 0.0
        if not self._is_receiving and not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            self.loop.call_soon(self.flush)

    def flush(self) -> None:
        """Write as much as flow control allows."""
        self._is_flush_scheduled = False
        if not self.is_open:
            return
        engine = self.engine
        wrote = False
        try:
            while not self._is_write_paused:
                data = engine.data_to_send(WRITE_CHUNK_BYTES)
                if not data:
                    break
                self._transport.write(data)
                wrote = True
                events = engine.events()
                if events:
                    self.handle_events(events)
                if len(data) < WRITE_CHUNK_BYTES:
                    break
        except NGH2Error as error:
            self._close_after_engine_error(error)
            return
        if wrote:
            self.on_flushed()

    def close(self) -> None:
        """Close after flushing the transport's buffer; open calls are lost.

        Closes only once: after a second `close`, asyncio's TLS transport ignores `abort`.
        """
        if self.is_open and not self._transport.is_closing():
            self._transport.close()

    def abort(self) -> None:
        """Close at once."""
        self._transport.abort()

    def close_with_goaway(self, code: ErrorCode) -> None:
        """Send GOAWAY with an error code, and close."""
        if self.is_open:
            log.warning("closing connection", code=code.name)
            self.queue_frame(partial(self.engine.terminate_connection, code))
            self.flush()
            self.close()

    def queue_frame(self, queue_in_engine: Callable[[], None]) -> None:
        """Call an engine method that queues a connection-level frame, and flush soon.

        If the engine can no longer send, the connection is closed.
        """
        try:
            queue_in_engine()
        except ConnectionStateError as error:
            log.debug("connection is closing", error=str(error))
            self.close()
        self.schedule_flush()

    def _close_after_engine_error(self, error: NGH2Error) -> None:
        """Close after a fatal engine error. The engine cannot send, so GOAWAY is built by hand."""
        if not self.is_open:
            return
        log.info("connection failed", error=str(error))
        code = ErrorCode.INTERNAL_ERROR
        if isinstance(error, DenialOfServiceError):
            code = ErrorCode.ENHANCE_YOUR_CALM
        elif isinstance(error, ProtocolError):
            code = ErrorCode.PROTOCOL_ERROR
        self.is_open = False
        if self._is_write_paused:
            self._transport.abort()
        else:
            self._transport.write(_GOAWAY_START + code.to_bytes(4, "big"))
            self._transport.close()

    # --- connection-level events ---

    def control(self, event: Event) -> None:
        """Handle a connection-level event; the same for client and server."""
        kind = type(event)
        if kind is ConnectionClosed:
            self.close()
        elif kind is PingReceived:
            self._count_control_frame()
        elif kind is SettingsReceived:
            self._has_peer_settings = True
            self._count_control_frame()

    def _count_control_frame(self) -> None:
        """Count a PING or SETTINGS frame, and close the connection if the peer sends too many."""
        now = self.loop.time()
        level_after_leak = (
            self._control_frame_level
            - (now - self._last_control_frame_s) * self.limits.control_per_s
        )
        self._control_frame_level = max(0.0, level_after_leak) + 1.0
        self._last_control_frame_s = now
        if self._control_frame_level > self.limits.control_burst:
            self.close_with_goaway(ErrorCode.ENHANCE_YOUR_CALM)

    @property
    def is_silent(self) -> bool:
        """Whether nothing has arrived since our last ping."""
        return self._has_sent_ping and not self._has_received_in_period

    def restart_keepalive(self) -> None:
        """Start the next keepalive period now; the peer has responded in the current one."""
        if self._tick_timer is not None:
            self._tick_timer.cancel()
            self._tick()

    def _tick(self) -> None:
        """Check the peer's liveness, once per keepalive period.

        After a period without input, a ping is sent. If the silence lasts, the ping is reported as
        overdue (only with `Limits.suspect_s`), and then the connection is aborted. While writing is
        paused no ping gets through, so the stall timeout applies instead.
        """
        self._tick_timer = None
        limits = self.limits
        if not self._has_peer_settings or not self.is_open:  # a handshake timeout, or an error
            self.abort()
            return
        wait_s = limits.keepalive_s or limits.handshake_timeout_s
        if self._has_received_in_period:
            self._has_received_in_period = False
            self._has_sent_ping = False
            self._has_reported_overdue = False
        elif self._is_write_paused:
            self._stalled_s += wait_s
            if self._stalled_s >= limits.stall_timeout_s:
                self.abort()
                return
        elif (
            self._has_sent_ping and limits.suspect_s is not None and not self._has_reported_overdue
        ):
            self._has_reported_overdue = True
            self.on_ping_overdue()
            wait_s = limits.keepalive_timeout_s
        elif self._has_sent_ping:
            self.abort()
            return
        elif limits.keepalive_s is not None:
            self._has_sent_ping = True
            self.queue_frame(partial(self.engine.ping, KEEPALIVE_PING))
            self.flush()
            wait_s = limits.suspect_s or limits.keepalive_timeout_s
        self.on_tick()
        if self.is_open:
            self._tick_timer = self.loop.call_later(wait_s, self._tick)
