"""TCP timeouts that make the kernel close a connection to a dead or unreachable peer."""

import asyncio
import socket
import sys
from contextlib import suppress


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
