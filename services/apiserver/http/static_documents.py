"""Documents that are built once: their plain and compressed bytes, and their ETag."""

import hashlib
import zlib
from collections.abc import Callable

from pybernetes.machinery.cached import cached_property
from pybernetes.machinery.trimmed import trimmed

from .encodings import accepts_gzip
from .messages import Headers, Request, Response

GZIP_BYTES_MIN = 1_400
"""A smaller document fits in one packet uncompressed."""

_GZIP_LEVEL = 6
_GZIP_WINDOW = 31  # 15 bits, and gzip's header
NO_CACHE = ("Cache-Control", "no-cache, private")


class Document:
    """One document in one media type, built on first use."""

    def __init__(self, make: Callable[[], bytes], content_type: str, named: str = "") -> None:
        """`digest` identifies the content, if it is known without building the document."""
        self._make = make
        self._named = named
        self.content_type = content_type

    @cached_property
    def raw(self) -> bytes:
        return trimmed(self._make())

    @cached_property
    def compressed(self) -> bytes:
        return zlib.compress(self.raw, _GZIP_LEVEL, _GZIP_WINDOW)

    @cached_property
    def digest(self) -> str:
        """A hash that changes with the content."""
        return self._named or hashlib.sha512(self.raw).hexdigest().upper()

    def answer(self, request: Request, **headers: str) -> Response:
        """Return the response to a request; 304 if the client's ETag matches.

        `headers` are extra response headers; `_` stands for a hyphen.
        """
        return self.named(self.digest, request, **headers)

    def named(self, digest: str, request: Request, **headers: str) -> Response:
        """Return the response with `digest` as its ETag."""
        etag = f'"{digest}"'
        given = {name.replace("_", "-"): value for name, value in headers.items()}
        sent: Headers = [("ETag", etag), *given.items()]
        if "Cache-Control" not in given:
            sent.append(NO_CACHE)
        if _is_known(etag, request.header("if-none-match")):
            return Response(304, b"", self.content_type, sent)
        accepted = request.header("accept-encoding")
        if accepted and len(self.raw) >= GZIP_BYTES_MIN and accepts_gzip(accepted):
            sent.append(("Content-Encoding", "gzip"))
            return Response(200, self.compressed, self.content_type, sent)
        return Response(200, self.raw, self.content_type, sent)


class DocumentCache:
    """Documents by name."""

    def __init__(self) -> None:
        self._kept: dict[str, Document] = {}

    def clear(self) -> None:
        self._kept.clear()

    def get(self, name: str, make: Callable[[], bytes], content_type: str) -> Document:
        """Return the cached document, creating it with `make` on first use."""
        found = self._kept.get(name)
        if found is None:
            found = self._kept[name] = Document(make, content_type)
        return found


def _is_known(etag: str, if_none_match: str) -> bool:
    """Return whether If-None-Match matches an ETag. Source: RFC 9110, 13.1.2."""
    if not if_none_match:
        return False
    listed = [one.strip().removeprefix("W/") for one in if_none_match.split(",")]
    return etag in listed or "*" in listed
