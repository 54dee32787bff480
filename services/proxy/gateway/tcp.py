"""TCP connection state that asyncio does not expose."""

import asyncio
import fcntl
import socket
import termios
from typing import Final

_ESTABLISHED: Final = b"\x01"
"""The first byte of `tcp_info` is the state."""


def has_peer_closed(sock: socket.socket) -> bool:
    """Return whether a FIN or a reset has arrived, even behind unread bytes."""
    return sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) != _ESTABLISHED


def has_unacknowledged_bytes(transport: asyncio.Transport) -> bool:
    """Return whether any written bytes have not reached the peer."""
    if transport.get_write_buffer_size():
        return True
    descriptor = transport.get_extra_info("socket").fileno()
    queued_bytes = fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4))  # a C int
    return any(queued_bytes)  # the int is nonzero if any of its bytes is


def hold_until_fin(transport: asyncio.Transport) -> None:
    """Make the kernel send the end of the next write together with the FIN, which must follow soon.

    The event loop closes a socket in a later iteration. A client that has its response by then
    closes first, keeps its port in TIME_WAIT for a minute, and under load runs out of ports.
    """
    # A TLS transport cannot write EOF. It is skipped, because its FIN waits for the peer's alert.
    if not transport.is_closing() and transport.can_write_eof():
        transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)


def half_close(transport: asyncio.Transport) -> None:
    """Send a FIN after the buffered data."""
    try:
        transport.write_eof()
    except OSError:  # the peer has reset the connection
        transport.abort()
