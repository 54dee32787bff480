"""How the relay takes part in node faults. `faults/enforcer.py` decides what is cut.

The sockets of a connection that is cut are *deaf*: the kernel drops what they receive. So neither
end gets an acknowledgement, a FIN or a reset, and both go on when the fault ends.

In the relay, a `Side` is always a socket. Only the `Judge` knows the sides of a partition.
"""

import socket
from typing import Final, Protocol

from ..core.table import Backend, Front
from .sides import Side

_IP_MINTTL: Final = 21
_TTL_MAX: Final = 255


class Judge(Protocol):
    """Knows the active node faults."""

    def is_entry_cut(self, client_ip: str, front: Front) -> bool:
        """Return whether a client's packets must not reach a frontend."""

    def is_path_cut(self, client_ip: str, front: Front, backend: Backend) -> bool:
        """Return whether a fault cuts a client's connection to a backend of a frontend."""

    def let_through(
        self, leg: socket.socket, client_ip: str, front: Front, backend: Backend
    ) -> None:
        """Let the packets of `leg` pass, for a connection that is not cut.

        `leg` is the relay's socket for that backend, before or after its connect. This may bind it,
        and write to nftables.
        """


def set_deaf(sock: socket.socket, is_deaf: bool) -> None:
    """Make a TCP socket or listener drop what it receives, or end that. This needs no privilege."""
    sock.setsockopt(socket.IPPROTO_IP, _IP_MINTTL, _TTL_MAX if is_deaf else 0)


def set_cut(side: Side, is_cut: bool) -> None:
    """Cut one socket of a relayed connection, or heal it."""
    side.is_cut = is_cut
    set_deaf(side.sock, is_cut)
    if not side.is_on_wire:  # its keepalive would end the connection with a reset
        side.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, not is_cut)
