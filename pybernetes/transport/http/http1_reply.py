"""Writes HTTP/1.1 responses.

A handler sends a whole response with `respond`, or streams one with `start`, `write` and `end`.
`upgrade` instead turns the connection into a two-way byte stream. The classes implement the
protocols `Reply` and `Duplex` of `reply.py`.
"""

import asyncio
from collections.abc import Iterable
from typing import Final, Protocol

from pybernetes.formats.http1 import BODILESS, SWITCHING_PROTOCOLS, HttpError
from pybernetes.primitives.memo import memoized

from .reply import WRITE_CHUNK_BYTES, Disconnected, Fields, reason
from .request import Request

JOINED_BYTES_MAX: Final = 64 << 10
"""A body up to this size is concatenated with its headers and sent in one write."""

_STATUS_LINES: dict[int, bytes] = {}
LAST_CHUNK: Final = b"0\r\n\r\n"
_PLAIN_TEXT_HEADERS: Final = (("Content-Type", "text/plain; charset=utf-8"),)


class _Server(Protocol):
    @property
    def date_line(self) -> bytes: ...


class _Connection(Protocol):
    """The part of `Http1Connection` that a response uses."""

    transport: asyncio.Transport
    is_lost: bool
    is_writable: bool
    is_draining: bool
    handler_outlives_disconnect: bool

    @property
    def server(self) -> _Server: ...

    async def wait_writable(self) -> None:
        """Wait until the write buffer is below its limit. Raises Disconnected."""

    def pause_or_resume_reading(self) -> None:
        """Pause or resume reading, depending on how much input is unread."""

    def allow_pauses(self) -> None:
        """Wait longer than usual for the client to read the current response."""

    def switch_to_duplex(self) -> Http1Duplex: ...
    def abort(self) -> None: ...


class Http1Reply:
    """One response; `request` is None if the request could not be parsed."""

    __slots__ = (
        "_connection",
        "_ends_by_closing",
        "_has_body",
        "_is_chunked",
        "_request",
        "is_ended",
        "is_started",
        "keeps_alive",
    )

    def __init__(self, connection: _Connection, request: Request | None) -> None:
        self._connection = connection
        self._request = request
        self.is_started = False
        self.is_ended = False
        self.keeps_alive = False
        self._is_chunked = False
        self._ends_by_closing = False
        """Whether closing the connection marks the end of the body, as for an HTTP/1.0 stream."""
        self._has_body = True

    async def respond(self, status: int, headers: Fields, body: bytes = b"") -> None:
        """Send a whole response."""
        connection = self._connection
        size = len(body)
        framing = b"" if status in BODILESS else b"Content-Length: %d\r\n" % size
        head = self._begin_head(status, headers, framing)
        self.is_ended = True
        if connection.is_lost:
            raise Disconnected("the client disconnected")
        if not size or not self._has_body:
            connection.transport.write(head)
        elif size <= JOINED_BYTES_MAX:
            connection.transport.write(head + body)
        else:
            connection.transport.write(head)
            await self._write_slices(body)

    async def respond_in_pieces(
        self, status: int, headers: Fields, size: int, chunks: Iterable[bytes | memoryview]
    ) -> None:
        """Send a whole response whose body is `chunks`, which must add up to `size` bytes."""
        connection = self._connection
        head = self._begin_head(status, headers, b"Content-Length: %d\r\n" % size)
        self.is_ended = True
        if connection.is_lost:
            raise Disconnected("the client disconnected")
        connection.transport.write(head)
        if not self._has_body:
            return
        for chunk in chunks:
            await self._write_slices(chunk)
            size -= len(chunk)
        if size:
            connection.abort()
            raise ValueError(f"the body is {size} bytes shorter than its Content-Length")

    def start(self, status: int, headers: Fields, size: int | None = None) -> None:
        """Send the head of a streamed response; `write` and `end` follow.

        `size` is None if unknown.
        """
        request = self._request
        self._is_chunked = size is None and request is not None and request.version != "1.0"
        self._ends_by_closing = size is None and not self._is_chunked and status not in BODILESS
        if status in BODILESS or self._ends_by_closing:
            framing = b""
        elif size is None:
            framing = b"Transfer-Encoding: chunked\r\n"
        else:
            framing = b"Content-Length: %d\r\n" % size
        head = self._begin_head(status, headers, framing)
        self._connection.transport.write(head)

    async def write(self, data: bytes) -> None:
        connection = self._connection
        assert self.is_started
        assert not self.is_ended
        if connection.is_lost:
            raise Disconnected("the client disconnected")
        if not data or not self._has_body:
            return
        write = connection.transport.write
        if len(data) <= JOINED_BYTES_MAX:
            write(b"%x\r\n%b\r\n" % (len(data), data) if self._is_chunked else data)
            await connection.wait_writable()
            return
        if self._is_chunked:
            write(b"%x\r\n" % len(data))
        await self._write_slices(data)
        if self._is_chunked:
            write(b"\r\n")

    @property
    def is_writable(self) -> bool:
        return self._connection.is_writable

    def write_now(self, data: bytes) -> None:
        """Like `write`, but without waiting for the client to read."""
        if self._has_body:
            framed = b"%x\r\n%b\r\n" % (len(data), data) if self._is_chunked else data
            self._connection.transport.write(framed)

    async def until_writable(self) -> None:
        await self._connection.wait_writable()

    def end(self) -> None:
        assert self.is_started
        assert not self.is_ended
        self.is_ended = True
        if self._is_chunked and self._has_body and not self._connection.is_lost:
            self._connection.transport.write(LAST_CHUNK)

    def upgrade(self, headers: Fields) -> Http1Duplex:
        """Send `101 Switching Protocols`, and return the connection as a byte stream."""
        request = self._request
        if request is None or not request.upgrade or request.version == "1.0":
            raise HttpError(400, "Upgrade request required")
        framing = b"Connection: Upgrade\r\nUpgrade: %b\r\n" % request.upgrade.encode("latin-1")
        head = self._begin_head(SWITCHING_PROTOCOLS, headers, framing)
        self.is_ended = True
        self.keeps_alive = False
        self._connection.transport.write(head)
        return self._connection.switch_to_duplex()

    def allow_pauses(self) -> None:
        self._connection.allow_pauses()

    def keep_handler(self) -> None:
        """Let the handler read up to EOF after an upgraded client has disconnected."""
        self._connection.handler_outlives_disconnect = True
        # At EOF, uvloop drops the TLS records that it has read ahead while reading was paused. So
        # keep it from reading ahead.
        if limit_read_ahead := getattr(self._connection.transport, "set_read_buffer_limits", None):
            limit_read_ahead(1, 0)  # the high and the low mark, in bytes

    def refuse(self, error: HttpError) -> None:
        """Send an error response; abort the connection if another response has started."""
        connection = self._connection
        if self.is_ended or connection.is_lost:
            return
        if self.is_started:
            connection.abort()
            return
        body = error.reason.encode() + b"\n"
        framing = b"Content-Length: %d\r\n" % len(body)
        head = self._begin_head(error.status, _PLAIN_TEXT_HEADERS, framing)
        self.is_ended = True
        connection.transport.write(head + body if self._has_body else head)

    def _begin_head(self, status: int, headers: Fields, framing: bytes) -> bytes:
        """Encode the status line and headers, and decide whether to keep the connection alive.

        This marks the response as started. `framing` holds the encoded headers that say what
        follows the head: Content-Length, Transfer-Encoding or Upgrade.
        """
        assert not self.is_started
        self.is_started = True
        connection = self._connection
        request = self._request
        last_lines = b"\r\n"
        if request is None:
            last_lines = b"Connection: close\r\n\r\n"
        else:
            self._has_body = request.method != "HEAD" and status not in BODILESS
            if (
                request.keep_alive
                and request.body.is_complete
                and not self._ends_by_closing
                and not connection.is_draining
            ):
                self.keeps_alive = True
                if request.version == "1.0":
                    last_lines = b"Connection: keep-alive\r\n\r\n"
            elif status != SWITCHING_PROTOCOLS:
                last_lines = b"Connection: close\r\n\r\n"
        if headers.__class__ is tuple:
            header_lines = _encode_headers_cached(headers)
        else:
            header_lines = _encode_headers(headers)
        status_line = _STATUS_LINES.get(status) or _cache_status_line(status)
        return b"".join(
            (status_line, connection.server.date_line, header_lines, framing, last_lines)
        )

    async def _write_slices(self, data: bytes | memoryview) -> None:
        """Send a large body in zero-copy slices, with backpressure."""
        connection = self._connection
        view = memoryview(data)
        for start in range(0, len(view), WRITE_CHUNK_BYTES):
            await connection.wait_writable()
            connection.transport.write(view[start : start + WRITE_CHUNK_BYTES])
        await connection.wait_writable()


