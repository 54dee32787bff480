"""Rewrites HTML responses of the proxy subresource, compressed or not.

This module decompresses a body for `links`, and compresses the result again.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/proxy/transport.go (rewriteResponse).
"""

import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Final, Protocol

from .links import Links

PIECE_BYTES: Final = 256 << 10
"""Maximum output per decompression step, since a small input can expand hugely."""

# zlib's `wbits` for each format.
_GZIP_WBITS = 31
_ZLIB_WBITS = 15
_RAW_DEFLATE_WBITS = -15
_GZIP_MAGIC: Final = b"\x1f\x8b"
_HTML: Final = "text/html"
_PARTIAL_CONTENT: Final = 206


class Page(Protocol):
    """A streaming rewriter for one response body."""

    def feed(self, data: bytes) -> Iterable[bytes]:
        """Consume a chunk and return the output that is ready.

        Raises ValueError if it is malformed.
        """
        ...

    def finish(self) -> bytes:
        """Return the remaining output. Raises ValueError if the body is truncated."""
        ...


def page_of(
    status: int, received: Iterable[tuple[str, str]], rewrite: Callable[[str], str]
) -> Page | None:
    """Return a rewriter for an HTML response, or None to pass the body through.

    Partial content, unknown encodings and redirects are passed through.
    """
    headers = {name.lower(): value for name, value in received}
    media_type = headers.get("content-type", "").partition(";")[0].strip().lower()
    if media_type != _HTML or status == _PARTIAL_CONTENT or "location" in headers:
        return None
    match headers.get("content-encoding", "").strip().lower():
        case "" | "identity":
            return _Plain(Links(rewrite))
        case "gzip" | "x-gzip":
            return _Compressed(Links(rewrite), _GZIP_WBITS)
        case "deflate":
            return _Compressed(Links(rewrite), wbits=None)
    return None


class _Plain:
    def __init__(self, links: Links) -> None:
        self._links = links

    def feed(self, data: bytes) -> Iterable[bytes]:
        return (self._links.feed(data),)

    def finish(self) -> bytes:
        return self._links.finish()


class _Compressed:
    """A rewriter for compressed bodies.

    If `wbits` is None, the variant of `deflate` is detected from the first byte.
    """

    def __init__(self, links: Links, wbits: int | None) -> None:
        self._links = links
        self._wbits = wbits
        self._decompressor = zlib.decompressobj(wbits or _ZLIB_WBITS)
        self._compressor = zlib.compressobj(wbits=wbits or _ZLIB_WBITS)
        self._is_started = False

    def feed(self, data: bytes) -> Iterator[bytes]:
        if data and not self._is_started:
            self._detect_format(data)
        try:
            while data:
                text = self._decompressor.decompress(data, PIECE_BYTES)
                if rewritten := self._links.feed(text):
                    compressed = self._compressor.compress(rewritten)
                    yield compressed + self._compressor.flush(zlib.Z_SYNC_FLUSH)
                data = self._decompressor.unconsumed_tail
                if self._decompressor.eof:
                    data = self._next_member()
        except zlib.error as error:
            raise ValueError(f"malformed compressed page: {error}") from None

    def finish(self) -> bytes:
        if not self._is_started:
            return b""
        if not self._decompressor.eof:
            raise ValueError("malformed compressed page: truncated")
        return self._compressor.compress(self._links.finish()) + self._compressor.flush()

    def _detect_format(self, data: bytes) -> None:
        """Distinguish the zlib format from raw deflate, which some servers send instead."""
        self._is_started = True
        is_zlib = (data[0] & 0x0F) == zlib.DEFLATED  # a zlib header starts with the method
        if self._wbits is None and not is_zlib:
            self._decompressor = zlib.decompressobj(_RAW_DEFLATE_WBITS)
            self._compressor = zlib.compressobj(wbits=_RAW_DEFLATE_WBITS)

    def _next_member(self) -> bytes:
        """Prepare to decompress a further gzip member, and return its input; b"" if there is none.

        A gzip body may be several compressed streams ("members") in a row. Any other trailing data
        is ignored.
        """
        rest = self._decompressor.unused_data
        if self._wbits != _GZIP_WBITS or not rest.startswith(_GZIP_MAGIC):
            return b""
        self._decompressor = zlib.decompressobj(_GZIP_WBITS)
        return rest
