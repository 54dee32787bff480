"""The gateway's HTTP/1.1 connection to a backend.

The methods here have three callers:

- The exchange sends its request through the "Upstream" methods, and is called back as the response
  arrives.
- The gateway times out and closes all members of `connections` through the "Connection" methods.
- asyncio calls the protocol methods.

Writes are batched, so while `_held` is not empty, the backend has not seen the request.
"""

import asyncio
from time import monotonic
from typing import cast

from pybernetes.formats.http1 import (
    SWITCHING_PROTOCOLS,
    Fields,
    HttpError,
    ResponseReader,
    format_chunk,
    format_last_chunk,
)

from ..core.gateway import http1
from ..core.gateway.messages import HOP_BY_HOP, Request, Response, trailers_of
from . import tcp
from .batching import BatchingProtocol
from .peers import Connection, ResponseSink

IDLE_MAX = 512
"""Maximum idle pooled connections per endpoint."""


class IdleConnections(list["Http1Backend"]):
    """The pooled connections to one endpoint; the last one is reused first."""

    is_open = True
    """False once the endpoint is removed."""


class Http1Backend(BatchingProtocol):
    """Carries one request at a time, and returns to its pool between requests."""

    def __init__(self, pool: IdleConnections, connections: set[Connection], idle_s: float) -> None:
        super().__init__()
        self._pool = pool
        self._connections = connections
        self._idle_s = idle_s
        self._reader = ResponseReader(HOP_BY_HOP)
        self._exchange: ResponseSink | None = None
        self._method = b""
        self._is_chunked = False
        self._is_request_sent = False
        self._is_reading_paused = False
        self._is_write_blocked = False
        self._released_s = 0.0  # when it last returned to the pool; 0 during its first request

    @property
    def is_usable(self) -> bool:
        """Whether a request can be sent."""
        return not self._transport.is_closing()

    def release(self) -> None:
        """Return to the pool, or close."""
        pool = self._pool
        if pool.is_open and len(pool) < IDLE_MAX and self.is_usable:
            self._released_s = monotonic()
            pool.append(self)
            if self._is_reading_paused:
                self.resume_reading()
        else:
            self._transport.abort()

    # --- Upstream ---

    def start(self, exchange: ResponseSink, request: Request, body: bytes, is_end: bool) -> None:
        """Send the head of the request and the beginning of its body."""
        self._exchange = exchange
        self._method = request.method
        self._is_request_sent = is_end
        self._is_chunked = request.length is None
        # Only a whole request on a reused connection is batched.
        is_reused = self._released_s > 0
        write = self._write_soon if is_end and is_reused else self._write
        write(http1.format_request(request, body, is_end=is_end))

    def send(self, data: bytes) -> None:
        """Send a chunk of the body."""
        self._write(format_chunk(data) if self._is_chunked else data)

    def finish(self, trailers: Fields) -> None:
        """End the request."""
        self._is_request_sent = True
        if self._is_chunked:
            self._write(format_last_chunk(trailers))

    def pause_reading(self) -> None:
        """Stop reading the response."""
        if not self._is_reading_paused and self.is_usable:
            self._is_reading_paused = True
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        """Resume reading the response."""
        if self._is_reading_paused and self.is_usable:
            self._is_reading_paused = False
            self._transport.resume_reading()

    def cancel(self) -> None:
        """Abort the request."""
        self._exchange = None
        self._transport.abort()

    # --- Connection ---

    def check(self, now_s: float) -> None:
        """Close the connection if it has been idle in the pool for too long."""
        if self._released_s and now_s - self._released_s > self._idle_s:
            self.drain()

    def drain(self) -> None:
        """Close if idle."""
        if self._exchange is None:
            self._transport.abort()

    def abort(self) -> None:
        """Close at once."""
        self._transport.abort()

    # --- asyncio's protocol ---

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection."""
        self._transport = cast("asyncio.Transport", transport)
        self._connections.add(self)

    def data_received(self, data: bytes) -> None:
        """Forward the response."""
        exchange = self._exchange
        reader = self._reader
        if exchange is None or self._held:  # unsolicited data is not the next response
            self._transport.abort()
            return
        reader.pending = data
        try:
            response = None
            if reader.is_complete:  # no body is in progress, so a head comes next
                response = http1.read_response(reader, self._method)
                if response is not None and response.status < 200:
                    response = self._forward_interim(exchange, response)
                if response is None:
                    return
            body = b"" if reader.is_complete else reader.read_body()
        except HttpError as error:
            exchange.fail(HttpError(502, f"invalid response from the backend: {error.reason}"))
            return
        trailers = reader.trailers
        if response is not None and reader.is_complete and not trailers:
            self._detach_exchange()
            exchange.response_head(response, body, is_end=True)
            return
        if response is not None:
            exchange.response_head(response, body, is_end=False)
        elif body:
            exchange.response_data(body)
        # The callbacks above may have cancelled the exchange.
        if reader.is_complete and self._exchange is exchange:
            self._detach_exchange()
            exchange.response_end(trailers_of(trailers))

    def _forward_interim(
        self, exchange: ResponseSink, response: Response | None
    ) -> Response | None:
        """Forward 1xx responses; return the final one if it has arrived."""
        while response is not None and response.status < 200:
            if response.status == SWITCHING_PROTOCOLS:
                # The exchange takes over the socket, with any bytes that followed the response.
                self._connections.discard(self)
                exchange.switched(response, self._transport, self._reader.pending)
                return None
            exchange.response_head(response, b"", is_end=False)
            response = http1.read_response(self._reader, self._method)
        return response

    def _detach_exchange(self) -> None:
        """Detach from the exchange, and return to the pool if both messages ended cleanly."""
        self._exchange = None
        reader = self._reader
        is_reusable = (
            self._is_request_sent
            and reader.keeps_alive
            and not reader.pending
            and not self._is_write_blocked
        )
        if is_reusable:
            self.release()
        else:
            self._transport.abort()

    def eof_received(self) -> None:
        """End a close-delimited body; any other response is truncated."""
        exchange = self._exchange
        self._exchange = None
        # A FIN acknowledges all received data, so unacknowledged bytes mean that the backend closed
        # before the request arrived.
        is_unprocessed = exchange is not None and (
            bool(self._held) or tcp.has_unacknowledged_bytes(self._transport)
        )
        self._transport.abort()
        if exchange is None:
            return
        if self._reader.ends_with_connection:
            exchange.response_end([])
        else:
            exchange.disconnected(is_reused=self._released_s > 0, is_unprocessed=is_unprocessed)

    def pause_writing(self) -> None:
        """Pause reading the request from the client."""
        self._is_write_blocked = True
        if self._exchange is not None:
            self._exchange.pause_request()

    def resume_writing(self) -> None:
        """Resume reading the request from the client."""
        self._is_write_blocked = False
        if self._exchange is not None:
            self._exchange.resume_request()

    def connection_lost(self, exc: Exception | None) -> None:
        """Remove the connection from the pool, or notify the exchange."""
        self._connections.discard(self)
        exchange = self._exchange
        self._exchange = None
        if exchange is not None:
            # The request was never written, or only after the backend's FIN.
            is_unprocessed = bool(self._held) or isinstance(exc, BrokenPipeError)
            exchange.disconnected(is_reused=self._released_s > 0, is_unprocessed=is_unprocessed)
        elif self in self._pool:
            self._pool.remove(self)
