"""A client's HTTP/1.1 connection to the gateway.

The connection serves one request at a time:

1. `_advance` parses a request's head, and `dispatch` routes it. That either responds at once, or
   sets `exchange`.
2. The rest of the body goes to the exchange as it arrives.
3. The exchange delivers the response by calling `respond`, `send` and `finish`. When it is done, it
   resets `exchange` to None.
4. Once the response has ended, the connection closes, or goes on to the next request. Pipelined
   requests wait in the reader's buffer until then.

A connection with unread input *lingers* before it closes: it sends its FIN, and discards input
until the client closes too or `check` aborts it.
"""

import asyncio
from time import monotonic
from typing import Final, cast

from pybernetes.formats.http1 import (
    BODILESS,
    CHUNKED,
    CONTINUE,
    Fields,
    HttpError,
    RequestReader,
    format_chunk,
    format_last_chunk,
)

from ..core.gateway import http1
from ..core.gateway.messages import NOT_FORWARDED, Origin, Request, Response, trailers_of
from . import tcp
from .batching import BatchingProtocol
from .client_http2 import Http2Client
from .dispatch import dispatch, refuse
from .peers import RequestSink
from .state import Gateway, Site

HTTP2_PREFACE: Final = b"PRI * HTTP/2.0\r\n"
PIPELINED_BYTES_MAX: Final = 64 << 10
"""Maximum bytes buffered after the current request; beyond this, reading pauses."""
TIME_SLICE_S: Final = 0.01
"""Time slice after which a client with pipelined requests or tiny chunks yields to others."""


