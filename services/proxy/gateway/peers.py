"""The interfaces between an exchange and its two connections, in any HTTP version.

Each arrow names the interface that is called:

    client connection --RequestSink--> exchange --Upstream------> backend connection
    client connection <--Client------- exchange <--ResponseSink-- backend connection

Everywhere, `is_end` says that the message is complete with this call.
"""

import asyncio
from collections.abc import Callable
from typing import Protocol

from pybernetes.formats.http1 import Fields, HttpError

from ..core.gateway.messages import Request, Response


class Connection(Protocol):
    """A connection, as the server uses it for timeouts and shutdown."""

    def check(self, now_s: float) -> None:
        """Enforce timeouts."""

    def drain(self) -> None:
        """Close as soon as no request is in flight."""

    def abort(self) -> None:
        """Close at once."""


class RequestSink(Protocol):
    """The client-facing interface of an exchange."""

    def request_data(self, data: bytes) -> None:
        """Receive a chunk of the request body."""

    def request_end(self, trailers: Fields) -> None:
        """Receive the end of the request."""

    def pause_response(self) -> None:
        """Stop reading from the backend: the client is slower."""

    def resume_response(self) -> None:
        """Resume reading from the backend."""

    def fail(self, error: HttpError) -> None:
        """Respond with an error, or abort a response that has started."""

    def cancel(self) -> None:
        """Cancel the request: the client has disconnected."""


class ResponseSink(Protocol):
    """The backend-facing interface of an exchange."""

    def connected(self, upstream: Upstream) -> None:
        """Send the request on a new connection."""

    def not_connected(self, error: OSError) -> None:
        """Handle a failure to connect to a backend, by trying another endpoint."""

    def response_head(self, response: Response, body: bytes, is_end: bool) -> None:
        """Receive the head of a response, and the part of its body that has arrived."""

    def response_data(self, data: bytes) -> None:
        """Receive a chunk of the response body."""

    def response_end(self, trailers: Fields) -> None:
        """Receive the end of the response."""

    def switched(self, response: Response, transport: asyncio.Transport, rest: bytes) -> None:
        """Take over the connection after an upgrade; `rest` is the data already received."""

    def pause_request(self) -> None:
        """Stop reading from the client: the backend is slower."""

    def resume_request(self) -> None:
        """Resume reading from the client."""

    def disconnected(self, *, is_reused: bool, is_unprocessed: bool) -> None:
        """Handle the loss of the backend connection, by retrying or failing the request.

        `is_reused` says that the connection came from the pool. `is_unprocessed` says that the
        backend has certainly not acted on the request.
        """

    def fail(self, error: HttpError) -> None:
        """Respond with an error, or abort a response that has started."""


class Peer(Protocol):
    """What `Client` and `Upstream` have in common: sending a body, and flow control."""

    def send(self, data: bytes) -> None:
        """Send a chunk of the body."""

    def finish(self, trailers: Fields) -> None:
        """End the message."""

    def pause_reading(self) -> None:
        """Stop reading the peer's message. Data that was already received may still arrive."""

    def resume_reading(self) -> None:
        """Resume reading the peer's message."""


class Client(Peer, Protocol):
    """The client's connection or stream. Its `exchange` is set until the response ends."""

    exchange: RequestSink | None

    def inform(self, response: Response) -> None:
        """Send an interim (1xx) response."""

    def respond(self, response: Response, body: bytes, is_end: bool) -> None:
        """Send the head of the response and the beginning of its body."""

    def interrupt(self, error: HttpError) -> None:
        """Abort a response so that the client can detect that it is incomplete."""

    def switch(self, response: Response) -> tuple[asyncio.Transport, bytes]:
        """Send a 101 response; return the transport and any bytes received after the request."""


class Mirror(Protocol):
    """A copy of a request, whose response is discarded."""

    exchange: RequestSink | None

    def copy(self, data: bytes) -> None:
        """Forward a chunk of the body, or cancel the mirror if its backend is too slow."""


class Upstream(Peer, Protocol):
    """A backend's connection or stream, for one request."""

    def start(self, exchange: ResponseSink, request: Request, body: bytes, is_end: bool) -> None:
        """Send the head of the request and the beginning of its body."""

    def cancel(self) -> None:
        """Cancel the request, without a further call to the exchange."""


Spawn = Callable[..., None]
"""Runs a coroutine function with arguments in a task whose failure is only logged."""
