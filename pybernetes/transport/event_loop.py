"""The event loop of our programs: uvloop, with TLS connections that are safe to cancel.

uvloop starts a client's handshake one iteration before `create_connection` resumes. If the call is
cancelled in between, it closes the socket without telling its TLS layer. On a busy machine, the
handshake can end in that very gap. The TLS layer then writes to the closed socket, or fails a
future that nobody awaits, and either logs a traceback.

So a handshake over TCP is never cancelled here. Its socket is shut down instead, which fails it in
the ordinary way. Doing this in the loop also covers libraries, such as aiohttp.
"""

import asyncio
import socket
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any

import uvloop

from pybernetes.uninterrupted import finish

Connection = tuple[Any, asyncio.BaseProtocol]
"""A transport and its protocol. The type stubs of uvloop misname the transport."""
TLS_OPTIONS = ("ssl", "server_hostname", "ssl_handshake_timeout", "ssl_shutdown_timeout")


class EventLoop(uvloop.Loop):
    """Pass this class as the `loop_factory` of `uvloop.run`."""

    async def create_connection(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: Any = None,
        port: Any = None,
        **options: Any,
    ) -> Connection:
        """Open a connection, as every event loop does. Raises OSError."""
        if not options.get("ssl"):
            return await super().create_connection(protocol_factory, host, port, **options)
        tls_options = {name: options.pop(name) for name in TLS_OPTIONS if name in options}
        if tls_options.get("server_hostname") is None:
            tls_options["server_hostname"] = host
        with ExitStack() as on_failure:
            sock = options.get("sock")
            if sock is None:
                taker = _SocketTaker(on_failure)
                await super().create_connection(lambda: taker, host, port, **options)
                sock = taker.socket
            connecting = super().create_connection(protocol_factory, sock=sock, **tls_options)
            handshake = self.create_task(connecting)
            try:
                await asyncio.wait([handshake])
            except asyncio.CancelledError:
                await finish(_abort(handshake, sock))
                raise
            connection = handshake.result()
            on_failure.pop_all()
        return connection


class _SocketTaker(asyncio.Protocol):
    """Takes the socket of a new plain connection, so that uvloop does the resolving and dialing."""

    socket: socket.socket

    def __init__(self, on_failure: ExitStack) -> None:
        self._on_failure = on_failure

    def connection_made(self, transport: Any) -> None:
        self.socket = self._on_failure.enter_context(transport.get_extra_info("socket").dup())
        transport.abort()


async def _abort(handshake: asyncio.Task[Connection], sock: socket.socket) -> None:
    """End a handshake without cancelling it, and close its connection if it has succeeded."""
    with suppress(OSError):  # already disconnected
        sock.shutdown(socket.SHUT_RDWR)
    with suppress(OSError):  # the shutdown has failed the handshake, as intended
        transport, _ = await handshake
        transport.abort()
