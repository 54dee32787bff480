"""Encodes and decodes SPDY/3.1 frames, with size limits.

A frame starts with two 32-bit words. In a control frame, the first has a set top bit, 15 bits of
version and 16 bits of type; in a data frame, it is the stream's ID. The second has 8 bits of flags
and 24 bits of payload length.

Source: SPDY protocol draft 3.1, section 2.
"""

import struct
import zlib
from collections.abc import Mapping, Sequence
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from .dictionary import DICTIONARY

VERSION: Final = 3

# The types of control frames.
SYN_STREAM = 1
SYN_REPLY = 2
RST_STREAM = 3
SETTINGS = 4
PING = 6
GOAWAY = 7
HEADERS = 8
WINDOW_UPDATE = 9

FIN: Final = 1
"""Flag: the sender ends its half of the stream."""
UNIDIRECTIONAL: Final = 2

# The status codes of RST_STREAM.
PROTOCOL_ERROR = 1
INVALID_STREAM = 2
REFUSED_STREAM = 3
CANCEL = 5
INTERNAL_ERROR = 6

CONTROL_BYTES_MAX: Final = 64 << 10
"""The control frame size limit; no legitimate control frame is larger."""
HEADER_BYTES_MAX: Final = 64 << 10
"""Maximum decompressed size of a header block, against decompression bombs."""
HEADERS_MAX: Final = 200
DATA_BYTES_MAX: Final = (1 << 24) - 1
ID_MAX: Final = (1 << 31) - 1

_HEAD: Final = struct.Struct(">II")
_U32: Final = struct.Struct(">I")
_U32_PAIR: Final = struct.Struct(">II")

Headers = Mapping[str, str]


class SpdyError(Exception):
    """A protocol violation by the peer, which is fatal to the connection."""


@dataclass(frozen=True, slots=True)
class Control:
    """A control frame with an unparsed payload."""

    kind: int
    flags: int
    payload: bytes


@dataclass(frozen=True, slots=True)
class Data:
    """The part of a data frame that has arrived so far."""

    stream: int
    data: bytes
    ends: bool
    """Set on the last part of a frame with the FIN flag."""


class FrameReader:
    """Splits a byte stream into frames; large data frames are returned in parts."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        # The data frame that is being read.
        self._data_stream = 0
        self._data_bytes_left = 0
        self._data_has_fin = False

    def feed(self, data: bytes) -> list[Control | Data]:
        """Add data and return the frames that can be parsed. Raises SpdyError."""
        self._buffer += data
        frames: list[Control | Data] = []
        while (frame := self._read_frame()) is not None:
            frames.append(frame)
        return frames

    def _read_frame(self) -> Control | Data | None:
        buffer = self._buffer
        if self._data_bytes_left:
            return self._read_data_chunk() if buffer else None
        if len(buffer) < _HEAD.size:
            return None
        first_word, second_word = _HEAD.unpack_from(buffer)
        flags = second_word >> 24
        size = second_word & 0xFFFFFF
        is_control = first_word >> 31
        if is_control:
            return self._read_control(first_word, flags, size)
        del buffer[: _HEAD.size]
        self._data_stream = first_word
        self._data_bytes_left = size
        self._data_has_fin = bool(flags & FIN)
        if not size:
            return Data(self._data_stream, b"", self._data_has_fin)
        return self._read_data_chunk() if buffer else None

    def _read_control(self, first_word: int, flags: int, size: int) -> Control | None:
        version = (first_word >> 16) & 0x7FFF
        kind = first_word & 0xFFFF
        if version != VERSION:
            raise SpdyError(f"version {version} is not supported")
        if size > CONTROL_BYTES_MAX:
            raise SpdyError("control frame too large")
        if len(self._buffer) < _HEAD.size + size:
            return None
        payload = bytes(self._buffer[_HEAD.size : _HEAD.size + size])
        del self._buffer[: _HEAD.size + size]
        return Control(kind, flags, payload)

    def _read_data_chunk(self) -> Data:
        data = bytes(self._buffer[: self._data_bytes_left])
        del self._buffer[: self._data_bytes_left]
        self._data_bytes_left -= len(data)
        return Data(self._data_stream, data, self._data_has_fin and not self._data_bytes_left)


class HeaderReader:
    """Decompresses header blocks, which share one zlib stream."""

    def __init__(self) -> None:
        self._zlib = zlib.decompressobj(zdict=DICTIONARY)

    def read(self, block: bytes) -> dict[str, str]:
        """Return the headers of a block. Raises SpdyError."""
        try:
            uncompressed = self._zlib.decompress(block, HEADER_BYTES_MAX)
        except zlib.error as error:
            raise SpdyError(f"malformed headers: {error}") from None
        if self._zlib.unconsumed_tail:
            raise SpdyError("headers too large")
        return parse_headers(uncompressed)


class HeaderWriter:
    """Compresses header blocks."""

    def __init__(self) -> None:
        self._zlib = zlib.compressobj(zdict=DICTIONARY)

    def write(self, headers: Headers) -> bytes:
        """Return the compressed block for some headers."""
        uncompressed = format_headers(headers)
        return self._zlib.compress(uncompressed) + self._zlib.flush(zlib.Z_SYNC_FLUSH)


def parse_headers(uncompressed: bytes) -> dict[str, str]:
    """Parse a decompressed block, keeping each header's first value. Raises SpdyError."""
    headers: dict[str, str] = {}
    try:
        (count,) = _U32.unpack_from(uncompressed)
        if count > HEADERS_MAX:
            raise SpdyError("too many headers")
        offset = _U32.size
        for _ in range(count):
            name, offset = _read_text(uncompressed, offset)
            value, offset = _read_text(uncompressed, offset)
            if not name or name in headers:
                raise SpdyError("empty or duplicate header name")
            headers[name] = value.partition("\0")[0]  # NUL separates a header's values
    except struct.error:
        raise SpdyError("truncated headers") from None
    return headers


def format_headers(headers: Headers) -> bytes:
    """Return a block before compression."""
    parts = [_U32.pack(len(headers))]
    for name, value in headers.items():
        for text in (name.lower().encode("latin-1"), value.encode("latin-1")):
            parts += (_U32.pack(len(text)), text)
    return b"".join(parts)


def _read_text(uncompressed: bytes, offset: int) -> tuple[str, int]:
    """Return the length-prefixed string at an offset, and the offset after it."""
    (size,) = _U32.unpack_from(uncompressed, offset)
    end = offset + _U32.size + size
    if end > len(uncompressed):
        raise SpdyError("truncated headers")
    return uncompressed[offset + _U32.size : end].decode("latin-1"), end


def format_control(kind: int, payload: bytes, flags: int = 0) -> bytes:
    """Return a control frame as bytes."""
    first_word = 1 << 31 | VERSION << 16 | kind
    return _HEAD.pack(first_word, flags << 24 | len(payload)) + payload


def format_data(stream: int, content: bytes, *, ends: bool = False) -> bytes:
    """Return a data frame as bytes."""
    return _HEAD.pack(stream, (FIN if ends else 0) << 24 | len(content)) + content


def unpack_uint32s(payload: bytes, count: int) -> Sequence[int]:
    """Return the first `count` 32-bit integers of a payload. Raises SpdyError."""
    if len(payload) < 4 * count:
        raise SpdyError("truncated control frame")
    return struct.unpack_from(f">{count}I", payload)


def pack_uint32_pair(first: int, second: int) -> bytes:
    """Return two 32 bit numbers as a payload."""
    return _U32_PAIR.pack(first, second)
