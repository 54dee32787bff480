"""TCP options that make the kernel drop a dead peer, and the state of its send queue."""

import asyncio
import fcntl
import socket
import sys
from contextlib import suppress
from typing import Final

KEEPALIVE_IDLE_S: Final = 30
KEEPALIVE_INTERVAL_S: Final = 10
KEEPALIVE_PROBES: Final = 3
SIOCOUTQNSD: Final = 0x894B
"""The Linux ioctl that counts the bytes in a socket's send queue that have not been sent yet."""
C_INT_BYTES: Final = 4


def enable_keepalive(transport: asyncio.BaseTransport) -> None:
    """End an idle connection whose peer is unreachable.

    The peer's kernel responds to the probes, so a program that does not read stays connected.
    """
    connection = transport.get_extra_info("socket")
    if connection is None:
        return
    with suppress(OSError, ValueError):  # already closed; its protocol is notified
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, True)
        if sys.platform == "linux":
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_IDLE_S)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVE_PROBES)


def has_unsent_data(transport: asyncio.WriteTransport) -> bool:
    """Return whether written data still waits in the transport or, on Linux, in the kernel."""
    if transport.get_write_buffer_size():
        return True
    connection = transport.get_extra_info("socket")
    if sys.platform == "linux" and connection is not None:
        with suppress(OSError, ValueError):  # already closed, or a sandbox lacks the ioctl
            count = fcntl.ioctl(connection.fileno(), SIOCOUTQNSD, bytes(C_INT_BYTES))
            return int.from_bytes(count, sys.byteorder) > 0
    return False


def end_when_unacknowledged(
    transport: asyncio.BaseTransport, after_s: float, *, probes: bool = False
) -> None:
    """End a connection when data stays unacknowledged. `probes` checks an idle one too.

    The time during which a live peer's receive window is full counts as well. Linux only.
    """
    connection = transport.get_extra_info("socket")
    if sys.platform == "linux" and connection is not None:
        with suppress(OSError, ValueError):  # already closed; its protocol is notified
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, probes)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(after_s * 1_000))
