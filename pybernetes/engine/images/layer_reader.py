"""Reads an image layer's tar archive in one pass, and hashes it.

Call `open`, iterate over `members` while reading each file's `content`, and call `read_to_end`. The
streams `blob` and `uncompressed` then have the layer's two digests. This module runs on a bare
interpreter.
"""

import hashlib
import tarfile
from collections.abc import Iterator
from io import BufferedReader
from tarfile import TarInfo
from typing import IO, cast

from .tar_format import (
    CHUNK_BYTES,
    ENCODING,
    ENCODING_ERRORS,
    MAGIC_BYTES,
    decompress,
    read_members,
)


class LayerError(Exception):
    """The layer cannot be unpacked; the message gives the reason."""


class HashingStream:
    """A forward-only file that hashes all that is read or skipped."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._hash = hashlib.sha256()
        self._position = 0
        self.last_read = b""

    def read(self, size: int = CHUNK_BYTES) -> bytes:
        """Read `size` bytes; fewer only at EOF."""
        data = self._file.read(size)
        self.last_read = data
        self._position += len(data)
        self._hash.update(data)
        return data

    def readinto(self, buffer: bytearray) -> int:
        data = self.read(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def tell(self) -> int:
        return self._position

    def seek(self, offset: int) -> None:
        """Skip forward to an offset, or to EOF."""
        while self._position < offset:
            if not self.read(min(CHUNK_BYTES, offset - self._position)):
                return

    def digest(self) -> str:
        """Return the digest of the data so far."""
        return f"sha256:{self._hash.hexdigest()}"


class LayerReader:
    """The members of a layer, which may be compressed. Raises LayerError."""

    _tar: tarfile.TarFile

    def __init__(self, source: BufferedReader) -> None:
        """Import the decompressor that the layer needs, but parse nothing yet."""
        self.blob = HashingStream(source)
        """The layer as it arrives."""
        decompressed = decompress(cast(IO[bytes], self.blob), source.peek(MAGIC_BYTES))
        self.uncompressed = self.blob if decompressed is self.blob else HashingStream(decompressed)
        """The tar archive. It is the same stream as `blob` if the layer is not compressed."""

    def open(self) -> bool:
        """Read the first header. Return False for zero bytes, which are a valid empty layer."""
        file = cast(IO[bytes], self.uncompressed)
        try:
            self._tar = tarfile.TarFile(fileobj=file, encoding=ENCODING, errors=ENCODING_ERRORS)
        except tarfile.ReadError:
            if self.uncompressed.tell() > 0:
                raise
            return False
        return True

    def members(self) -> Iterator[TarInfo]:
        stream = self.uncompressed
        for member in read_members(self._tar):
            yield member
            next_header_offset = self._tar.offset
            stream.seek(next_header_offset)
            if stream.tell() < next_header_offset:
                # As in Go's archive/tar, the last member may lack its padding, but not its data.
                if not member.sparse and stream.tell() < member.offset_data + member.size:
                    raise LayerError(f"{member.name}: the layer is truncated")
                return
        # tarfile also stops silently at a bad header. At the real end, it has read only zeros.
        if any(stream.last_read):
            raise LayerError("the layer is truncated or damaged: invalid tar header")

    def content(self, member: TarInfo) -> Iterator[bytes]:
        """Yield, in chunks, the data of the member that `members` has just yielded."""
        if member.sparse is not None:
            file = self._tar.extractfile(member)  # slower, but it fills the holes
            while file and (data := file.read(CHUNK_BYTES)):
                yield data
            return
        remaining = member.size
        while remaining:
            data = self.uncompressed.read(min(CHUNK_BYTES, remaining))
            if not data:
                raise LayerError(f"{member.name}: the layer is truncated")
            remaining -= len(data)
            yield data

    def read_to_end(self) -> None:
        """Read what follows the archive, which is a part of the digests too."""
        while self.uncompressed.read() or self.blob.read():
            pass
