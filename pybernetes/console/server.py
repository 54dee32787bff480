"""The web console's HTTP server, which serves static files and a WebSocket.

Each page has one WebSocket. Its Host and Origin headers are checked, and its first message
(`Hello`) must log it in.
"""

import asyncio
import logging
import re
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import msgspec
from aiohttp import WSCloseCode, WSMsgType, web
from aiohttp.http import HttpProcessingError

from .cluster import Cluster
from .core.params import Hello
from .core.sessions import Sessions
from .page import Page
from .static_files import StaticFiles

HELLO_TIMEOUT_S = 5.0
HELLO_BYTES_MAX = 1024
MESSAGE_BYTES_MAX = 8 << 20
"""The largest message. An edit has two copies of an object of up to 1.5 MiB, as YAML in JSON."""
PAGES_MAX = 64
ANONYMOUS_CONNECTIONS_MAX = 128
"""The limit on connections without a login.

At the limit, a new connection displaces the oldest, so idle ones cannot lock the user out.
"""
REQUEST_TIMEOUT_S = 30.0
"""How long a connection may take to send its next request."""
CLOSE_TIMEOUT_S = 1.0
NOT_LOGGED_IN = 4401
"""Our WebSocket close code for a refused login."""

HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
        "connect-src 'self'; require-trusted-types-for 'script'; trusted-types 'none'; "
        "frame-ancestors 'none'; base-uri 'none'; form-action 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}

_ALLOWED_HOST = re.compile(r"(127\.0\.0\.1|localhost)(:[0-9]{1,5})?")
"""Allowed Host headers, to prevent DNS rebinding.

Any port is allowed, because `ssh -L` may change it.
"""


def _is_server_fault(record: logging.LogRecord) -> bool:
    """Return whether to log a record. A malformed request gets 400, and is not logged."""
    _, error, _ = record.exc_info or (None, None, None)
    return not isinstance(error, HttpProcessingError)


_log = logging.getLogger(__name__)
_log.addFilter(_is_server_fault)


@asynccontextmanager
async def serving(
    listener: socket.socket, cluster: Cluster, sessions: Sessions
) -> AsyncIterator[None]:
    """Serve the console on a socket for the duration of a block."""
    server = _Server(cluster, sessions)
    runner = web.ServerRunner(server, shutdown_timeout=CLOSE_TIMEOUT_S)
    await runner.setup()
    try:
        await web.SockSite(runner, listener).start()
        yield
    finally:
        server.disconnect()
        await runner.cleanup()


class _Server(web.Server):
    def __init__(self, cluster: Cluster, sessions: Sessions) -> None:
        super().__init__(
            self._respond,
            logger=_log,
            access_log=None,
            keepalive_timeout=REQUEST_TIMEOUT_S,
            handler_cancellation=True,
        )
        self._cluster = cluster
        self._sessions = sessions
        self._files = StaticFiles()
        self._anonymous: dict[object, asyncio.Transport] = {}
        """The connections without a login, oldest first, by their handler (`request.protocol`)."""
        self._logged_in: list[asyncio.Transport] = []
        """The connections of the pages that have logged in."""

    def connection_made(self, handler: web.RequestHandler, transport: asyncio.Transport) -> None:
        super().connection_made(handler, transport)
        if len(self._anonymous) >= ANONYMOUS_CONNECTIONS_MAX:
            oldest = next(iter(self._anonymous))
            self._anonymous.pop(oldest).abort()
        self._anonymous[handler] = transport

    def connection_lost(
        self, handler: web.RequestHandler, exc: BaseException | None = None
    ) -> None:
        super().connection_lost(handler, exc)
        self._anonymous.pop(handler, None)

    def disconnect(self) -> None:
        for transport in (*self._anonymous.values(), *self._logged_in):
            transport.abort()

    async def _respond(self, request: web.BaseRequest) -> web.StreamResponse:
        host = request.headers.get("Host", "")
        if not _ALLOWED_HOST.fullmatch(host):
            response = web.Response(status=403, text="The host must be 127.0.0.1 or localhost.\n")
        elif request.method not in ("GET", "HEAD"):
            response = web.Response(status=405, headers={"Allow": "GET, HEAD"})
        elif request.path != "/ws":
            response = self._files.respond(request)
        elif request.headers.get("Origin") != f"http://{host}":
            response = web.Response(status=403, text="The origin must be the console's own.\n")
        else:
            return await self._serve_websocket(request)
        response.headers.update(HEADERS)
        return response

    async def _serve_websocket(self, request: web.BaseRequest) -> web.WebSocketResponse:
        ws = web.WebSocketResponse(
            timeout=CLOSE_TIMEOUT_S, compress=False, max_msg_size=MESSAGE_BYTES_MAX
        )
        await ws.prepare(request)
        if (transport := request.transport) is None:
            return ws
        session = await self._log_in(ws, transport)
        if session is None:
            await ws.close(code=NOT_LOGGED_IN, message=b"not logged in")
        elif len(self._logged_in) >= PAGES_MAX:
            await ws.close(code=WSCloseCode.TRY_AGAIN_LATER, message=b"too many open pages")
        else:
            self._anonymous.pop(request.protocol, None)
            self._logged_in.append(transport)
            try:
                await Page(ws, self._cluster).run(session)
            finally:
                self._logged_in.remove(transport)
        return ws

    async def _log_in(self, ws: web.WebSocketResponse, transport: asyncio.Transport) -> str | None:
        """Read the page's first message, and return its session token; None if it is refused."""
        with _BytesLimit(transport), suppress(TimeoutError, msgspec.DecodeError, RecursionError):
            async with asyncio.timeout(HELLO_TIMEOUT_S):
                message = await ws.receive()
            if message.type is WSMsgType.TEXT:
                hello = msgspec.json.decode(message.data, type=Hello)
                return self._sessions.admit(hello, self._cluster.clock.now().timestamp())
        return None


class _BytesLimit(asyncio.Protocol):
    """Ends a connection that sends more than `HELLO_BYTES_MAX` before its login.

    aiohttp has only one size limit for a WebSocket's whole life. So during a `with` block, this
    object sits between the transport and aiohttp's protocol, and counts the bytes.
    """

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._remaining_bytes = HELLO_BYTES_MAX
        protocol = transport.get_protocol()
        assert isinstance(protocol, asyncio.Protocol)
        self._protocol = protocol

    def __enter__(self) -> None:
        self._transport.set_protocol(self)

    def __exit__(self, *_: object) -> None:
        if not self._transport.is_closing():
            self._transport.set_protocol(self._protocol)

    def data_received(self, data: bytes) -> None:
        self._remaining_bytes -= len(data)
        if self._remaining_bytes < 0:
            self._transport.abort()
        else:
            self._protocol.data_received(data)

    def connection_lost(self, error: Exception | None) -> None:
        self._protocol.connection_lost(error)
