"""A client's HTTP/2 connection to the gateway, and its streams.

Each stream passes its request to `dispatch`. That either responds at once, or sets the stream's
`exchange`, which sends the response back through the stream.
"""

import asyncio
from dataclasses import replace
from typing import Final

from pybernetes.formats.http1 import BODILESS, Fields, HttpError
from pybernetes.transport.engine import ErrorCode, Event, NGH2Error, TrailersReceived
from pybernetes.transport.http2 import ServerConnection, ServerStream

from ..core.gateway import http2
from ..core.gateway.messages import Origin, Request, Response, grpc_status, trailers_of
from .backend_http2 import LIMITS
from .dispatch import dispatch, refuse
from .peers import RequestSink
from .state import Gateway, Site

RESET_DELAY_S: Final = 0.5
"""If a response ends before its request, the stream is reset after this delay.

curl 7.88 drops such a response if the reset arrives with it.
"""


class Http2Client(ServerConnection):
    """The gateway's end of a client's HTTP/2 connection.

    `site` is the listening address that accepted it, and `origin` holds the client's IP and SNI
    name. The base class enforces the idle timeout and flood limits.
    """

    def __init__(self, gateway: Gateway, site: Site, origin: Origin) -> None:
        limits = replace(
            LIMITS,
            handshake_timeout_s=gateway.limits.head_s,
            idle_timeout_s=gateway.limits.idle_s,
            stall_timeout_s=gateway.limits.stall_s,
        )
        super().__init__(self._accept_stream, limits)
        self.gateway = gateway
        self.site = site
        self.origin = origin
        self._flushing: dict[ServerStream, tuple[int, float]] = {}
        """Streams whose response has ended: the bytes still queued, and when that last changed."""

    def _accept_stream(self, stream: ServerStream) -> Http2Stream:
        return Http2Stream(self, stream)

    def control(self, event: Event) -> None:
        """Deliver a request's trailers, and leave other HTTP/2 events to the base class."""
        if not isinstance(event, TrailersReceived):
            super().control(event)
            return
        stream = self._streams.get(event.stream_id)
        if stream is not None and stream.is_open:
            stream.is_complete = True
            assert isinstance(stream.handler, Http2Stream)
            stream.handler.end_received(trailers_of(event.headers))

    def check(self, now_s: float) -> None:
        """Reset streams whose client has stopped reading the response. Called periodically."""
        previous = self._flushing
        self._flushing = {}
        for stream in self.streams:
            if stream.is_ended:
                queued_bytes, since_s = previous.get(stream, (stream.queued_bytes, now_s))
                if queued_bytes != stream.queued_bytes:
                    queued_bytes = stream.queued_bytes
                    since_s = now_s
                self._flushing[stream] = queued_bytes, since_s
                if now_s - since_s > self.gateway.limits.stall_s:
                    stream.reset(ErrorCode.CANCEL)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection."""
        self.gateway.clients.add(self)
        self.site.connections.add(self)
        super().connection_made(transport)
        # The base class also serves the API, where it restricts clients until they authenticate.
        # Those restrictions do not apply to the gateway, so lift them.
        self.peer.authenticated()
        if not self.site.is_open:  # the port has been removed meanwhile
            self.drain()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the requests."""
        self.gateway.clients.discard(self)
        self.site.connections.discard(self)
        super().connection_lost(exc)


class Http2Stream:
    """One request and its response."""

    def __init__(self, connection: Http2Client, stream: ServerStream) -> None:
        self.exchange: RequestSink | None = None
        self._stream = stream
        self._request: Request | None = None
        self._is_reading_paused = False
        self._has_no_body = stream.is_complete
        stream.reset_delay_s = RESET_DELAY_S
        try:
            self._request = request = http2.parse_request(stream.headers)
        except HttpError as error:
            refuse(connection.gateway, self, error)
            return
        router = connection.site.router
        origin = connection.origin
        dispatch(
            connection.gateway, router, self, origin, request, body=b"", is_end=stream.is_complete
        )

    # --- stream callbacks ---

    def data_received(self, data: bytes) -> None:
        """Forward a chunk of the body. libnghttp2 has checked it against Content-Length."""
        if self.exchange is not None:
            self.exchange.request_data(data)
        # Let the client send more, unless the exchange has paused it. Without an exchange, the body
        # is discarded.
        if not self._is_reading_paused or self.exchange is None:
            self.resume_reading()

    def end_received(self, trailers: Fields | None = None) -> None:
        """Forward the end of the request."""
        # For a request without a body, `dispatch` has already been told of the end.
        if self.exchange is not None and not self._has_no_body:
            self.exchange.request_end(trailers or [])

    def writable(self) -> None:
        """Resume reading the backend's response."""
        if self.exchange is not None:
            self.exchange.resume_response()

    def closed(self, error_code: int | None) -> None:
        """Cancel the request, if the response is not complete."""
        if self.exchange is not None:
            self.exchange.cancel()

    # --- the `Client` protocol, through which the response is sent ---

    def inform(self, response: Response) -> None:
        """Send an interim response."""
        stream = self._stream
        try:
            block = http2.format_response(response)
            stream.engine.send_informational_response(stream.stream_id, block)
        except NGH2Error as error:
            stream.lost(error)
        stream.sent(end=False)

    def respond(self, response: Response, body: bytes, is_end: bool) -> None:
        """Send the head of the response and the beginning of its body."""
        if self._stream.method == b"HEAD" or response.status in BODILESS:
            body = b""
        self._stream.respond(http2.format_response(response), end=is_end and not body)
        if body:
            self.send(body, is_end=is_end)

    def send(self, data: bytes, *, is_end: bool = False) -> None:
        """Send a chunk of the body."""
        self._stream.send(data, end=is_end)
        if not self._stream.is_writable and self.exchange is not None:
            self.exchange.pause_response()

    def finish(self, trailers: Fields) -> None:
        """End the response."""
        if trailers:
            self._stream.trailers(http2.format_fields(trailers))
        else:
            self._stream.send(b"", end=True)

    def interrupt(self, error: HttpError) -> None:
        """End a gRPC call with a status, and reset any other stream."""
        if self._request is not None and self._request.is_grpc and self._stream.is_writable:
            self._stream.trailers(grpc_status(error))
        else:
            self._stream.reset(ErrorCode.INTERNAL_ERROR)

    def switch(self, response: Response) -> tuple[asyncio.Transport, bytes]:
        """Always fails: HTTP/2 has no upgrade mechanism."""
        raise AssertionError("HTTP/2 has no upgrades")

    def pause_reading(self) -> None:
        """Stop replenishing the stream's flow-control window."""
        self._is_reading_paused = True

    def resume_reading(self) -> None:
        """Replenish the stream's flow-control window."""
        self._is_reading_paused = False
        self._stream.consumed(self._stream.unconsumed)
