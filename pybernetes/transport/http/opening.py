"""A request that can be upgraded to a WebSocket or to a raw byte stream."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from .reply import Duplex, Reply
from .request import Request

if TYPE_CHECKING:
    from .websocket import WebSocket


class Socket(Protocol):
    """A websocket, as handlers see it."""

    @property
    def protocol(self) -> str:
        """Return the subprotocol agreed on."""
        ...

    async def receive(self) -> bytes | None:
        """Return the next message; None when the client has gone."""
        ...

    async def send(self, message: bytes | str) -> None:
        """Send one message. Raises Disconnected when the client has gone."""
        ...


class Opening(Protocol):
    """A request whose answer is not a message of ours: mostly, to speak something else."""

    request: Request
    reply: Reply
    is_secure: bool
    """The client came by TLS."""

    @property
    def upgrade(self) -> str:
        """Return what the client wants to speak, in lower case; "" if it wants nothing else."""
        ...

    def websocket(self, protocols: Sequence[str]) -> Socket:
        """Grant a websocket; `protocols` are the subprotocols that we speak, best first."""
        ...

    def raw(self, headers: Sequence[tuple[str, str]]) -> Duplex:
        """Grant whatever was wanted, as raw bytes both ways."""
        ...


class _Socket:
    """A websocket whose messages are all bytes."""

    def __init__(self, inner: "WebSocket") -> None:
        self._inner = inner

    @property
    def protocol(self) -> str:
        return self._inner.protocol

    async def receive(self) -> bytes | None:
        message = await self._inner.receive()
        return message.encode() if isinstance(message, str) else message

    async def send(self, message: bytes | str) -> None:
        await self._inner.send(message)


class HttpOpening:
    """The opening of a request that came over HTTP. Whoever made it closes it."""

    def __init__(
        self, request: Request, reply: Reply, *, is_secure: bool, message_bytes_max: int
    ) -> None:
        self.request = request
        self.reply = reply
        self.is_secure = is_secure
        self._message_bytes_max = message_bytes_max
        self._socket: WebSocket | None = None

    @property
    def upgrade(self) -> str:
        """What the client wants to speak."""
        return self.request.upgrade

    def websocket(self, protocols: Sequence[str]) -> Socket:
        """Grant a websocket. Raises HttpError when the request is none for one."""
        from . import websocket  # a tenth of all that is loaded at a start

        self._socket = websocket.accept(
            self.request, self.reply, protocols, message_bytes_max=self._message_bytes_max
        )
        return _Socket(self._socket)

    def raw(self, headers: Sequence[tuple[str, str]]) -> Duplex:
        """Grant whatever was wanted. Raises HttpError when nothing was."""
        return self.reply.upgrade(headers)

    async def close(self) -> None:
        """Say goodbye where a websocket was granted."""
        if self._socket is not None:
            await self._socket.close()
