"""Server-side helpers for Kubernetes' WebSocket endpoints.

A browser cannot set an Authorization header on a WebSocket, so it offers its bearer token as one of
the subprotocols. Exec and port-forward multiplex numbered *channels* over one WebSocket.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/authentication/request/websocket/protocol.go.
"""

import asyncio
import base64
import binascii
from collections.abc import AsyncGenerator, Coroutine
from typing import Any, Final, Protocol

from pybernetes.formats.channels import BEARER, Framing
from pybernetes.machinery.errors import Unauthorized
from pybernetes.transport.http.opening import Socket

PROTOCOLS: Final = "sec-websocket-protocol"
INPUT_CHUNK_BYTES: Final = 256 << 10
"""A larger message is passed on in chunks, so that no later buffer holds all of it."""


class Request(Protocol):
    """The parts of a request that this module reads."""

    upgrade: str

    def header(self, name: str) -> str:
        """Return a header's value, or "" if it is absent."""
        ...


def is_websocket_request(request: Request) -> bool:
    """Return whether the request is a websocket upgrade."""
    return request.upgrade == "websocket"


def bearer(request: Request) -> str:
    """Return the bearer token in the subprotocols, or "". Raises Unauthorized."""
    offered = _offered_protocols(request)
    tokens = [name.removeprefix(BEARER) for name in offered if name.startswith(BEARER)]
    if not tokens:
        return ""
    if len(tokens) > 1:
        raise Unauthorized("multiple base64.bearer.authorization tokens specified")
    if len(offered) == 1:
        raise Unauthorized("missing additional subprotocol")
    (token,) = tokens
    padding = "=" * (-len(token) % 4)
    try:
        return base64.urlsafe_b64decode(token + padding).decode()
    except binascii.Error, ValueError:
        raise Unauthorized("invalid base64.bearer.authorization token encoding") from None


def protocols(request: Request) -> list[str]:
    """Return the subprotocols that the client offers, in its order, without the token."""
    return [name for name in _offered_protocols(request) if not name.startswith(BEARER)]


async def channel_input(socket: Socket, framing: Framing) -> AsyncGenerator[tuple[int, bytes]]:
    """Yield a channel and a non-empty chunk, until the client disconnects. Raises MessageTooBig."""
    while (message := await socket.receive()) is not None:
        decoded = framing.decode(message)
        del message  # a large message must not stay in memory twice, or until the next one
        if decoded is None:
            continue
        channel, data = decoded
        for start in range(0, len(data), INPUT_CHUNK_BYTES):
            yield channel, data[start : start + INPUT_CHUNK_BYTES]
        del decoded, data


async def run_send_only(socket: Socket, sender: Coroutine[Any, Any, None]) -> None:
    """Run `sender` until it finishes or the client disconnects, discarding the client's messages.

    Raises Disconnected, and any error of `sender`.
    """
    try:
        async with asyncio.TaskGroup() as tasks:
            running = {tasks.create_task(sender), tasks.create_task(_discard_until_closed(socket))}
            await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
            for task in running:
                task.cancel()
    except ExceptionGroup as group:
        raise group.exceptions[0] from None


async def _discard_until_closed(socket: Socket) -> None:
    while await socket.receive() is not None:
        continue


def _offered_protocols(request: Request) -> list[str]:
    names = request.header(PROTOCOLS).split(",")
    return [name.strip() for name in names if name.strip()]
