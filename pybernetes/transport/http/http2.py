"""Serves one plain HTTP request, not gRPC, on an HTTP/2 stream."""

import asyncio
from collections.abc import Coroutine, Iterable
from typing import Any, Final, Protocol

from pybernetes.formats.http1 import BODILESS, HttpError
from pybernetes.logs import get_logger
from pybernetes.primitives.memo import memoized

from ..engine import ErrorCode
from ..http2 import ServerStream
from .limits import HttpLimits
from .reply import WRITE_CHUNK_BYTES, Disconnected, Duplex, Fields, Handler
from .request import NO_BODY, Body, Headers, Request

log = get_logger("http")

PSEUDO_HEADER_START: Final = ord(":")

RESET_DELAY_S: Final = 0.5
"""The delay before a stream reset: curl 7.88 drops a response that arrives together with one."""

_DATE_VALUE: Final = slice(len("Date: "), -len("\r\n"))
"""Where the value is in the server's `date_line`."""


@memoized
def _lowered(name: str) -> bytes:
    return name.lower().encode()


class Server(Protocol):
    """The server interface that a stream uses."""

    limits: HttpLimits
    handler: Handler
    date_line: bytes

    def run(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None] | None:
        """Run a coroutine in a task; return None instead if the server has stopped."""
        ...


