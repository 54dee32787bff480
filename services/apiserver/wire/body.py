"""The body of a list response, which is joined from parts that are encoded already.

The head is what precedes the items, and the tail what follows them. Responses share the watch
cache's segments, which cache their encoded and compressed bytes.
"""

import asyncio
from collections.abc import Iterator, Sequence

from pybernetes.primitives.dataclass import dataclass

from ..core.watching import deflate
from ..core.watching.entry import Encoding
from ..core.watching.segments import Segment


@dataclass(frozen=True, slots=True)
class ListBody:
    """A list response body, assembled as it is sent."""

    head: bytes
    segments: Sequence[Segment]
    encoding: Encoding
    tail: bytes

    @property
    def size(self) -> int:
        """The size in bytes."""
        size = len(self.head) + len(self.tail)
        if self.segments:
            size += sum([segment.size(self.encoding) for segment in self.segments])
            size += len(self.encoding.separator) * (len(self.segments) - 1)
        return size

    def pieces(self) -> Iterator[bytes]:
        """Yield the body in chunks, joining each segment lazily."""
        prefix = self.head
        for segment in self.segments:
            yield prefix + segment.joined(self.encoding)
            prefix = self.encoding.separator
        yield self.tail if self.segments else self.head + self.tail

    def whole(self) -> bytes:
        """Return the whole body."""
        return b"".join(self.pieces())

    async def gzipped(self) -> list[bytes]:
        """Return the body as gzip chunks; uncompressed segments are deflated in a thread."""
        encoding = self.encoding
        chunks = [deflate.piece(self.head)]
        separator = deflate.piece(encoding.separator) if encoding.separator else None
        for segment in self.segments:
            if not segment.is_deflated(encoding):
                # The segment caches the result, so the second call below costs nothing.
                await asyncio.to_thread(segment.deflated, encoding)
            if separator is not None and len(chunks) > 1:  # not before the first segment
                chunks.append(separator)
            chunks.append(segment.deflated(encoding))
        chunks.append(deflate.piece(self.tail))
        return deflate.joined(chunks)
