"""Builds a gzip stream from pieces that were compressed separately in advance.

A piece is a run of deflate blocks that ends on a byte boundary (Z_SYNC_FLUSH) and has no
back-references outside itself, so pieces can be concatenated in any order.
Source: RFC 1951, RFC 1952.
"""

import struct
from collections.abc import Iterable
from typing import Final

from isal import isal_zlib

from pybernetes.primitives.dataclass import dataclass

LEVEL: Final = 1
"""The compression level. Higher levels take several times as long to save a few percent."""

_RAW_WBITS: Final = -15
"""zlib's `wbits` for a deflate stream without a header, with the largest window."""
_GZIP_HEADER: Final = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff"
_LAST_BLOCK: Final = b"\x03\x00"
"""An empty block, marked as the last one."""


@dataclass(frozen=True, slots=True)
class Piece:
    """An independently deflated chunk."""

    deflated: bytes
    crc: int
    """CRC-32 of the uncompressed bytes."""
    size: int
    """The uncompressed size."""


def piece(data: bytes | memoryview) -> Piece:
    """Deflate a chunk. This releases the GIL, so it can run in a thread."""
    compressor = isal_zlib.compressobj(LEVEL, isal_zlib.DEFLATED, _RAW_WBITS)
    deflated = compressor.compress(data) + compressor.flush(isal_zlib.Z_SYNC_FLUSH)
    return Piece(deflated, isal_zlib.crc32(data), len(data))


def joined(pieces: Iterable[Piece]) -> list[bytes]:
    """Return the parts of a gzip file that concatenates the pieces."""
    parts = [_GZIP_HEADER]
    crc = 0
    size = 0
    for chunk in pieces:
        parts.append(chunk.deflated)
        crc = isal_zlib.crc32_combine(crc, chunk.crc, chunk.size)
        size += chunk.size
    parts.append(_LAST_BLOCK + struct.pack("<II", crc, size & 0xFFFF_FFFF))
    return parts


def compress(data: bytes) -> bytes:
    """Compress bytes to gzip."""
    return b"".join(joined([piece(data)]))
