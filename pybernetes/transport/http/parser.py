"""A sans-IO HTTP/1.1 request parser.

llhttp validates the request syntax strictly; this module adds the checks that it lacks, and size
limits. To prevent request smuggling (RFC 9112, section 11.2), an ambiguous request is rejected and
nothing after it is read.
"""

from collections import deque
from typing import Any, Final, cast

import httptools

from ..log import get_logger
from ..peer import Peer
from .limits import HttpLimits
from .request import NO_BODY, Body, Flow, Headers, HttpError, Request

log = get_logger("http")

CHUNK_OVERHEAD_MAX: Final = 16
"""Framing bytes allowed per byte of a chunked body: five, plus room for extensions."""


LINES_MAX: Final = 4_000
"""Size of the request line cache, which all connections share."""

LINE_BYTES_MAX: Final = 256
HEAD_BYTES_MAX: Final = 2_048
"""Longer request lines and headers are not cached."""

_LINES: Final[dict[bytes, tuple[str, bytes]]] = {}
"""Cache of method and target, by a request line that llhttp has parsed."""


class RequestParser:
    """Parses the requests of one connection incrementally."""

    def __init__(self, limits: HttpLimits, peer: Peer, flow: Flow) -> None:
        self.requests: deque[Request] = deque()
        """The queue of requests whose headers are complete; their bodies may still be arriving."""
        self.error: HttpError | None = None
        """The error to send after `requests`, before closing the connection."""
        self.is_over = False
        """Parsing has stopped; further input is ignored."""
        self.held: bytearray | None = None
        """The bytes that follow an upgrade request; None if there was none."""
        self.in_head = False
        """A request's headers have started but are not complete."""
        self.unread_bytes = 0
        """Buffered body bytes that no handler has read yet."""
        self._limits = limits
        self._peer = peer
        self._flow = flow
        self._parser: Any = httptools.HttpRequestParser(self)
        self._url = b""
        self._pairs: list[tuple[bytes, bytes]] = []
        self._head_bytes = 0
        """Bytes received since the read in which the current request began."""
        self._fed_bytes = 0
        self._body: Body | None = None
        self._overhead_bytes = 0
        self._last_head = b""
        """The raw headers of the last request without a body."""
        self._last_headers = _NO_HEADERS
        self._is_ignoring_upgrade = False
        """The current request has a body, so its upgrade is ignored."""

    @property
    def has_open_body(self) -> bool:
        """Whether a request body is still incomplete."""
        return self._body is not None

    def feed(self, data: bytes) -> None:
        """Parse received bytes."""
        if self.is_over:
            return
        if self.held is not None:
            self.held += data
            self.unread_bytes += len(data)
            return
        is_idle = not self.in_head and self._body is None
        if is_idle and self._last_head and self._parse_cached(data):
            return
        queued_before = len(self.requests)
        self._fed_bytes = len(data)
        if self.in_head:
            self._head_bytes += len(data)
        body = self._body
        size_before = body.size if body is not None else 0
        rest = None
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade as pause:
            rest = data[pause.args[0] :]
        except httptools.HttpParserError as error:
            self._malformed(error)
        if self.in_head and self._head_bytes > self._limits.head_bytes_max:
            self._fail(_head_too_large())
        if rest is not None:  # outside of `except`, where errors would get another context
            if self._is_ignoring_upgrade:
                self._read_body(rest)
            else:
                self.held = bytearray(rest)
                self.unread_bytes += len(rest)
        if body is not None and body is self._body:
            self._count_overhead(body, len(data) - (body.size - size_before))
        if len(self.requests) > queued_before:
            last = self.requests[-1]
            if not last.keep_alive or last.upgrade:
                self._last_head = b""  # llhttp expects no further requests
            elif is_idle and len(self.requests) == queued_before + 1:
                self._cache_request(data, last)

    def _parse_cached(self, data: bytes) -> bool:
        """Fast path for a request whose line and headers are byte-identical to cached ones.

        Clients repeat the same headers on every read, and parsing them costs more than responding.
        """
        start = data.find(b"\r\n") + 2
        if data[start:] != self._last_head or len(self.requests) >= self._limits.pipelined_max:
            return False
        cached = _LINES.get(data[:start])
        if cached is None:
            return False
        self.requests.append(
            Request(
                method=cached[0],
                target=cached[1],
                version="1.1",
                headers=self._last_headers,
                peer=self._peer,
                body=NO_BODY,
                body_bytes_max=self._limits.body_bytes_max,
            )
        )
        return True

    def _cache_request(self, data: bytes, request: Request) -> None:
        """Cache the request line and headers if `data` is exactly one request without a body."""
        if self.in_head or self.is_over or request.body is not NO_BODY:
            return
        start = data.find(b"\r\n") + 2
        line, head = data[:start], data[start:]
        if b"content-length" in request.headers.fields or not head.endswith(b"\r\n\r\n"):
            return
        if request.version != "1.1" or line != b"%b %b HTTP/1.1\r\n" % (
            request.method.encode(),
            request.target,
        ):
            return
        if len(line) > LINE_BYTES_MAX or len(head) > HEAD_BYTES_MAX:
            return
        if len(_LINES) >= LINES_MAX:
            del _LINES[next(iter(_LINES))]
        _LINES[line] = request.method, request.target
        self._last_head, self._last_headers = head, request.headers

    def resume(self) -> None:
        """Resume parsing as HTTP after an upgrade was declined."""
        buffered, self.held = self.held, None
        if buffered is not None:
            self.unread_bytes -= len(buffered)
            self._parser = httptools.HttpRequestParser(self)
            if buffered:
                self.feed(bytes(buffered))

    def take_held(self) -> bytes:
        """Return the buffered bytes of the upgraded protocol, and stop parsing HTTP."""
        buffered = bytes(self.held or b"")
        self.held = bytearray()
        return buffered

    def close(self, error: HttpError) -> None:
        """Stop parsing; an incomplete body fails with `error`."""
        self._fail(error)

    def detach(self) -> None:
        """Drop the references to a lost connection, so that it needs no garbage collection."""
        self._flow = cast("Flow", None)
        self._body = None
        self.requests.clear()

    def _read_body(self, rest: bytes) -> None:
        """Read the body of a request whose upgrade is ignored.

        llhttp treats everything after such headers as the other protocol, including the body. So a
        fresh parser is fed a synthetic request with only the body's framing.
        """
        assert self._body is not None
        size = self._body.declared
        framing = b"Transfer-Encoding: chunked" if size is None else b"Content-Length: %d" % size
        self._parser = httptools.HttpRequestParser(self)
        self._parser.feed_data(b"POST / HTTP/1.1\r\n%b\r\n\r\n" % framing)
        self._is_ignoring_upgrade = False
        self.feed(rest)

    def _count_overhead(self, body: Body, size: int) -> None:
        self._overhead_bytes += size
        limit = self._limits.head_bytes_max + CHUNK_OVERHEAD_MAX * body.size
        if self._overhead_bytes > limit:
            self._fail(HttpError(400, "malformed request: more framing than body"))

    def _malformed(self, error: Exception) -> None:
        if not isinstance(error, httptools.HttpParserCallbackError):
            self._fail(HttpError(400, f"malformed request: {error}"))
        elif isinstance(error.__context__, HttpError):
            self._fail(error.__context__)
        else:
            log.error("request not parsed", peer=self._peer.address, exc_info=error)
            self._fail(HttpError(500, "internal error"))

    def _fail(self, error: HttpError) -> None:
        self.is_over = True
        self.in_head = False
        if self._body is not None:
            body, self._body = self._body, None
            body.fail(error)
        elif self.error is None:
            self.error = error

    # --- httptools' callbacks ---

    def on_message_begin(self) -> None:
        """Start a new request."""
        if self._is_ignoring_upgrade:
            return
        if len(self.requests) >= self._limits.pipelined_max:
            raise HttpError(429, "too many requests at once")
        self.in_head = True
        self._head_bytes = 0
        self._url = b""
        self._pairs = []

    def on_url(self, url: bytes) -> None:
        """Append to the request target."""
        self._url = self._url + url if self._url else url
        if len(self._url) > self._limits.target_bytes_max:
            raise HttpError(414, "request target too long")

    def on_header(self, name: bytes, value: bytes) -> None:
        """Add a header; trailers are dropped."""
        if self.in_head:
            self._pairs.append((name.lower(), value.strip(b" \t")))

    def on_headers_complete(self) -> None:
        """Build the request. Raises HttpError if it is invalid."""
        if self._is_ignoring_upgrade:
            return
        self.in_head = False
        pairs, limits, parser = self._pairs, self._limits, self._parser
        if self._head_bytes or self._fed_bytes > limits.head_bytes_max:
            size = len(self._url) + sum(len(name) + len(value) + 4 for name, value in pairs)
            if size > limits.head_bytes_max:
                raise _head_too_large()
        if len(pairs) > limits.headers_max:
            raise HttpError(431, "too many headers")
        version = parser.get_http_version()
        if version not in ("1.1", "1.0"):
            raise HttpError(505, "unsupported HTTP version: use HTTP/1.1")
        headers = Headers(pairs)
        fields = headers.fields
        host = fields.get(b"host")
        if host is None:
            if version == "1.1":
                raise HttpError(400, "missing Host header")
        elif b"," in host:
            raise HttpError(400, "malformed Host header")
        declared: int | None = 0
        if b"content-length" in fields:
            declared = int(fields[b"content-length"])
        elif b"transfer-encoding" in fields:
            _check_transfer_encoding(fields[b"transfer-encoding"], version)
            declared = None
        body = NO_BODY if declared == 0 else Body(self._flow, declared)
        if b"expect" in fields and body is not NO_BODY:
            if fields[b"expect"].lower() != b"100-continue":
                raise HttpError(417, "only Expect: 100-continue is supported")
            body.is_expected = version == "1.1"
        request = Request(
            method=parser.get_method().decode(),
            target=self._url,
            version=version,
            headers=headers,
            peer=self._peer,
            body=body,
            body_bytes_max=limits.body_bytes_max,
        )
        request.keep_alive = parser.should_keep_alive()
        if parser.should_upgrade():
            self._is_ignoring_upgrade = body is not NO_BODY
            if body is NO_BODY:
                request.upgrade = headers.get("upgrade", "").lower()
        if body is not NO_BODY:
            self._body = body
            self._overhead_bytes = 0
        self.requests.append(request)

    def on_body(self, data: bytes) -> None:
        """Pass on a chunk of the body."""
        assert self._body is not None
        self.unread_bytes += len(data)
        self._body.feed(data)

    def on_message_complete(self) -> None:
        """End the body."""
        if self._body is not None and not self._is_ignoring_upgrade:
            body, self._body = self._body, None
            body.end()


_NO_HEADERS: Final = Headers(())


def _head_too_large() -> HttpError:
    return HttpError(431, "request headers too large")


def _check_transfer_encoding(encoding: bytes, version: str) -> None:
    """Raise HttpError for any Transfer-Encoding except chunked in HTTP/1.1."""
    if version != "1.1":
        raise HttpError(400, "Transfer-Encoding is not allowed in HTTP/1.0")
    if encoding.lower() != b"chunked":
        raise HttpError(501, "only Transfer-Encoding: chunked is supported")
