"""The server's end of a client's exec or attach connection, and its WebSocket implementation.

`exec.py` relays between such a `Console` and a node agent. `spdy_console.py` is the implementation
for SPDY.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Protocol

from pybernetes.formats import channels
from pybernetes.formats.channels import CLOSE, OUTCOME, RESIZE, STDERR, STDIN, STDOUT
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.transport.http.opening import Socket

from .sockets import channel_input

PROTOCOL_HEADER = "X-Stream-Protocol-Version"
"""The header in which client and server negotiate the SPDY subprotocol."""


@dataclass(frozen=True, slots=True)
class Input:
    """One input message from the client."""

    channel: int
    """STDIN, RESIZE or CLOSE. CLOSE means that standard input has ended."""
    data: bytes = b""


class Console(Protocol):
    """The client side of an exec or attach session, independent of the transport."""

    def inputs(self) -> AsyncGenerator[Input]:
        """Yield the client's input until it disconnects. Raises MessageTooBig."""
        ...

    async def send(self, channel: int, data: bytes) -> None:
        """Send output. Raises Disconnected."""
        ...

    async def finish(self, status: Json) -> None:
        """Send the exit status. Raises Disconnected."""
        ...


class WebSocketConsole:
    """A `Console` over a websocket with one of the channel subprotocols."""

    def __init__(self, socket: Socket, start: pb.ExecStart) -> None:
        self._socket = socket
        self._start = start
        self._framing = channels.framing(socket.protocol)

    async def inputs(self) -> AsyncGenerator[Input]:
        async with aclosing(channel_input(self._socket, self._framing)) as chunks:
            async for channel, data in chunks:
                if channel in (STDIN, RESIZE):
                    yield Input(channel, data)
                elif channel == CLOSE and data[0] == STDIN:  # the data is the channel to close
                    yield Input(CLOSE)

    async def send_initial_message(self) -> None:
        """Send an empty message on the first channel that the client listens to."""
        if self._start.stdout:
            first = STDOUT
        elif self._start.stderr:
            first = STDERR
        else:
            first = OUTCOME
        await self.send(first, b"")

    async def send(self, channel: int, data: bytes) -> None:
        for message in self._framing.messages(channel, data):
            await self._socket.send(message)

    async def finish(self, status: Json) -> None:
        """Send the exit status on the OUTCOME channel, which Kubernetes calls the error channel."""
        payload = self._framing.outcome(status)
        if payload:
            await self._socket.send(self._framing.encode(OUTCOME, payload))
