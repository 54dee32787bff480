"""Documents that are built once: their plain and compressed bytes, and their ETag."""

import hashlib
import zlib
from collections.abc import Callable
from functools import cached_property

from pybernetes.primitives.trimmed import trimmed

from ..wire.messages import Headers, Request, Response
from ..wire.negotiate import accepts_gzip

GZIP_BYTES_MIN = 1_400
"""A smaller document fits in one packet uncompressed."""

_GZIP_LEVEL = 6
_GZIP_WINDOW = 31  # 15 bits, and gzip's header
NO_CACHE = ("Cache-Control", "no-cache, private")


class Document:
    """One document in one media type, built on first use."""

    def __init__(self, make: Callable[[], bytes], content_type: str, digest: str = "") -> None:
        """`digest` identifies the content, if it is known without building the document."""
        self._make = make
        self._known_digest = digest
        self.content_type = content_type

    @cached_property
    def raw(self) -> bytes:
        """The uncompressed content."""
        return trimmed(self._make())

    @cached_property
    def compressed(self) -> bytes:
        return zlib.compress(self.raw, _GZIP_LEVEL, _GZIP_WINDOW)

    @cached_property
    def digest(self) -> str:
        """A hash that changes with the content."""
        return self._known_digest or hashlib.sha512(self.raw).hexdigest().upper()

    def respond(self, request: Request, **headers: str) -> Response:
        """Return the response to a request; 304 if the client's ETag matches.

        `headers` are extra response headers, such as `Cache_Control` for Cache-Control.
        """
        return self.with_etag(self.digest, request, **headers)

    def with_etag(self, digest: str, request: Request, **headers: str) -> Response:
        """Like `respond`, but with `digest` as the ETag instead of the document's own digest."""
        etag = f'"{digest}"'
        extra = {name.replace("_", "-"): value for name, value in headers.items()}
        response_headers: Headers = [("ETag", etag), *extra.items()]
        if "Cache-Control" not in extra:
            response_headers.append(NO_CACHE)
        if _etag_matches(etag, request.header("if-none-match")):
            return Response(304, b"", self.content_type, response_headers)
        accepted = request.header("accept-encoding")
        if accepted and len(self.raw) >= GZIP_BYTES_MIN and accepts_gzip(accepted):
            response_headers.append(("Content-Encoding", "gzip"))
            return Response(200, self.compressed, self.content_type, response_headers)
        return Response(200, self.raw, self.content_type, response_headers)


class DocumentCache:
    """Documents by name."""

    def __init__(self) -> None:
        self._documents: dict[str, Document] = {}

    def clear(self) -> None:
        self._documents.clear()

    def get(self, name: str, make: Callable[[], bytes], content_type: str) -> Document:
        """Return the cached document, creating it with `make` on first use."""
        document = self._documents.get(name)
        if document is None:
            document = self._documents[name] = Document(make, content_type)
        return document


def _etag_matches(etag: str, if_none_match: str) -> bool:
    """Return whether If-None-Match matches an ETag. Source: RFC 9110, 13.1.2."""
    if not if_none_match:
        return False
    etags = [tag.strip().removeprefix("W/") for tag in if_none_match.split(",")]
    return etag in etags or "*" in etags
