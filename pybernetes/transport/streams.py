"""HTTP/2 stream behaviour shared by client and server: send queue, flow control, reset."""

from typing import Final

from pybernetes.logs import get_logger

from .engine import ConnectionStateError, ErrorCode, Headers, Http2Connection, NGH2Error

log = get_logger("http2")

HIGH_WATER_BYTES: Final = 256 << 10
"""A stream with more than this queued is not writable."""

LOW_WATER_BYTES: Final = 64 << 10
"""A blocked stream becomes writable again once its queue is at or below this size."""


class Stream:
    """Base class of client and server streams.

    Initial values are class attributes, because setting them per stream takes time.
    """

    is_open = True
    """False once the stream has been reset or released."""
    is_ended = False
    """Whether this side has queued END_STREAM. The stream may still be open for receiving."""
    is_writable = True
    unconsumed = 0
    """Body bytes passed to the handler but not yet reported as consumed."""
    _queued_estimate = 0
    """An upper bound of the queued bytes, so that the engine is asked only when it matters."""

    def __init__(self, connection: MultiplexedConnection, stream_id: int) -> None:
        self._connection = connection
        self.engine = connection.engine
        self.stream_id = stream_id

    @property
    def queued_bytes(self) -> int:
        """Body bytes that have not been written yet."""
        return self.engine.queued_body_size(self.stream_id) if self.is_open else 0

    def send(self, data: bytes | bytearray | memoryview, *, end: bool = False) -> None:
        """Queue a body chunk in full; check `is_writable` before sending the next.

        Does nothing on a stream that is closed or locally ended.
        """
        if self.is_open and not self.is_ended:
            try:
                self.engine.send_data(self.stream_id, data, end_stream=end)
            except NGH2Error as error:
                self.lost(error)
                return
            self._queued_estimate += len(data)
            if self._queued_estimate > HIGH_WATER_BYTES:
                self._queued_estimate = self.engine.queued_body_size(self.stream_id)
                if self._queued_estimate > HIGH_WATER_BYTES:
                    self.is_writable = False
                    self._connection.add_blocked_stream(self)
            if end:
                self.sent(end=True)
            else:
                self._connection.schedule_data_flush()

    def trailers(self, headers: Headers) -> None:
        """End the message with trailers, after all that is queued."""
        if self.is_open and not self.is_ended:
            try:
                self.engine.send_trailers(self.stream_id, headers)
            except NGH2Error as error:
                self.lost(error)
                return
            self.sent(end=True)

    def sent(self, *, end: bool) -> None:
        """Schedule a flush after frames have been queued.

        `end` says that they include END_STREAM.
        """
        self._connection.schedule_data_flush()
        if end:
            self.is_ended = True

    def reset(self, code: int = ErrorCode.CANCEL) -> None:
        """Reset the stream and drop its queued data."""
        if self.is_open:
            self.is_open = False
            try:
                self.engine.reset_stream(self.stream_id, code)
            except ConnectionStateError as error:
                log.debug("connection closed before the stream ended", error=str(error))
            self._connection.schedule_flush()

    def consumed(self, size: int) -> None:
        """Replenish the flow-control window by `size` consumed bytes."""
        size = min(size, self.unconsumed)
        if size and self.is_open:
            self.unconsumed -= size
            try:
                self.engine.acknowledge_received_data(size, self.stream_id)
            except ConnectionStateError as error:
                log.debug("connection closed before the stream ended", error=str(error))
            self._connection.schedule_flush()

    def lost(self, error: NGH2Error) -> None:
        """Abandon a stream that the engine rejects because the peer has reset it."""
        log.debug("stream is gone", error=str(error))
        self.reset(ErrorCode.INTERNAL_ERROR)

    def on_drained(self) -> None:
        """Hook called when the send queue has drained."""
        raise NotImplementedError

    def unblock_if_drained(self) -> bool:
        """Return whether the send queue is below the low-water mark; if so, become writable."""
        queued = self.engine.queued_body_size(self.stream_id)
        if queued > LOW_WATER_BYTES:
            return False
        self._queued_estimate = queued
        self.is_writable = True
        return True

    def release(self, code: int | None) -> None:
        """Mark the stream as closed, and return its unconsumed bytes to the connection's window.

        `code` is the stream's HTTP/2 error code, or None if the connection was lost.
        """
        self.is_open = False
        if self.unconsumed and code is not None:
            try:
                self.engine.acknowledge_received_data(self.unconsumed, self.stream_id)
            except ConnectionStateError as error:
                log.debug("connection closed before the stream ended", error=str(error))


class MultiplexedConnection(Http2Connection):
    """A connection that tracks which of its streams are waiting for their send queue to drain."""

    _blocked_streams: dict[int, Stream]
    """The blocked streams by ID. Subclasses create it."""

    def add_blocked_stream(self, stream: Stream) -> None:
        """Track a blocked stream; abort the connection if the total queue exceeds its limit."""
        self._blocked_streams[stream.stream_id] = stream
        if self.engine.queued_body_size() > self.limits.queued_bytes_max:
            log.warning("peer is not reading")
            self.loop.call_soon(self.abort)

    def on_flushed(self) -> None:
        """Wake the streams whose send queue has drained.

        The base class calls this after a flush.
        """
        if self._blocked_streams:
            unblocked = [
                stream for stream in self._blocked_streams.values() if stream.unblock_if_drained()
            ]
            for stream in unblocked:
                del self._blocked_streams[stream.stream_id]
                stream.on_drained()
