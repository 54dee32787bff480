"""The interfaces between an exchange and its two connections, in any HTTP version."""

import asyncio
from collections.abc import Callable
from typing import Protocol

from ..core.gateway.messages import Fields, HttpError, Request, Response


class Connection(Protocol):
    """What the server needs to enforce timeouts and to stop."""

    def check(self, now_s: float) -> None:
        """Enforce timeouts."""

    def drain(self) -> None:
        """Close as soon as no request is in flight."""

    def abort(self) -> None:
        """Close at once."""


class RequestSink(Protocol):
    """An exchange, as its client sees it."""

    def request_data(self, data: bytes) -> None:
        """Take a piece of the request's body."""

    def request_end(self, trailers: Fields) -> None:
        """Take the end of the request."""

    def pause_response(self) -> None:
        """Stop reading from the backend: the client is slower."""

    def resume_response(self) -> None:
        """Go on reading from the backend."""

    def fail(self, error: HttpError) -> None:
        """Respond with an error, or break off the response."""

    def cancel(self) -> None:
        """Stop: the client is gone."""


class ResponseSink(Protocol):
    """An exchange, as its backend sees it."""

    def connected(self, upstream: "Upstream") -> None:
        """Send the request on a new connection."""

    def not_connected(self, error: OSError) -> None:
        """Try another endpoint."""

    def response_head(self, response: Response, body: bytes, is_end: bool) -> None:
        """Take the head of a response, and as much of its body as has arrived."""

    def response_data(self, data: bytes) -> None:
        """Take a piece of the response's body."""

    def response_end(self, trailers: Fields) -> None:
        """Take the end of the response."""

    def switched(self, response: Response, transport: asyncio.Transport, rest: bytes) -> None:
        """Take over a connection that now speaks another protocol, of which `rest` has arrived."""

    def pause_request(self) -> None:
        """Stop reading from the client: the backend is slower."""

    def resume_request(self) -> None:
        """Go on reading from the client."""

    def disconnected(self, *, is_reused: bool, is_unprocessed: bool) -> None:
        """Retry or fail. `is_unprocessed`: the backend has certainly not acted on the request."""

    def fail(self, error: HttpError) -> None:
        """Respond with an error, or break off the response."""


class Peer(Protocol):
    """Where the body of a message goes."""

    def send(self, data: bytes) -> None:
        """Send a piece of the body."""

    def finish(self, trailers: Fields) -> None:
        """End the message."""

    def pause_reading(self) -> None:
        """Deliver no more of the other message's body than has been received."""

    def resume_reading(self) -> None:
        """Go on delivering."""


class Client(Peer, Protocol):
    """Where a request came from. It forgets its exchange when the response ends."""

    exchange: RequestSink | None

    def inform(self, response: Response) -> None:
        """Send an interim (1xx) response."""

    def respond(self, response: Response, body: bytes, is_end: bool) -> None:
        """Send the head of the response and the beginning of its body."""

    def interrupt(self, error: HttpError) -> None:
        """End a response so that the client can tell that it is incomplete."""

    def switch(self, response: Response) -> tuple[asyncio.Transport, bytes]:
        """Send a 101 response; give up the connection, and what was received after the request."""


class Mirror(Protocol):
    """A copy of a request, whose response is discarded."""

    exchange: RequestSink | None

    def copy(self, data: bytes) -> None:
        """Forward a piece of the body, or give up if the backend is too slow."""


class Upstream(Peer, Protocol):
    """A backend's connection or stream, for one request."""

    def start(self, exchange: ResponseSink, request: Request, body: bytes, is_end: bool) -> None:
        """Send the head of the request and the beginning of its body."""

    def cancel(self) -> None:
        """Give up the request, without a further call to the exchange."""


Spawn = Callable[..., None]
"""Runs a coroutine function with arguments in a task whose failure is only logged."""
