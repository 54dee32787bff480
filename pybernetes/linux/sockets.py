"""Socket features that only Linux has."""

import socket

from . import IS_LINUX

IP_FREEBIND = 15
"""Python has no name for this option. On macOS, the number means another."""


def allow_any_address(sock: socket.socket) -> None:
    """Let a socket bind an address that the machine does not have yet, where that is possible."""
    if IS_LINUX:
        sock.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)


def reserve_port(port: int) -> socket.socket:
    """Return a socket that only one process at a time can have for a TCP port. Raises OSError.

    macOS has no abstract sockets, so there it is the UDP port of that number.
    """
    reservation = socket.socket(socket.AF_UNIX if IS_LINUX else socket.AF_INET, socket.SOCK_DGRAM)
    try:
        reservation.bind(f"\0pybernetes-port-{port}" if IS_LINUX else ("127.0.0.1", port))
    except OSError:
        reservation.close()
        raise
    return reservation
