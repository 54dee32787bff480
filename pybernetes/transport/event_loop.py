"""The event loop of our programs: uvloop, with TLS connections that are safe to cancel.

uvloop starts a client's handshake one iteration before `create_connection` resumes. If the call is
cancelled in between, it closes the socket without telling its TLS layer. On a busy machine, the
handshake can end in that very gap. The TLS layer then writes to the closed socket, or fails a
future that nobody awaits, and either logs a traceback.

So uvloop's handshake is never cancelled here. Its socket is shut down instead, which fails it in
the ordinary way. Doing this in the loop also covers libraries, such as aiohttp.
"""

import asyncio
import os
import socket
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any

import uvloop

from pybernetes.uninterrupted import finish

Connection = tuple[Any, asyncio.BaseProtocol]
"""A transport and its protocol. The type stubs of uvloop misname the transport."""


class EventLoop(uvloop.Loop):
    """Pass this class as the `loop_factory` of `uvloop.run`."""

    async def create_connection(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: Any = None,
        port: Any = None,
        **options: Any,
    ) -> Connection:
        """Open a connection, as every event loop does. Raises OSError.

        With TLS, pass `sock` to choose the local address or the address family.
        """
        if not options.get("ssl"):
            return await super().create_connection(protocol_factory, host, port, **options)
        if options.get("server_hostname") is None:
            options["server_hostname"] = host
        if options.get("sock") is None:
            options["sock"] = await self._connect_socket(host, port)
        handshake = self.create_task(super().create_connection(protocol_factory, **options))
        try:
            await asyncio.wait([handshake])
        except asyncio.CancelledError:
            await finish(_abort(handshake, options["sock"]))
            raise
        return handshake.result()

    async def _connect_socket(self, host: str, port: int) -> socket.socket:
        """Connect to the first address of a host that accepts. Raises the last OSError."""
        *others, last = await self.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        for family, *_, address in others:
            with suppress(OSError):  # the next address may accept
                return await self._connect_to(family, address)
        family, *_, address = last
        return await self._connect_to(family, address)

    async def _connect_to(self, family: int, address: Any) -> socket.socket:
        with ExitStack() as on_failure:
            sock = on_failure.enter_context(socket.socket(family))
            sock.setblocking(False)
            try:
                await self.sock_connect(sock, address)
            except OSError as error:
                if error.errno is None:
                    raise
                # `sock_connect` words every error as "Connect call failed".
                raise OSError(error.errno, os.strerror(error.errno)) from error
            on_failure.pop_all()
        return sock


async def _abort(handshake: asyncio.Task[Connection], sock: socket.socket) -> None:
    """End a handshake without cancelling it, and close its connection if it has succeeded."""
    with suppress(OSError):  # already disconnected
        sock.shutdown(socket.SHUT_RDWR)
    with suppress(OSError):  # the shutdown has failed the handshake, as intended
        transport, _ = await handshake
        transport.abort()
