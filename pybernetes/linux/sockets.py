"""Socket features that only Linux has."""

import socket

from . import IS_LINUX

IP_FREEBIND = 15
"""Python has no name for this option. On macOS, this number is a different option."""


def allow_any_address(sock: socket.socket) -> None:
    """Let a socket bind an address that the machine does not have yet, where that is possible."""
    if IS_LINUX:
        sock.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)


def reserve_port(port: int) -> socket.socket:
    """Take a machine-wide lock on a TCP port's number, without binding it. Raises OSError.

    The lock is the returned socket, which has an abstract Unix address. macOS has no such
    addresses, so there it is bound to the UDP port of that number.
    """
    reservation = socket.socket(socket.AF_UNIX if IS_LINUX else socket.AF_INET, socket.SOCK_DGRAM)
    try:
        reservation.bind(f"\0pybernetes-port-{port}" if IS_LINUX else ("127.0.0.1", port))
    except OSError:
        reservation.close()
        raise
    return reservation
