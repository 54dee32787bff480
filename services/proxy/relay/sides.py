"""The state that the TCP relay (`engine` and `streams`) keeps for each socket."""

import socket
from collections.abc import Callable, Collection
from typing import Protocol

from msgspec import Struct

from ..core.table import Backend
from .pipes import Pipe


class Chooser(Protocol):
    """Picks the backend for a listener's connections."""

    def pick(self, client_ip: str, now_s: float, tried: Collection[Backend] = ()) -> Backend | None:
        """Return a backend that is not in `tried`, or None to refuse the connection."""
        ...


ChooserOf = Callable[[socket.socket], Chooser]
"""Returns the chooser for an accepted socket."""


class Listener(Struct):
    """A listening socket."""

    sock: socket.socket
    chooser_of: ChooserOf


class Side(Struct, eq=False):
    """One of the two sockets of a relayed connection: the client's or the backend's."""

    sock: socket.socket
    fd: int
    peer: "Side | None" = None  # the other side; None once this one is closed
    pending: memoryview | None = None  # data to be written to this socket
    pipe: Pipe | None = None  # holds that data instead, when it is moved with splice(2)
    piped_bytes: int = 0  # how much is in the pipe
    is_at_eof: bool = False  # EOF has been read
    is_ending: bool = False  # its FIN has arrived, perhaps behind unread bytes
    is_shut_down: bool = False  # for writing
    is_connected: bool = True  # False while the connection to a backend is being set up
    is_bulk: bool = False  # it sends enough for splice(2) to pay off

    # Only on a backend's side.
    backend: Backend | None = None
    started_s: float = 0.0  # when the connection attempt began

    # Only on a client's side.
    chooser: Chooser | None = None
    client_ip: str = ""
    tried: tuple[Backend, ...] = ()
    timed_out: Backend | None = None  # a backend whose connect timed out: the last resort
