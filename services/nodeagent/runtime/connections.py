"""TCP connections for probes and hooks, also to pods that the agent's network does not reach."""

import asyncio
import socket
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from pybernetes.transport.pipes import SocketPipe, relay

from .localhost import connect_or_close

SocketFor = Callable[[str], Awaitable[socket.socket | None]]
"""Returns a socket that can reach a host; None if an ordinary one can."""
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def open_connection(socket_for: SocketFor, host: str, port: int, **options: Any) -> Streams:
    """Call `asyncio.open_connection` with a socket that can reach the host. Raises OSError."""
    sock = await socket_for(host)
    if sock is None:
        return await asyncio.open_connection(host, port, **options)
    name = host if options.get("ssl") else None
    sock = await connect_or_close(sock, host, port)
    return await asyncio.open_connection(sock=sock, server_hostname=name, **options)


@asynccontextmanager
async def reachable_address(socket_for: SocketFor, host: str, port: int) -> AsyncGenerator[str]:
    """Yield a `host:port` that leads to a pod, for a client that opens its own socket.

    If an ordinary socket cannot reach the pod, this is a local port that relays one connection.
    Raises OSError.
    """
    sock = await socket_for(host)
    if sock is None:
        yield f"{host}:{port}"
        return
    with (
        await connect_or_close(sock, host, port) as pod,
        socket.create_server(("127.0.0.1", 0)) as listener,
    ):
        listener.setblocking(False)
        async with asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(_serve_one(listener, pod))
            yield f"127.0.0.1:{listener.getsockname()[1]}"
            serving.cancel()


async def _serve_one(listener: socket.socket, pod: socket.socket) -> None:
    client, _ = await asyncio.get_running_loop().sock_accept(listener)
    with client:
        await relay(SocketPipe(client), SocketPipe(pod), half_close=SocketPipe.write_eof)