class Http2Exchange:
    """Runs the handler of one request.

    It has three groups of methods. The stream calls the first to report its events. The request's
    `Body` calls the second as it is read. The handler calls the third to write the response.
    """

    def __init__(self, server: Server, stream: ServerStream) -> None:
        self.is_started = False
        """Whether the head of the response has been sent."""
        self.is_ended = False
        """Whether the whole response has been handed to the stream."""
        self._server = server
        self._stream = stream
        self._loop = asyncio.get_running_loop()
        self._is_head_request = stream.method == b"HEAD"
        stream.reset_delay_s = RESET_DELAY_S
        self._stall_s = server.limits.stall_s
        """How long a write may wait for the client to read."""
        self._is_lost = False
        """Whether the stream has closed prematurely or with an error."""
        self._is_reading_body = False
        self._unconsumed_bytes = 0
        """The received bytes for which the window has not been replenished yet."""
        self._body_timer: asyncio.TimerHandle | None = None
        self._writable_event: asyncio.Event | None = None
        if stream.is_complete:
            self._body = NO_BODY
        else:
            length = stream.fields.get(b"content-length")
            self._body = Body(self, int(length) if length is not None else None)
        self._task = server.run(self._handle())

    async def _handle(self) -> None:
        """Run the handler, ensuring a complete response or a reset stream."""
        stream = self._stream
        try:
            await self._server.handler(self._build_request(), self)
            if not self.is_ended and not self._is_lost:
                log.error("handler sent no response", method=stream.method, path=stream.path)
                self._refuse(HttpError(500, "internal error"))
        except asyncio.CancelledError:
            stream.reset(ErrorCode.CANCEL)
            raise
        except Disconnected:
            log.debug("client disconnected", path=stream.path)
        except HttpError as error:
            self._refuse(error)
        except Exception:
            log.exception("request failed", method=stream.method, path=stream.path)
            self._refuse(HttpError(500, "internal error"))

    def _build_request(self) -> Request:
        stream = self._stream
        # `pair[0][0]` is the first byte of the header's name.
        pairs = [pair for pair in stream.headers if pair[0][0] != PSEUDO_HEADER_START]
        fields = stream.fields
        if b"host" not in fields:
            pairs.append((b"host", fields.get(b":authority", b"")))
        return Request(
            method=stream.method.decode("latin-1"),
            target=stream.path,
            version="2",
            headers=Headers(pairs),
            peer=stream.peer,
            body=self._body,
            body_bytes_max=self._server.limits.body_bytes_max,
        )

    # --- stream callbacks ---

    def data_received(self, data: bytes) -> None:
        """Buffer a body chunk; the window is replenished only once the handler reads the body."""
        if self.is_ended:
            return
        self._unconsumed_bytes += len(data)
        self._body.feed(data)
        if self._is_reading_body:
            self._replenish_window()

    def end_received(self) -> None:
        """Complete the request body."""
        if self._body is not NO_BODY:
            self._body.end()

    def writable(self) -> None:
        """Unblock writers."""
        if self._writable_event is not None:
            self._writable_event.set()

    def closed(self, error_code: int | None) -> None:
        """Cancel the handler if the stream closed before the response was complete."""
        if self.is_ended and error_code == 0:  # closed without an error
            return
        self._is_lost = True
        self.writable()
        if self._task is not None:
            self._task.cancel()

    # --- called by the request body ---

    def on_read_started(self, body: Body) -> None:
        """Open the window and start the body timeout: the handler is waiting for the body."""
        self._is_reading_body = True
        timeout_error = HttpError(408, "the request took too long")
        self._body_timer = self._loop.call_later(
            self._server.limits.body_s, body.fail, timeout_error
        )
        self._replenish_window()

    def on_read_stopped(self) -> None:
        """Stop replenishing the window, and cancel the body timeout."""
        self._is_reading_body = False
        if self._body_timer is not None:
            self._body_timer.cancel()
            self._body_timer = None

    def on_consumed(self, size: int) -> None:
        """Replenish the window for all bytes received so far, regardless of `size`."""
        self._replenish_window()

    def _replenish_window(self) -> None:
        size = self._unconsumed_bytes
        self._unconsumed_bytes = 0
        self._stream.consumed(size)

    # --- the reply ---

    async def respond(self, status: int, headers: Fields, body: bytes = b"") -> None:
        head = self._begin_head(status, headers)
        if status not in BODILESS:
            head.append((b"content-length", b"%d" % len(body)))
        if not body or self._is_head_request or status in BODILESS:
            self.is_ended = True
            self._stream.respond(head, end=True)
        else:
            self._stream.respond(head)
            await self._send(body, end=True)

    async def respond_in_pieces(
        self, status: int, headers: Fields, size: int, chunks: Iterable[bytes | memoryview]
    ) -> None:
        head = self._begin_head(status, headers)
        head.append((b"content-length", b"%d" % size))
        self._stream.respond(head, end=self._is_head_request)
        self.is_ended = self._is_head_request
        if self._is_head_request:
            return
        for chunk in chunks:
            await self._send(chunk, end=False)
            size -= len(chunk)
        if size:
            raise ValueError(f"the body is {size} bytes shorter than its Content-Length")
        self.end()

    def start(self, status: int, headers: Fields, size: int | None = None) -> None:
        """Send the head of a streamed response. `write` and `end` then send its body."""
        head = self._begin_head(status, headers)
        if size is not None and status not in BODILESS:
            head.append((b"content-length", b"%d" % size))
        self._stream.respond(head)

    async def write(self, data: bytes) -> None:
        assert self.is_started
        assert not self.is_ended
        if data and not self._is_head_request:
            await self._send(data, end=False)

    @property
    def is_writable(self) -> bool:
        return self._stream.is_writable

    def write_now(self, data: bytes) -> None:
        """Send a chunk without waiting. The caller must check `is_writable` first."""
        if not self._is_head_request:
            self._stream.send(data, end=False)

    async def until_writable(self) -> None:
        if not self._stream.is_writable:
            await self._wait_writable()

    def end(self) -> None:
        assert self.is_started
        assert not self.is_ended
        self.is_ended = True
        self._stream.send(b"", end=True)

    def upgrade(self, headers: Fields) -> Duplex:
        """Raise HttpError: HTTP/2 has no upgrade mechanism."""
        raise HttpError(400, "HTTP/2 does not support upgrades")

    def allow_pauses(self) -> None:
        """Let the client stop reading for longer than usual, as a pager or a debugger does."""
        self._stall_s = self._server.limits.pause_s

    def keep_handler(self) -> None:
        """Do nothing. This matters only after a protocol upgrade, which HTTP/2 does not have."""

    def _begin_head(self, status: int, headers: Fields) -> list[tuple[bytes, bytes]]:
        """Mark the response as started, and return its headers for the caller to send."""
        assert not self.is_started
        self.is_started = True
        head = [(b":status", b"%d" % status), (b"date", self._server.date_line[_DATE_VALUE])]
        for name, value in headers:
            head.append((_lowered(name), value.encode()))
        return head

    async def _send(self, data: bytes | memoryview, *, end: bool) -> None:
        stream = self._stream
        size = len(data)
        if size <= WRITE_CHUNK_BYTES:
            self.is_ended = end
            stream.send(data, end=end)
        else:
            view = memoryview(data)
            for start in range(0, size, WRITE_CHUNK_BYTES):
                if not stream.is_writable:
                    await self._wait_writable()
                is_last = end and start + WRITE_CHUNK_BYTES >= size
                self.is_ended = is_last
                stream.send(view[start : start + WRITE_CHUNK_BYTES], end=is_last)
        if not stream.is_writable and not end:
            await self._wait_writable()
        if self._is_lost:
            raise Disconnected("the client disconnected")

    async def _wait_writable(self) -> None:
        """Wait until the stream's send queue has drained. Raises Disconnected."""
        self._writable_event = asyncio.Event()
        try:
            async with asyncio.timeout(self._stall_s):
                while not (self._stream.is_writable or self._is_lost):
                    self._writable_event.clear()
                    await self._writable_event.wait()
        except TimeoutError:
            log.info("client is not reading", peer=self._stream.peer.address)
            self._stream.reset(ErrorCode.CANCEL)
            raise Disconnected("the client is not reading") from None
        if self._is_lost:
            raise Disconnected("the client disconnected")

    def _refuse(self, error: HttpError) -> None:
        """Respond with an error, or reset the stream if a response has already started."""
        if self.is_ended or self._is_lost:
            return
        if self.is_started:
            self._stream.reset(ErrorCode.INTERNAL_ERROR)
            return
        body = error.reason.encode() + b"\n"
        head = self._begin_head(error.status, (("content-type", "text/plain; charset=utf-8"),))
        self.is_ended = True
        self._stream.respond(head, end=self._is_head_request)
        self._stream.send(body, end=True)  # does nothing for HEAD, whose stream has just ended
