"""Opening: a request that its handler may upgrade to a WebSocket or to a raw byte stream."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, Protocol

from .reply import Duplex, Reply
from .request import Request

if TYPE_CHECKING:
    from .websocket import WebSocket

MESSAGE_BYTES_MAX: Final = 3 << 20
"""The default limit of a websocket message from the client; the same as for a request body."""


class Socket(Protocol):
    """A websocket, as handlers see it."""

    @property
    def protocol(self) -> str:
        """Return the negotiated subprotocol."""
        ...

    async def receive(self) -> bytes | None:
        """Return the next message, or None after a disconnect. Raises MessageTooBig."""
        ...

    async def send(self, message: bytes | str) -> None:
        """Send one message. Raises Disconnected when the client has disconnected."""
        ...


class Opening(Protocol):
    """A request whose handler writes the response itself, usually to upgrade the protocol."""

    request: Request
    reply: Reply
    is_secure: bool
    """Whether the client connected over TLS."""

    @property
    def upgrade(self) -> str:
        """Return the requested upgrade protocol in lower case, or "" if there is none."""
        ...

    def websocket(
        self, protocols: Sequence[str], *, message_bytes_max: int = MESSAGE_BYTES_MAX
    ) -> Socket:
        """Upgrade to a websocket; `protocols` are the supported subprotocols, best first."""
        ...

    def raw(self, headers: Sequence[tuple[str, str]]) -> Duplex:
        """Accept the requested upgrade and return the raw byte stream."""
        ...


class HttpOpening:
    """An `Opening` for an HTTP request. Its creator must close it."""

    def __init__(self, request: Request, reply: Reply, *, is_secure: bool) -> None:
        self.request = request
        self.reply = reply
        self.is_secure = is_secure
        self._socket: WebSocket | None = None

    @property
    def upgrade(self) -> str:
        return self.request.upgrade

    def websocket(
        self, protocols: Sequence[str], *, message_bytes_max: int = MESSAGE_BYTES_MAX
    ) -> Socket:
        """Upgrade to a websocket. Raises HttpError if the request is not a websocket handshake."""
        from . import websocket  # imported late: it would be a tenth of the startup imports

        self._socket = websocket.accept(
            self.request, self.reply, protocols, message_bytes_max=message_bytes_max
        )
        return self._socket

    def raw(self, headers: Sequence[tuple[str, str]]) -> Duplex:
        """Accept the requested upgrade. Raises HttpError if none was requested."""
        return self.reply.upgrade(headers)

    async def close(self) -> None:
        """Close the websocket, if there is one."""
        if self._socket is not None:
            await self._socket.close()
