"""One end of a SPDY/3.1 connection: a state machine that is fed bytes and returns events.

It does no I/O. Outgoing frames are buffered until the caller collects them with `take`.

Contrary to the specification, flow-control windows are not enforced. Kubernetes' SPDY clients never
update them, so a compliant peer would send 64 KiB per stream and then stall forever. The transport
applies backpressure by not reading.
"""

from collections.abc import Mapping
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from . import frames
from .frames import Control, Data, FrameReader, HeaderReader, HeaderWriter, SpdyError

STREAMS_MAX: Final = 1_000
"""Maximum concurrent streams; further ones are refused."""
ID_MASK: Final = frames.ID_MAX
"""Clears the reserved top bit of a 32-bit stream ID."""
_ID_BYTES: Final = 4
_SYN_STREAM_FIXED_BYTES: Final = 10
"""What precedes the headers: the stream's ID, an associated stream's ID, a priority and a slot."""


@dataclass(frozen=True, slots=True)
class StreamOpened:
    """The peer opened a stream; respond with `reply` or `reset`."""

    stream: int
    headers: Mapping[str, str]
    ends: bool
    """Whether the peer has already half-closed the stream."""


@dataclass(frozen=True, slots=True)
class Replied:
    """The peer accepted a locally opened stream."""

    stream: int
    headers: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class DataReceived:
    """Data arrived on a stream; `ends` marks the last."""

    stream: int
    data: bytes
    ends: bool


@dataclass(frozen=True, slots=True)
class StreamReset:
    """The peer reset a stream."""

    stream: int
    status: int


@dataclass(frozen=True, slots=True)
class GoAwayReceived:
    """The peer sent GOAWAY and accepts no new streams."""

    status: int


Event = StreamOpened | Replied | DataReceived | StreamReset | GoAwayReceived


@dataclass(slots=True)
class _StreamState:
    """The half-close state of a stream."""

    is_local_closed: bool = False
    is_remote_closed: bool = False


