"""One HTTP/1.1 connection: its requests are handled in order.

A task handles the queued requests and ends when none are left, so an idle connection costs only its
buffers.

The connection is in one of these states:

- Idle: it waits for a request's head, which is the request line and the headers.
- Busy: `_handle_queued_requests` passes each parsed request to the handler.
- Upgraded: a handler has switched to a raw byte stream (`duplex`), such as a WebSocket.
- Lingering: the last response is sent, but the client may still be sending. Its input is discarded
  for a while, because closing with unread input causes a reset, which could lose the response.

Timeouts need no timers: the server calls `check_timeouts` regularly. A connection gets a shorter
timeout until its client has authenticated.
"""

import asyncio
from collections.abc import Coroutine
from dataclasses import replace
from functools import partial
from typing import Any, Final, Protocol, cast

from pybernetes.formats.http1 import HttpError
from pybernetes.logs import get_logger

from ..anonymous import AnonymousConnections
from ..closed import CLOSED
from ..peer import Peer
from ..tcp import enable_keepalive, has_unsent_data
from .http1_reply import Http1Duplex, Http1Reply
from .limits import HttpLimits
from .parser import RequestParser
from .reply import WRITE_BUFFER_BYTES, Disconnected, Handler
from .request import NO_BODY, Body, Request

log = get_logger("http")

NEVER: Final = float("inf")
SENT_POLL_S: Final = 0.1
"""The event loop has no event for an empty send queue, so the queue is polled."""
CONTINUE_RESPONSE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"


class Server(Protocol):
    """The server interface that a connection uses."""

    limits: HttpLimits
    handler: Handler
    date_line: bytes
    """The encoded `Date` header line."""
    anonymous: AnonymousConnections

    def register_http1(self, connection: Http1Connection) -> None:
        """Register the connection for timeout checks."""
        ...

    def run(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None] | None:
        """Run a coroutine in a task; return None instead if the server has stopped."""
        ...

    def unregister_http1(self, connection: Http1Connection) -> None:
        """Unregister the connection."""
        ...