class Http1Duplex:
    """A bidirectional byte stream after an upgrade."""

    def __init__(self, connection: _Connection, data: bytes) -> None:
        self._connection = connection
        self._chunks = [data] if data else []
        self._is_ended = False
        self._waiter: asyncio.Future[None] | None = None
        self.unread_bytes = len(data)

    async def read(self) -> bytes:
        """Wait for input and return all that has arrived; b"" means EOF."""
        while not self._chunks and not self._is_ended:
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None
        data = b"".join(self._chunks)
        self._chunks.clear()
        self.unread_bytes = 0
        self._connection.pause_or_resume_reading()
        return data

    async def write(self, data: bytes) -> None:
        if self._connection.is_lost:
            raise Disconnected("the client disconnected")
        self._connection.transport.write(data)
        await self._connection.wait_writable()

    def discard_input(self) -> None:
        """Drop the unread input, and all that arrives later."""
        self.feed(b"")
        self._chunks.clear()
        self.unread_bytes = 0
        self._connection.pause_or_resume_reading()

    def feed(self, data: bytes) -> None:
        """Buffer received bytes; b"" means EOF."""
        if self._is_ended:
            return
        if data:
            self._chunks.append(data)
            self.unread_bytes += len(data)
        else:
            self._is_ended = True
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)


def _encode_headers(headers: Fields) -> bytes:
    """Encode headers. Raises ValueError if one contains a line break."""
    header_lines = "".join([f"{name}: {value}\r\n" for name, value in headers])
    if header_lines.count("\n") != len(headers) or header_lines.count("\r") != len(headers):
        raise ValueError("a header contains a line break")
    return header_lines.encode()


_encode_headers_cached = memoized(_encode_headers)
"""Most responses share a few header sets; passing a tuple opts in to this cache."""


def _cache_status_line(status: int) -> bytes:
    status_line = f"HTTP/1.1 {status} {reason(status)}\r\n".encode()
    _STATUS_LINES[status] = status_line
    return status_line
