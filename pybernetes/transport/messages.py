"""Parses gRPC's length-prefixed messages, without doing I/O.

Each message follows a prefix of five bytes: a flag that is 1 if the message is compressed, and the
message's length as a big-endian 32-bit integer.
"""

import zlib
from collections.abc import Sequence
from struct import Struct
from typing import Final

import grpc

from .status import RpcStatus

PREFIX_BYTES: Final = 5
UNCOMPRESSED: Final = 0
_COMPRESSED: Final = 1
ACCEPTED_ENCODINGS: Final = (b"identity", b"gzip")

_GZIP_WBITS: Final = 16 + zlib.MAX_WBITS
"""The value with which zlib expects a gzip header."""

pack_prefix = Struct(">BI").pack
"""`pack_prefix(flag, length)` returns the five bytes that precede a message."""


class MessageReader:
    """Splits a byte stream into messages, buffering an incomplete one."""

    __slots__ = ("_buffered_bytes", "_bytes_max", "_chunks", "_needed_bytes", "_side", "encoding")

    def __init__(self, side: str, bytes_max: int, encoding: bytes = b"identity") -> None:
        """`side` is `CLIENT` or `SERVER`, for error messages."""
        self._side = side
        self._bytes_max = bytes_max
        self.encoding = encoding
        self._chunks: list[bytes] = []
        self._buffered_bytes = 0
        self._needed_bytes = 0
        """How many bytes must be buffered before parsing can make progress."""

    @property
    def pending_bytes(self) -> int:
        """The buffered bytes of an incomplete message."""
        return self._buffered_bytes

    def feed(self, data: bytes) -> Sequence[bytes]:
        """Add data and return the complete messages; raise RpcStatus for invalid framing."""
        if self._chunks:
            self._chunks.append(data)
            self._buffered_bytes += len(data)
            if self._buffered_bytes < self._needed_bytes:
                return ()
            data = b"".join(self._chunks)
            self._chunks.clear()
            self._buffered_bytes = 0
        messages: list[bytes] = []
        start = 0
        size = len(data)
        needed_bytes = PREFIX_BYTES
        while size - start >= PREFIX_BYTES:
            length = int.from_bytes(data[start + 1 : start + PREFIX_BYTES], "big")
            if length > self._bytes_max:
                raise too_large(self._side, "Received", length, self._bytes_max)
            end = start + PREFIX_BYTES + length
            if end > size:
                needed_bytes = end - start
                break
            message = data[start + PREFIX_BYTES : end]
            flag = data[start]
            messages.append(message if flag == UNCOMPRESSED else self._inflate(flag, message))
            start = end
        if start < size:
            self._chunks.append(data[start:] if start else data)
            self._buffered_bytes = size - start
            self._needed_bytes = needed_bytes
        return messages

    def _inflate(self, flag: int, message: bytes) -> bytes:
        if flag != _COMPRESSED:
            raise RpcStatus(grpc.StatusCode.INTERNAL, f"Bad gRPC frame type {flag:#04x}")
        if self.encoding != b"gzip":
            raise RpcStatus(
                grpc.StatusCode.INTERNAL,
                "Compressed flag set with identity or empty encoding",
            )
        inflater = zlib.decompressobj(_GZIP_WBITS)
        try:
            decompressed = inflater.decompress(message, self._bytes_max + 1)
        except zlib.error as error:
            raise RpcStatus(
                grpc.StatusCode.INTERNAL, "Unexpected error decompressing data"
            ) from error
        if len(decompressed) > self._bytes_max:
            raise too_large(self._side, "Received", len(decompressed), self._bytes_max)
        if not inflater.eof:
            raise RpcStatus(grpc.StatusCode.INTERNAL, "Unexpected error decompressing data")
        return decompressed


def too_large(side: str, verb: str, size: int, size_max: int) -> RpcStatus:
    """Return the status for an oversized message, with gRPC's wording."""
    return RpcStatus(
        grpc.StatusCode.RESOURCE_EXHAUSTED,
        f"{side}: {verb} message larger than max ({size} vs. {size_max})",
    )
