"""Authenticates a gRPC stream before its body is read, on a port that anyone can reach.

Until then the stream's data stays unacknowledged, so HTTP/2 flow control bounds what a client
without credentials can make the server hold.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final

from pybernetes.logs import get_logger

from ..http2 import CLOSED_HANDLER, Accept, ServerStream, StreamHandler
from ..peer import Check
from ..status import NO_CREDENTIALS

_GRPC_RESPONSE: Final = ((b":status", b"200"), (b"content-type", b"application/grpc"))
_UNAUTHENTICATED: Final = (
    *_GRPC_RESPONSE,
    (b"grpc-status", b"16"),
    (b"grpc-message", NO_CREDENTIALS.encode()),
)
_UNAVAILABLE: Final = (
    *_GRPC_RESPONSE,
    (b"grpc-status", b"14"),
    (b"grpc-message", b"the credentials cannot be checked now"),
)

log = get_logger("grpc")


def refuse(stream: ServerStream) -> StreamHandler:
    """End a call with UNAUTHENTICATED, and return a handler that ignores its further events."""
    stream.respond(_UNAUTHENTICATED, end=True)
    return CLOSED_HANDLER


def authenticated(
    grpc: Accept,
    check: Check,
    run: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None] | None],
) -> Accept:
    """Wrap `grpc` so that it gets only streams with a client certificate or other credentials.

    `check` verifies the credentials in the headers, in a task that `run` starts. It returns the
    authenticated peer, or None if they are invalid.
    """

    async def authenticate_and_dispatch(stream: ServerStream, buffer: _BufferedStream) -> None:
        try:
            peer = await check(stream.peer, stream.path.decode("latin-1"), stream.headers)
            # The check is done, so closing the stream must not cancel this task.
            buffer.check_task = None
            stream.checked_peer = peer
            handler = grpc(stream) if peer is not None and stream.is_open else refuse(stream)
            buffer.forward_to(handler)
        except Exception as error:
            log.warning("cannot authenticate a call", error=repr(error))
            stream.respond(_UNAVAILABLE, end=True)
            buffer.forward_to(CLOSED_HANDLER)

    def accept(stream: ServerStream) -> StreamHandler:
        if stream.peer.certificate is not None:
            return grpc(stream)
        buffer = _BufferedStream()
        buffer.check_task = run(authenticate_and_dispatch(stream, buffer))
        return buffer

    return accept


class _BufferedStream:
    """Holds a stream's events until its handler is known, then forwards them."""

    def __init__(self) -> None:
        self._handler: StreamHandler | None = None
        self._chunks: list[bytes] = []
        self._has_ended = False
        self.check_task: asyncio.Task[None] | None = None
        """The pending authentication check."""

    def forward_to(self, handler: StreamHandler) -> None:
        """Pass the buffered events, and all later ones, to `handler`."""
        self._handler = handler
        chunks = self._chunks
        self._chunks = []
        for chunk in chunks:
            handler.data_received(chunk)
        if self._has_ended:
            handler.end_received()

    def data_received(self, data: bytes) -> None:
        if self._handler is None:
            self._chunks.append(data)
        else:
            self._handler.data_received(data)

    def end_received(self) -> None:
        self._has_ended = True
        if self._handler is not None:
            self._handler.end_received()

    def writable(self) -> None:
        if self._handler is not None:
            self._handler.writable()

    def closed(self, error_code: int | None) -> None:
        self._chunks.clear()
        if self.check_task is not None:
            self.check_task.cancel()
        if self._handler is not None:
            self._handler.closed(error_code)
