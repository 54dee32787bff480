"""Container logs over WebSocket, for browsers, which cannot read endless responses.

Differs: a client that offers only the exec subprotocols, such as `stream` in the official Python
client, gets the log on the stdout channel; Kubernetes rejects it.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/httpstream/wsstream/stream.go.
"""

import base64
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from pybernetes.formats import channels
from pybernetes.formats.channels import OUTCOME, STDOUT
from pybernetes.streaming import sockets
from pybernetes.transport.http.opening import Opening, Socket

from ..wire.messages import Request, Upgrade

BINARY = "binary.k8s.io"
BASE64 = "base64.binary.k8s.io"
PROTOCOLS: Final = (BINARY, BASE64, *channels.WEBSOCKET_PROTOCOLS)
"""The supported subprotocols; the default is BINARY."""


def upgrade(request: Request, log: AsyncGenerator[bytes]) -> Upgrade:
    """Return an upgrade that streams a log until it ends or the client disconnects."""
    offered = [protocol for protocol in sockets.protocols(request) if protocol in PROTOCOLS]

    async def run(opening: Opening) -> None:
        async with aclosing(log):
            socket = opening.websocket(offered or PROTOCOLS)
            await sockets.run_send_only(socket, _send_log(socket, log))

    return Upgrade(run)


async def _send_log(socket: Socket, log: AsyncGenerator[bytes]) -> None:
    await socket.send(_message(socket.protocol, b""))  # tells the client that the stream is open
    async for chunk in log:
        if not chunk:
            continue
        for fragment in channels.pieces(chunk):
            await socket.send(_message(socket.protocol, fragment))
    # An exec client expects an exit status at the end, so report success.
    if socket.protocol in channels.WEBSOCKET_PROTOCOLS:
        framing = channels.framing(socket.protocol)
        success = channels.exit_status(command=(), code=0, error="")
        if outcome := framing.outcome(success):
            await socket.send(framing.encode(OUTCOME, outcome))


def _message(protocol: str, data: bytes) -> str | bytes:
    if protocol in channels.WEBSOCKET_PROTOCOLS:
        return channels.framing(protocol).encode(STDOUT, data)
    return base64.b64encode(data).decode() if protocol == BASE64 else data
