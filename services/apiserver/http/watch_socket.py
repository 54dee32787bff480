"""Watches over WebSocket, for browser dashboards: one message for each event.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/handlers/watch.go (HandleWS).
"""

from contextlib import aclosing

from pybernetes.schema import wire
from pybernetes.streaming import sockets
from pybernetes.transport.http.opening import Opening, Socket

from ..reading.watching import Watch
from .messages import JSON_TYPE, Request, Response, Upgrade, WatchEncoder


def answer(request: Request, watch: Watch, teller: WatchEncoder, content_type: str) -> Upgrade:
    """Return the conversation that is a watch; it ends with it, or when the client leaves."""
    protocols = sockets.protocols(request)  # any name will do: events look the same

    async def run(opening: Opening) -> None:
        try:
            socket = opening.websocket(protocols)
            telling = _tell(socket, watch, teller, is_text=content_type == JSON_TYPE)
            await sockets.speak(socket, telling)
        finally:
            watch.close()

    return Upgrade(run)


def refusal(request: Request, event: Response) -> Upgrade:
    """Return the conversation that is one event, which says why there is no watch."""
    protocols = sockets.protocols(request)  # any name will do: events look the same
    body = event.body
    assert isinstance(body, bytes)

    async def run(opening: Opening) -> None:
        socket = opening.websocket(protocols)
        await socket.send(_message(body, is_text=event.content_type == JSON_TYPE))

    return Upgrade(run)


async def _tell(socket: Socket, watch: Watch, teller: WatchEncoder, *, is_text: bool) -> None:
    async with aclosing(watch.batches()) as batches:
        async for batch in batches:
            for told in batch:
                await socket.send(_message(teller.event(told), is_text=is_text))


def _message(event: bytes, *, is_text: bool) -> str | bytes:
    """Return an event without the length before it: messages have their own."""
    return event.decode() if is_text else event[wire.FRAME_HEAD_BYTES :]
