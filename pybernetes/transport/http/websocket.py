"""Websockets (RFC 6455) over an upgraded connection; wsproto handles the framing.

As in Kubernetes, the server sends no pings, because a synchronous client answers them only while it
is reading. The connection's TCP keepalive detects a dead peer.
"""

import asyncio
import base64
import binascii
import hashlib
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from io import BytesIO
from typing import Final

from wsproto.connection import Connection, ConnectionState, ConnectionType
from wsproto.events import (
    BytesMessage,
    CloseConnection,
    Event,
    Ping,
    Pong,
    TextMessage,
)
from wsproto.utilities import LocalProtocolError

from pybernetes.formats.http1 import HttpError

from .reply import Disconnected, Duplex, MessageTooBig, Reply
from .request import Request

GUID: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
VERSION: Final = "13"
KEY_BYTES: Final = 16

# Close codes.
NORMAL = 1000
GOING_AWAY = 1001
PROTOCOL_ERROR = 1002
TOO_BIG = 1009

CLOSE_S: Final = 5.0
"""Timeout for the closing handshake."""


def accept(
    request: Request,
    reply: Reply,
    protocols: Sequence[str] = (),
    *,
    message_bytes_max: int,
) -> WebSocket:
    """Upgrade to a websocket; `protocols` are the supported subprotocols, best first.

    Raises HttpError if the request is not a valid handshake, or offers only unsupported
    subprotocols.
    """
    if request.method != "GET" or request.upgrade != "websocket":
        raise HttpError(400, "Upgrade request required")
    if request.header("sec-websocket-version") != VERSION:
        raise HttpError(400, f"only websocket version {VERSION} is supported")
    key = request.header("sec-websocket-key").encode()
    if not _is_valid_key(key):
        raise HttpError(400, "malformed Sec-WebSocket-Key")
    offered = [name.strip() for name in request.header("sec-websocket-protocol").split(",")]
    protocol = next((name for name in protocols if name in offered), "")
    has_offer = any(offered)  # a missing header gives [""]
    if has_offer and protocols and not protocol:
        raise HttpError(403, f"none of these subprotocols is supported: {', '.join(offered)}")
    digest = base64.b64encode(hashlib.sha1(key + GUID).digest()).decode()
    headers = [("Sec-WebSocket-Accept", digest)]
    if protocol:
        headers.append(("Sec-WebSocket-Protocol", protocol))
    return WebSocket(reply.upgrade(headers), protocol, message_bytes_max)


class WebSocket:
    """The server side of a websocket. One task may receive, and any task may send."""

    def __init__(self, duplex: Duplex, protocol: str, message_bytes_max: int) -> None:
        self.protocol = protocol
        """The negotiated subprotocol, or ""."""
        self.close_code: int | None = None
        """The code in the peer's close frame."""
        self._duplex = duplex
        self._message_bytes_max = message_bytes_max
        self._framer = Connection(ConnectionType.SERVER)
        self._events: deque[Event] = deque()
        self._fragments = BytesIO()
        self._message_bytes = 0
        """The size of the current message so far, including discarded fragments."""
        self._too_big_reason = ""
        """The error text for an oversized message, if one came. `close` sends it to the peer."""
        self._is_done_receiving = False

    async def receive(self) -> bytes | None:
        """Return the next message, text as UTF-8; None once either side has closed.

        Raises MessageTooBig.
        """
        while not self._is_done_receiving:
            if not self._events:
                await self._read_events()
            while self._events and not self._is_done_receiving:
                message = await self._handle_event(self._events.popleft())
                if message is not None:
                    return message
        return None

    async def send(self, message: bytes | str) -> None:
        """Send a message, waiting while the write buffer is full. Raises Disconnected."""
        if self._framer.state is not ConnectionState.OPEN:
            raise Disconnected("the websocket is closed")
        event = (
            TextMessage(data=message) if isinstance(message, str) else BytesMessage(data=message)
        )
        await self._duplex.write(self._framer.send(event))

    async def close(self, code: int = NORMAL, reason: str = "") -> None:
        """Send a close frame, and wait briefly for the peer's."""
        if self._too_big_reason:
            code = TOO_BIG
            reason = self._too_big_reason
        if self._framer.state is ConnectionState.OPEN:
            self._is_done_receiving = True
            try:
                async with asyncio.timeout(CLOSE_S):
                    await self._duplex.write(
                        self._framer.send(CloseConnection(code=code, reason=reason))
                    )
                    await self._wait_for_close()
            except TimeoutError, Disconnected:
                return

    async def _wait_for_close(self) -> None:
        """Discard messages until the peer's close frame or EOF."""
        while True:
            while self._events:
                event = self._events.popleft()
                if isinstance(event, CloseConnection):
                    self.close_code = int(event.code)
                    return
            data = await self._duplex.read()
            if not data:
                return
            self._feed(data)

    def _feed(self, data: bytes) -> None:
        self._framer.receive_data(data)
        self._events.extend(self._framer.events())

    async def _read_events(self) -> None:
        data = await self._duplex.read()
        if data:
            self._feed(data)
        else:
            self._is_done_receiving = True

    async def _handle_event(self, event: Event) -> bytes | None:
        """Handle an event; return the message that it completes, if any."""
        if isinstance(event, TextMessage | BytesMessage):
            self._add_fragment(event)
            return self._take_message() if event.message_finished else None
        if isinstance(event, Ping):
            await self._send_control(event.response())
        elif isinstance(event, CloseConnection):
            self._is_done_receiving = True
            self.close_code = int(event.code)
            await self._send_control(event.response())
        return None

    def _add_fragment(self, event: TextMessage | BytesMessage) -> None:
        fragment = event.data.encode() if isinstance(event, TextMessage) else event.data
        self._message_bytes += len(fragment)
        # An oversized message is discarded, but still read to its end. A synchronous client must
        # finish sending before it can read our close frame.
        if self._message_bytes <= self._message_bytes_max:
            self._fragments.write(fragment)

    def _take_message(self) -> bytes:
        """Return the complete message, and start the next one. Raises MessageTooBig."""
        if self._message_bytes > self._message_bytes_max:
            self._fragments.close()
            self._is_done_receiving = True
            self._too_big_reason = (
                f"a WebSocket message of {self._message_bytes} bytes "
                f"exceeds the limit of {self._message_bytes_max} bytes"
            )
            raise MessageTooBig(self._too_big_reason)
        message = self._fragments.getvalue()  # unlike bytes(bytearray), this does not copy
        self._fragments = BytesIO()
        self._message_bytes = 0
        return message

    async def _send_control(self, event: Pong | CloseConnection) -> None:
        """Send a control frame, ignoring a closed connection."""
        with suppress(LocalProtocolError, Disconnected):  # received messages can still be read
            await self._duplex.write(self._framer.send(event))


def _is_valid_key(key: bytes) -> bool:
    try:
        return len(base64.b64decode(key, validate=True)) == KEY_BYTES
    except binascii.Error:
        return False
