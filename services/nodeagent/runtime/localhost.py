"""Connects to localhost inside a network namespace."""

import asyncio
import socket
from collections.abc import Callable, Sequence
from pathlib import Path

from pybernetes.linux.node_networks import socket_inside

FAMILIES = {"127.0.0.1": socket.AF_INET, "::1": socket.AF_INET6}
CONNECT_TIMEOUT_S = 10.0


async def dial(
    namespace: Path, port: int, create: Callable[[Path, int], socket.socket] | None = None
) -> socket.socket:
    """Connect to a port at localhost inside a namespace, IPv4 first. Raises OSError.

    `create` replaces `socket_inside` for an agent that may not enter the namespace.
    """
    failure = OSError("no address of localhost")
    for host, family in FAMILIES.items():
        try:
            sock = await asyncio.to_thread(create or socket_inside, namespace, family)
            return await connect_or_close(sock, host, port)
        except OSError as error:
            if family == socket.AF_INET:  # if both fail, the IPv4 error is reported
                failure = error
    raise failure


async def dial_first(hosts: Sequence[str], port: int) -> socket.socket:
    """Connect to a port at the first address that accepts. Raises OSError."""
    failure = OSError("no address")
    for host in hosts:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            return await connect_or_close(socket.socket(family, socket.SOCK_STREAM), host, port)
        except OSError as error:
            if host == hosts[0]:  # if all fail, the first error is reported
                failure = error
    raise failure


async def connect_or_close(sock: socket.socket, host: str, port: int) -> socket.socket:
    """Connect a socket and return it; close it on failure."""
    sock.setblocking(False)
    is_connected = False
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            await asyncio.get_running_loop().sock_connect(sock, (host, port))
        is_connected = True
    finally:
        if not is_connected:
            sock.close()
    return sock