class Connection:
    """The server or client side of a SPDY connection."""

    def __init__(self, *, is_server: bool, streams_max: int = STREAMS_MAX) -> None:
        self._reader = FrameReader()
        self._header_reader = HeaderReader()
        self._header_writer = HeaderWriter()
        self._outgoing_frames: list[bytes] = []
        self._streams: dict[int, _StreamState] = {}
        self._streams_max = streams_max
        self._next_id = 2 if is_server else 1
        self._last_peer_id = 0
        self._peer_parity = 1 if is_server else 0
        """`id % 2` for the peer's streams and pings: clients use odd IDs, and servers even ones."""
        self._has_sent_goaway = False

    @property
    def streams_open(self) -> int:
        """The number of streams that are open in at least one direction."""
        return len(self._streams)

    def is_open(self, stream: int) -> bool:
        """Return whether a stream is open in at least one direction."""
        return stream in self._streams

    def take(self) -> bytes:
        """Return and clear the bytes to send to the peer."""
        outgoing = b"".join(self._outgoing_frames)
        self._outgoing_frames.clear()
        return outgoing

    def receive(self, data: bytes) -> list[Event]:
        """Process received bytes and return the events. Raises SpdyError."""
        events: list[Event] = []
        for frame in self._reader.feed(data):
            event = self._on_data(frame) if isinstance(frame, Data) else self._on_control(frame)
            if event is not None:
                events.append(event)
        return events

    # --- sending ---

    def open(self, headers: Mapping[str, str], *, ends: bool = False) -> int:
        """Open a stream and return its ID."""
        stream = self._next_id
        self._next_id += 2
        fixed_fields = stream.to_bytes(_ID_BYTES, "big").ljust(_SYN_STREAM_FIXED_BYTES, b"\0")
        payload = fixed_fields + self._header_writer.write(headers)
        self._outgoing_frames.append(
            frames.format_control(frames.SYN_STREAM, payload, frames.FIN if ends else 0)
        )
        self._streams[stream] = _StreamState(is_local_closed=ends)
        return stream

    def reply(self, stream: int, headers: Mapping[str, str] | None = None) -> None:
        """Accept a stream that the peer opened."""
        if stream in self._streams:
            payload = stream.to_bytes(_ID_BYTES, "big") + self._header_writer.write(headers or {})
            self._outgoing_frames.append(frames.format_control(frames.SYN_REPLY, payload))

    def send(self, stream: int, data: bytes, *, ends: bool = False) -> None:
        """Send data on a stream; ignored if the stream is closed."""
        state = self._streams.get(stream)
        if state is None or state.is_local_closed:
            return
        starts = range(0, len(data), frames.DATA_BYTES_MAX)
        chunks = [data[start : start + frames.DATA_BYTES_MAX] for start in starts]
        if ends and not chunks:
            chunks = [b""]
        for number, chunk in enumerate(chunks, start=1):
            is_last = ends and number == len(chunks)
            self._outgoing_frames.append(frames.format_data(stream, chunk, ends=is_last))
        if ends:
            state.is_local_closed = True
            self._remove_if_closed(stream)

    def reset(self, stream: int, status: int = frames.CANCEL) -> None:
        """Reset a stream."""
        if self._streams.pop(stream, None) is not None:
            self._send_reset(stream, status)

    def ping(self, number: int) -> None:
        """Send a PING."""
        self._outgoing_frames.append(frames.format_control(frames.PING, number.to_bytes(4, "big")))

    def go_away(self, status: int = 0) -> None:
        """Send GOAWAY and refuse new streams."""
        if not self._has_sent_goaway:
            self._has_sent_goaway = True
            payload = frames.pack_uint32_pair(self._last_peer_id, status)
            self._outgoing_frames.append(frames.format_control(frames.GOAWAY, payload))

    # --- receiving ---

    def _on_data(self, frame: Data) -> Event | None:
        state = self._streams.get(frame.stream)
        if state is None or state.is_remote_closed:
            if frame.stream == 0 or self._is_unused_peer_id(frame.stream):
                raise SpdyError(f"data on stream {frame.stream}, which was never opened")
            return None  # sent before the peer learned that the stream is closed
        if frame.ends:
            state.is_remote_closed = True
            self._remove_if_closed(frame.stream)
        elif not frame.data:
            return None
        return DataReceived(frame.stream, frame.data, frame.ends)

    def _on_control(self, frame: Control) -> Event | None:
        payload = frame.payload
        match frame.kind:
            case frames.SYN_STREAM:
                return self._on_syn_stream(frame)
            case frames.SYN_REPLY | frames.HEADERS:
                (stream,) = frames.unpack_uint32s(payload, 1)
                headers = self._header_reader.read(payload[_ID_BYTES:])
                return self._on_headers(stream & ID_MASK, frame, headers)
            case frames.RST_STREAM:
                stream, status = frames.unpack_uint32s(payload, 2)
                stream &= ID_MASK
                was_open = self._streams.pop(stream, None) is not None
                return StreamReset(stream, status) if was_open else None
            case frames.PING:
                (number,) = frames.unpack_uint32s(payload, 1)
                if number % 2 == self._peer_parity:  # else it is the reply to our own ping
                    self.ping(number)
            case frames.GOAWAY:
                _last_stream, status = frames.unpack_uint32s(payload, 2)
                return GoAwayReceived(status)
            case frames.SETTINGS:
                (count,) = frames.unpack_uint32s(payload, 1)
                if len(payload) != 4 + 8 * count:  # the count, then an ID and a value for each
                    raise SpdyError("malformed settings")
            case frames.WINDOW_UPDATE:
                frames.unpack_uint32s(payload, 2)  # only checked for its length
        return None  # unknown frame types must be ignored

    def _on_syn_stream(self, frame: Control) -> Event | None:
        stream, _associated_stream = frames.unpack_uint32s(frame.payload, 2)
        stream &= ID_MASK
        if len(frame.payload) < _SYN_STREAM_FIXED_BYTES:
            raise SpdyError("truncated control frame")
        headers = self._header_reader.read(frame.payload[_SYN_STREAM_FIXED_BYTES:])
        if not self._is_unused_peer_id(stream):
            raise SpdyError(f"stream {stream} cannot be opened")
        self._last_peer_id = stream
        if len(self._streams) >= self._streams_max or self._has_sent_goaway:
            self._send_reset(stream, frames.REFUSED_STREAM)
            return None
        ends = bool(frame.flags & frames.FIN)
        state = _StreamState(
            is_local_closed=bool(frame.flags & frames.UNIDIRECTIONAL), is_remote_closed=ends
        )
        self._streams[stream] = state
        self._remove_if_closed(stream)
        return StreamOpened(stream, headers, ends)

    def _on_headers(self, stream: int, frame: Control, headers: Mapping[str, str]) -> Event | None:
        state = self._streams.get(stream)
        if state is None:
            return None
        if frame.flags & frames.FIN:
            state.is_remote_closed = True
            self._remove_if_closed(stream)
        return Replied(stream, headers) if frame.kind == frames.SYN_REPLY else None

    def _is_unused_peer_id(self, stream: int) -> bool:
        """Return whether the peer may open a stream of this number now."""
        return stream % 2 == self._peer_parity and stream > self._last_peer_id

    def _send_reset(self, stream: int, status: int) -> None:
        payload = frames.pack_uint32_pair(stream, status)
        self._outgoing_frames.append(frames.format_control(frames.RST_STREAM, payload))

    def _remove_if_closed(self, stream: int) -> None:
        state = self._streams[stream]
        if state.is_local_closed and state.is_remote_closed:
            del self._streams[stream]
