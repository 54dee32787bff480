"""The engine's state for each socket."""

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
    """One socket of a connection. The peer of a side that was closed is None."""

    sock: socket.socket
    fd: int
    peer: "Side | None" = None
    pending: memoryview | None = None  # to be written to this socket
    pipe: Pipe | None = None  # unsent data in a pipe; `piped` is its size
    piped: int = 0
    eof: bool = False  # EOF has been read
    is_ending: bool = False  # its FIN has arrived, perhaps behind unread bytes
    shut: bool = False  # shut down for writing
    up: bool = True
    bulk: bool = False
    backend: Backend | None = None  # this field and the next are for backend sides only
    started_s: float = 0.0
    chooser: Chooser | None = None  # the remaining fields are for client sides only
    client_ip: str = ""
    tried: tuple[Backend, ...] = ()
    timed_out: Backend | None = None  # a backend whose connect timed out: the last resort