class Http1Client(BatchingProtocol):
    """Serves one request at a time. It hands the connection over if the client speaks HTTP/2."""

    def __init__(self, gateway: Gateway, site: Site, origin: Origin) -> None:
        super().__init__()
        self.exchange: RequestSink | None = None
        self._gateway = gateway
        self._site = site
        self._origin = origin
        self._reader = RequestReader(NOT_FORWARDED)

        # The connection.
        self._may_be_http2 = True  # until its first bytes rule that out
        self._is_last_request = False  # it closes after this response
        self._is_closing = False
        self._is_write_blocked = False  # the send buffer is full
        self._is_reading_paused = False  # for backpressure
        self._is_advancing = False  # `_advance` is running, and must not be entered again
        self._is_yielding = False  # its time slice is used up

        # The current request.
        self._is_responding = False  # it has been dispatched, and its response has not ended
        self._is_head_method = False
        self._is_response_chunked = False
        self._awaits_continue = False
        self._is_discarding_body = False  # the response has ended before the request
        self._waiting_since_s = monotonic()
        """The end of the last response, or the start of the next request."""

    # --- requests ---

    def data_received(self, data: bytes) -> None:
        """Read requests."""
        if self._is_closing:
            return
        reader = self._reader
        reader.pending = reader.pending + data if reader.pending else data
        if self._may_be_http2 and self._hand_over_if_http2():
            return
        self._advance()

    def _hand_over_if_http2(self) -> bool:
        """Hand an HTTP/2 connection over. Return True if it is one, or it is too early to tell."""
        data = self._reader.pending
        if data.startswith(HTTP2_PREFACE):
            self._unregister()
            successor = Http2Client(self._gateway, self._site, self._origin)
            self._transport.set_protocol(successor)
            successor.connection_made(self._transport)
            successor.data_received(data)
            return True
        self._may_be_http2 = HTTP2_PREFACE.startswith(data)
        return self._may_be_http2

    def _advance(self) -> None:
        """Process the buffered input as far as possible."""
        if self._is_advancing or self._is_yielding:
            return
        self._is_advancing = True
        reader = self._reader
        slice_end_s = monotonic() + TIME_SLICE_S
        try:
            while reader.pending and not self._is_closing:
                if not reader.is_complete:  # a body is in progress
                    self._forward_body()
                elif self._is_responding or self._is_write_blocked:
                    if len(reader.pending) > PIPELINED_BYTES_MAX:
                        self.pause_reading()
                    break
                else:
                    had_partial_head = reader.head_bytes > 0
                    if (request := http1.read_request(reader)) is not None:
                        self._begin_request(request)
                    elif not had_partial_head:  # the timeout for the head runs from its first bytes
                        self._waiting_since_s = monotonic()
                if monotonic() > slice_end_s:
                    self._yield_to_others()
                    break
        except HttpError as error:
            self._refuse(error)
        finally:
            self._is_advancing = False

    def _yield_to_others(self) -> None:
        if not self._is_closing and not self._transport.is_closing():
            self._is_yielding = True
            self._transport.pause_reading()
            self._loop.call_soon(self._resume_after_yield)

    def _resume_after_yield(self) -> None:
        self._is_yielding = False
        self._advance()
        if not self._is_reading_paused:
            self._resume_transport()

    def _begin_request(self, request: Request) -> None:
        """Dispatch a request with the part of its body that has arrived."""
        reader = self._reader
        self._is_discarding_body = False
        self._is_head_method = request.method == b"HEAD"
        if not reader.keeps_alive or not self._site.is_open:
            self._is_last_request = True
        body = b"" if reader.is_complete else reader.read_body()
        is_end = reader.is_complete and not reader.trailers
        self._awaits_continue = request.expects_continue and not reader.is_complete
        self._is_responding = True
        dispatch(self._gateway, self._site.router, self, self._origin, request, body, is_end)
        # The whole body came with the head. `dispatch` takes no trailers, so they follow here.
        if reader.trailers and self.exchange is not None:
            self.exchange.request_end(trailers_of(reader.trailers))

    def _forward_body(self) -> None:
        reader = self._reader
        data = reader.read_body()
        if data and self.exchange is not None:
            self.exchange.request_data(data)
        if reader.is_complete and self.exchange is not None:
            self.exchange.request_end(trailers_of(reader.trailers))

    def _refuse(self, error: HttpError) -> None:
        """Close after a parse error or a timeout, with an error response if that is possible."""
        has_responded = not self._reader.is_complete and self._is_discarding_body
        self._is_last_request = True
        self._reader.is_complete = False  # makes `_close` linger
        if self.exchange is not None:
            self.exchange.fail(error)
        elif has_responded:
            self._close()
        else:
            self._is_head_method = False
            refuse(self._gateway, self, error)

    # --- the response, and flow control: called by the exchange ---

    def inform(self, response: Response) -> None:
        """Send an interim response."""
        if response.status == CONTINUE:
            self._awaits_continue = False
        if not self._reader.is_http_10:
            self._write(http1.format_response(response, hop=b"", body=b""))

    def respond(self, response: Response, body: bytes, is_end: bool) -> None:
        """Send the head of the response and the beginning of its body."""
        length = response.length
        is_http_10 = self._reader.is_http_10
        self._is_response_chunked = False
        if self._is_head_method or response.status in BODILESS:
            body = b""
            length = None if response.status == 204 else length
        elif length is None:
            if is_end:
                length = len(body)
            elif is_http_10:
                self._is_last_request = True  # without chunks, only closing can end the body
            else:
                self._is_response_chunked = True
                body = format_chunk(body)
        if length is not None:
            hop_headers = b"Content-Length: %d\r\n" % length
        else:
            hop_headers = CHUNKED if self._is_response_chunked else b""
        # A client that awaits "100 Continue" may or may not still send the body.
        if self._is_last_request or self._awaits_continue:
            self._is_last_request = True
            hop_headers += b"Connection: close\r\n"
        elif is_http_10:
            hop_headers += b"Connection: keep-alive\r\n"
        if is_end and self._is_last_request:
            # Send the response together with the FIN, so that the client does not close first and
            # keep its port in TIME_WAIT.
            tcp.hold_until_fin(self._transport)
        # A complete response from a backend is written in the loop's next iteration. A response
        # that the gateway itself makes during `_advance` is written at once, because the client's
        # EOF may be read next, which closes the transport.
        write = self._write_soon if is_end and not self._is_advancing else self._write
        write(http1.format_response(response, hop_headers, body))
        if is_end:
            self._on_response_end()

    def send(self, data: bytes) -> None:
        """Send a chunk of the body."""
        self._write(format_chunk(data) if self._is_response_chunked else data)

    def finish(self, trailers: Fields) -> None:
        """End the response."""
        if self._is_response_chunked:
            self._write(format_last_chunk(trailers))
        self._on_response_end()

    def interrupt(self, error: HttpError) -> None:
        """Close in the middle of a response."""
        self.abort()

    def switch(self, response: Response) -> tuple[asyncio.Transport, bytes]:
        """Send a 101 response and hand over the transport."""
        hop_headers = b"Connection: Upgrade\r\nUpgrade: %b\r\n" % response.upgrade
        self._write(http1.format_response(response, hop_headers, b""))
        # The caller takes over the transport. These flags keep a pending `_resume_after_yield` away
        # from it.
        self._is_closing = True
        self._is_reading_paused = True
        self._unregister()
        return self._transport, self._reader.pending

    def pause_reading(self) -> None:
        """Stop reading."""
        if not self._is_reading_paused and not self._transport.is_closing():
            self._is_reading_paused = True
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        """Resume reading."""
        if self._is_reading_paused:
            self._is_reading_paused = False
            self._resume_transport()

    def _resume_transport(self) -> None:
        if not self._is_yielding and not self._transport.is_closing():
            self._transport.resume_reading()

    def _on_response_end(self) -> None:
        self._is_responding = False
        self._is_discarding_body = not self._reader.is_complete
        self._waiting_since_s = monotonic()
        if self._is_reading_paused:
            self.resume_reading()
        if self._is_last_request:
            self._close()
        elif self._reader.pending:
            self._advance()

    def _close(self) -> None:
        """Close, lingering if input is unread: a TCP reset could destroy the response."""
        self._is_closing = True
        self._write()  # flush
        transport = self._transport
        reader = self._reader
        if transport.is_closing():
            return
        if reader.is_complete and not reader.pending:
            transport.close()
        elif transport.can_write_eof():
            tcp.half_close(transport)

    # --- timeouts and shutdown: called by the gateway ---

    def check(self, now_s: float) -> None:
        """Enforce the timeouts outside an exchange."""
        transport = self._transport
        if self._is_responding:
            # While reading is paused, the event loop does not notice a disconnect.
            must_poll = self._is_reading_paused and not transport.is_closing()
            if must_poll and tcp.has_peer_closed(transport.get_extra_info("socket")):
                self.abort()
            return
        limits = self._gateway.limits
        reader = self._reader
        waited_s = now_s - self._waiting_since_s
        if self._is_write_blocked or transport.is_closing() or transport.get_write_buffer_size():
            # Output is waiting for the client to read it.
            if waited_s > limits.stall_s:
                self.abort()
        elif self._is_closing or not reader.is_complete:
            # Input is being discarded: the connection lingers, or a body outlasts its response.
            if waited_s > limits.linger_s:
                self.abort()
        elif reader.head_bytes or reader.pending:
            # A request's head is unfinished.
            if waited_s > limits.head_s:
                self._refuse(HttpError(408, "the request headers took too long"))
        elif waited_s > limits.idle_s:
            self._waiting_since_s = now_s
            self._close()

    def drain(self) -> None:
        """Close after the current request."""
        self._is_last_request = True
        if not self._is_responding and not self._reader.head_bytes and not self._is_closing:
            self._close()

    def abort(self) -> None:
        """Close at once."""
        self._is_closing = True
        self._transport.abort()

    # --- asyncio's protocol ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection."""
        self._transport = cast("asyncio.Transport", transport)
        self._gateway.clients.add(self)
        self._site.connections.add(self)
        self._is_last_request = not self._site.is_open

    def eof_received(self) -> None:
        """Cancel the request, as nginx and Go do: a half-close looks like a disconnect."""
        self._is_closing = True
        self._is_responding = False
        self._waiting_since_s = monotonic()
        if self.exchange is not None:
            self.exchange.cancel()

    def pause_writing(self) -> None:
        """Pause the backend's response, and start no further request."""
        self._is_write_blocked = True
        if self.exchange is not None:
            self.exchange.pause_response()

    def resume_writing(self) -> None:
        """Resume the response, or process the next request."""
        self._is_write_blocked = False
        if self.exchange is not None:
            self.exchange.resume_response()
        elif not self._is_closing:
            self._waiting_since_s = monotonic()
            self.resume_reading()
            self._loop.call_soon(self._advance)

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the request."""
        self.eof_received()
        self._unregister()

    def _unregister(self) -> None:
        self._gateway.clients.discard(self)
        self._site.connections.discard(self)
