"""Serves the web console's files from `static/`, compressed and revalidated by ETag."""

import gzip
import hashlib
from functools import lru_cache
from pathlib import Path

from aiohttp import web

DIRECTORY = Path(__file__).with_name("static")
CACHED_FILES_MAX = 256

_TYPES = {
    ".html": "text/html",
    ".js": "text/javascript",
    ".css": "text/css",
    ".svg": "image/svg+xml",
}


class StaticFiles:
    """Serves static files by table lookup; a request path never becomes part of a file name."""

    def __init__(self) -> None:
        self._files = {
            "/" + path.relative_to(DIRECTORY).as_posix(): path
            for path in DIRECTORY.rglob("*")
            if path.suffix in _TYPES
        }
        if index := self._files.pop("/index.html", None):
            self._files["/"] = index

    def respond(self, request: web.BaseRequest) -> web.Response:
        """Return the file, 304 or 404."""
        try:
            path = self._files[request.path]
            uncompressed, compressed, etag = _read(path, path.stat().st_mtime_ns)
        except KeyError, FileNotFoundError:
            return web.Response(status=404, text="Not found.\n")
        headers = {"ETag": f'W/"{etag}"', "Cache-Control": "no-cache", "Vary": "Accept-Encoding"}
        if any(tag.value == etag for tag in request.if_none_match or ()):
            return web.Response(status=304, headers=headers)
        wants_gzip = "gzip" in request.headers.get("Accept-Encoding", "")
        if wants_gzip:
            headers["Content-Encoding"] = "gzip"
        return web.Response(
            body=compressed if wants_gzip else uncompressed,
            headers=headers,
            content_type=_TYPES[path.suffix],
            charset="utf-8",
        )


@lru_cache(maxsize=CACHED_FILES_MAX)
def _read(path: Path, modified_ns: int) -> tuple[bytes, bytes, str]:
    """Return a file's content, its gzip form and its ETag. `modified_ns` is only a cache key."""
    uncompressed = path.read_bytes()
    return (
        uncompressed,
        gzip.compress(uncompressed, mtime=0),
        hashlib.sha256(uncompressed).hexdigest(),
    )
