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
    return any(fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4)))


def half_close(transport: asyncio.Transport) -> None:
    """Send a FIN after the buffered data."""
    try:
        transport.write_eof()
    except OSError:  # the peer has reset the connection
        transport.abort()
