"""Requests that the gateway sends itself: to mirrors and to auth servers."""

import asyncio

from pybernetes.formats.http1 import Fields, HttpError

from ..core.gateway.messages import Response
from .exchange import Exchange
from .peers import RequestSink
from .state import Gateway


class Subrequest:
    """Takes the place of the client's connection for such a request, and discards the response."""

    def __init__(self) -> None:
        self.exchange: RequestSink | None = None
        """The running exchange, which sets this attribute itself and clears it when it ends."""

    def start(
        self, gateway: Gateway, exchange: Exchange, body: bytes = b"", is_end: bool = True
    ) -> None:
        """Start an exchange that does not count in the metrics.

        `is_end` means `body` is complete.
        """
        gateway.subrequests += 1  # the exchange decrements this when it ends
        exchange.is_counted = False
        exchange.start(body, is_end)

    def pause_reading(self) -> None:
        """Do nothing: no client is read."""

    def resume_reading(self) -> None:
        """Do nothing: no client is read."""

    def inform(self, response: Response) -> None:
        """Discard the informational response."""

    def respond(self, response: Response, body: bytes, is_end: bool) -> None:
        """Discard the response."""

    def send(self, data: bytes) -> None:
        """Discard the body chunk."""

    def finish(self, trailers: Fields) -> None:
        """Discard the trailers."""

    def interrupt(self, error: HttpError) -> None:
        """Ignore the error."""

    def switch(self, response: Response) -> tuple[asyncio.Transport, bytes]:
        raise AssertionError("a subrequest asks for no upgrade")
