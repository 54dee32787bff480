"""Watches over WebSocket, for browser dashboards: one message for each event.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/handlers/watch.go (HandleWS).
"""

from contextlib import aclosing

from pybernetes.schema import wire
from pybernetes.streaming import sockets
from pybernetes.transport.http.opening import Opening, Socket

from ..reading.watching import Watch
from ..wire.messages import JSON_TYPE, Request, Response, Upgrade, WatchEncoder


def upgrade(request: Request, watch: Watch, encoder: WatchEncoder, content_type: str) -> Upgrade:
    """Return an upgrade that streams a watch until it ends or the client disconnects."""
    protocols = sockets.protocols(request)  # events are the same in any subprotocol

    async def run(opening: Opening) -> None:
        try:
            socket = opening.websocket(protocols)
            sending = _send_events(socket, watch, encoder, is_text=content_type == JSON_TYPE)
            await sockets.run_send_only(socket, sending)
        finally:
            watch.close()

    return Upgrade(run)


def upgrade_with_error(request: Request, event: Response) -> Upgrade:
    """Return an upgrade that sends one error event, for a watch that failed to start."""
    protocols = sockets.protocols(request)  # events are the same in any subprotocol
    body = event.body
    assert isinstance(body, bytes)

    async def run(opening: Opening) -> None:
        socket = opening.websocket(protocols)
        await socket.send(_message(body, is_text=event.content_type == JSON_TYPE))

    return Upgrade(run)


async def _send_events(
    socket: Socket, watch: Watch, encoder: WatchEncoder, *, is_text: bool
) -> None:
    async with aclosing(watch.batches()) as batches:
        async for batch in batches:
            for item in batch:
                await socket.send(_message(encoder.event(item), is_text=is_text))


def _message(event: bytes, *, is_text: bool) -> str | bytes:
    """Convert an encoded event to a WebSocket message.

    A JSON event becomes text. A binary event loses its length prefix, because a WebSocket message
    has a length of its own.
    """
    return event.decode() if is_text else event[wire.FRAME_HEAD_BYTES :]