class Http1Connection(asyncio.Protocol):
    """The server side of an HTTP/1.1 connection."""

    def __init__(self, server: Server, peer: Peer) -> None:
        self.server = server
        self._anonymous_key = object()
        """The key in `server.anonymous`. Using `self` would make a reference cycle."""
        peer = replace(peer, authenticated=partial(server.anonymous.discard, self._anonymous_key))
        self.peer = peer
        self.transport = CLOSED
        self.is_lost = False
        self.is_draining = False
        """Whether to close once the requests already received are handled."""
        self.is_writable = True
        """Whether the write buffer is below its limit."""
        self.duplex: Http1Duplex | None = None
        """The raw byte stream, once the connection has been upgraded."""
        self.handler_outlives_disconnect = False
        """Only applies to an upgraded connection."""
        self._loop = asyncio.get_running_loop()
        self._limits = server.limits
        self._parser = RequestParser(server.limits, peer, self)
        self._task: asyncio.Task[None] | None = None
        self._is_busy = False
        """Whether a task is handling requests."""
        self._awaited_body: Body | None = None
        self._has_head_deadline = False
        """Whether the read deadline is that of an incomplete head, not the idle timeout."""
        self._is_lingering = False
        self._is_reading = True
        self._allows_pauses = False
        """Whether the client may be slow to read the current response; see `allow_pauses`."""
        self._writable_event = asyncio.Event()
        self._writable_event.set()
        self._read_deadline = NEVER
        self._write_deadline = NEVER

    # --- asyncio's protocol ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start serving the connection."""
        self.transport = cast("asyncio.Transport", transport)
        self.transport.set_write_buffer_limits(WRITE_BUFFER_BYTES)
        if self.peer.certificate is None:
            self.server.anonymous.add(self._anonymous_key, self.abort)
        self._become_idle()
        self.server.register_http1(self)

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the handler of the current request."""
        self.is_lost = True
        self.is_writable = True  # so that writers go on, and get Disconnected
        self.transport = CLOSED
        self._writable_event.set()
        self._parser.detach()
        if self.duplex is not None:
            self.duplex.feed(b"")  # signals the end of the input
        self.server.anonymous.discard(self._anonymous_key)
        if self.handler_outlives_disconnect and self.duplex is not None and self._task is not None:
            # It stays registered, so that it counts against the limit and a shutdown aborts it.
            self._write_deadline = NEVER
            self._task.add_done_callback(lambda _: self.server.unregister_http1(self))
            return
        self.server.unregister_http1(self)
        if self._task is not None:
            self._task.cancel()

    def eof_received(self) -> None:
        """Let the transport close: as in Go's server, a half-close counts as a disconnect."""
        if self.duplex is not None:
            self.duplex.feed(b"")

    def pause_writing(self) -> None:
        """Block writers and start the stall timeout."""
        self.is_writable = False
        self._writable_event.clear()
        stall_s = self._limits.pause_s if self._allows_pauses else self._limits.stall_s
        self._write_deadline = self._loop.time() + stall_s

    def resume_writing(self) -> None:
        """Unblock writers."""
        self._write_deadline = NEVER
        self.is_writable = True
        self._writable_event.set()

    def data_received(self, data: bytes) -> None:
        """Parse received bytes; pipelined requests are queued."""
        if self.duplex is not None:
            self.duplex.feed(data)
        else:
            self._parser.feed(data)
            if not self._is_busy:
                self._act_on_parsed_input()
        self.pause_or_resume_reading()

    def _act_on_parsed_input(self) -> None:
        """Handle the queued requests, or start the header timeout for a partial one."""
        parser = self._parser
        if parser.requests or parser.has_stopped:
            self._is_busy = True
            self._read_deadline = NEVER
            self._task = self.server.run(self._handle_queued_requests())
        elif parser.has_partial_head != self._has_head_deadline:
            self._become_idle()  # switches between the idle timeout and that for a head

    def _become_idle(self) -> None:
        """Wait for the next request, or for the rest of its head, until the read deadline."""
        self._is_busy = False
        self._has_head_deadline = self._parser.has_partial_head
        wait_s = self._limits.head_s if self._has_head_deadline else self._limits.idle_s
        if self._anonymous_key in self.server.anonymous:
            wait_s = min(wait_s, self._limits.anonymous_idle_s)
        self._read_deadline = self._loop.time() + wait_s

    # --- request handling ---

    async def _handle_queued_requests(self) -> None:
        """Handle the queued requests, then wait for more or close."""
        parser = self._parser
        try:
            while parser.requests:
                request = parser.requests.popleft()
                if not self._is_reading:
                    self.pause_or_resume_reading()  # the queue is shorter now
                reply = Http1Reply(self, request)
                await self._handle(request, reply)
                if self._allows_pauses:
                    await self._wait_until_sent()
                    self._allows_pauses = False
                if not reply.keeps_alive or self.is_lost:
                    break
                if request.body is not NO_BODY:
                    self.on_consumed(request.body.discard())
                if request.upgrade:
                    parser.resume_http()  # the upgrade was declined, so what follows is HTTP
            else:  # every request was handled, and no response has ended the connection
                expects_more = parser.has_partial_head or not self.is_draining
                if expects_more and not parser.has_stopped:
                    self._become_idle()
                    return
                if parser.error is not None:
                    Http1Reply(self, None).refuse(parser.error)
            await self._linger()
        except Exception:
            log.exception("connection failed", peer=self.peer.address)
        finally:
            if self._is_busy and not self.is_lost:  # every exit but the one that became idle
                self.transport.close()

    async def _handle(self, request: Request, reply: Http1Reply) -> None:
        """Run the handler, ensuring a complete response or an aborted connection."""
        try:
            await self.server.handler(request, reply)
            if not reply.is_ended and not self.is_lost:
                log.error("handler sent no response", method=request.method, path=request.path)
                reply.refuse(HttpError(500, "internal error"))
        except asyncio.CancelledError:
            if not reply.is_ended and not self.is_lost:
                self.abort()
            raise
        except Disconnected:
            log.debug("client disconnected", path=request.path)
        except HttpError as error:
            reply.refuse(error)
        except Exception:
            log.exception("request failed", method=request.method, path=request.path)
            reply.refuse(HttpError(500, "internal error"))

    async def _wait_until_sent(self) -> None:
        """Keep the connection open until a pausing client has made room for the whole response.

        Closing would lose the rest: the TLS shutdown times out, and any input causes a reset.
        """
        if self.duplex is not None:
            self.duplex.discard_input()  # the client may finish a write before it reads
        deadline = self._loop.time() + self._limits.pause_s
        while not self.is_lost and has_unsent_data(self.transport):
            if self._loop.time() >= deadline:
                log.info("client is not reading", peer=self.peer.address)
                self.abort()
                return
            await asyncio.sleep(SENT_POLL_S)

    async def _linger(self) -> None:
        """Keep reading before the close, so that a peer that still sends gets the response."""
        if self.is_lost or not (self._parser.has_stopped or self._parser.has_open_body):
            return
        self._parser.stop(HttpError(400, "the response was already sent"))
        self._is_lingering = True
        self.pause_or_resume_reading()
        self._read_deadline = self._loop.time() + self._limits.linger_s
        # Wait until `connection_lost` cancels this task: the peer closes, or the timeout aborts.
        await self._loop.create_future()

    # --- called by the request body ---

    def on_read_started(self, body: Body) -> None:
        """Resume reading because a handler is waiting for the body."""
        self._awaited_body = body
        self._read_deadline = self._loop.time() + self._limits.body_s
        if body.expects_continue:
            body.expects_continue = False
            self.transport.write(CONTINUE_RESPONSE)
        self.pause_or_resume_reading()

    def on_read_stopped(self) -> None:
        """Note that the handler no longer waits for the body, so that reading may pause again."""
        self._awaited_body = None
        self._read_deadline = NEVER

    def on_consumed(self, size: int) -> None:
        """Account for body bytes that the handler has read."""
        self._parser.unread_bytes -= size
        self.pause_or_resume_reading()

    def pause_or_resume_reading(self) -> None:
        """Pause or resume reading, depending on how much input is buffered."""
        parser = self._parser
        limits = self._limits
        if self.duplex is not None:
            is_full = self.duplex.unread_bytes > limits.unread_bytes_max
        elif self._awaited_body is not None or self._is_lingering:
            is_full = False
        else:
            is_full = (
                len(parser.requests) > limits.pipelined
                or parser.unread_bytes > limits.unread_bytes_max
            )
        should_read = not is_full
        if should_read != self._is_reading and not self.is_lost:
            self._is_reading = should_read
            if should_read:
                self.transport.resume_reading()
            else:
                self.transport.pause_reading()

    # --- called by the reply ---

    async def wait_writable(self) -> None:
        """Wait until the write buffer is below its limit. Raises Disconnected."""
        if not self._writable_event.is_set():
            await self._writable_event.wait()
        if self.is_lost:
            raise Disconnected("the client disconnected")

    def allow_pauses(self) -> None:
        """Wait longer for the client to read this response. TCP still detects a dead client."""
        self._allows_pauses = True
        if not self.is_lost:
            enable_keepalive(self.transport)

    def switch_to_duplex(self) -> Http1Duplex:
        """Switch to a raw byte stream after an upgrade."""
        self.allow_pauses()
        self.duplex = Http1Duplex(self, self._parser.take_upgrade_bytes())
        self.pause_or_resume_reading()
        return self.duplex

    # --- called by the server ---

    def drain(self) -> None:
        """Finish the requests already received, then close."""
        self.is_draining = True
        if not self._is_busy and not self._parser.has_partial_head:
            self.transport.close()

    def abort(self) -> None:
        """Close at once."""
        if not self.is_lost:
            self.handler_outlives_disconnect = False
            self.transport.abort()
        elif self.handler_outlives_disconnect and self._task is not None:
            self._task.cancel()

    def check_timeouts(self, now: float) -> None:
        """Enforce the read and write deadlines. `now` is the event loop's time."""
        if now >= self._write_deadline:
            log.info("client is not reading", peer=self.peer.address)
            self.abort()
        elif now >= self._read_deadline:
            self._on_read_timeout()

    def _on_read_timeout(self) -> None:
        if self._is_lingering:
            self.abort()
        elif self._is_busy or self._parser.has_partial_head:
            self._parser.stop(HttpError(408, "the request took too long"))
            if not self._is_busy:
                self._act_on_parsed_input()  # starts the task that sends the 408
        else:
            self.drain()
