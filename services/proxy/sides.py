"""The engine's state for each socket."""

import socket
from collections.abc import Callable, Collection
from typing import Protocol

from .core.table import Backend
from .pipes import Pipe


class Chooser(Protocol):
    """Picks the backend for a listener's connections."""

    def pick(self, client_ip: str, now_s: float, tried: Collection[Backend] = ()) -> Backend | None:
        """Return a backend that is not in `tried`, or None to refuse the connection."""
        ...


ChooserOf = Callable[[socket.socket], Chooser]
"""Returns the chooser for an accepted socket."""


class Listener:
    """A listening socket."""

    __slots__ = ("chooser_of", "sock")

    def __init__(self, sock: socket.socket, chooser_of: ChooserOf) -> None:
        self.sock = sock
        self.chooser_of = chooser_of


class Side:
    """One socket of a connection. The peer of a side that was closed is None."""

    __slots__ = (
        "backend",
        "bulk",
        "chooser",
        "client_ip",
        "eof",
        "fd",
        "is_ending",
        "peer",
        "pending",
        "pipe",
        "piped",
        "shut",
        "sock",
        "started_s",
        "timed_out",
        "tried",
        "up",
    )

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.fd = sock.fileno()
        self.peer: Side | None = None
        self.pending: memoryview | None = None  # to be written to this socket
        self.pipe: Pipe | None = None  # unsent data in a pipe; `piped` is its size
        self.piped = 0
        self.eof = False  # EOF has been read
        self.is_ending = False  # its FIN has arrived, perhaps behind unread bytes
        self.shut = False  # shut down for writing
        self.up = True
        self.bulk = False
        self.backend: Backend | None = None  # this field and the next are for backend sides only
        self.started_s = 0.0
        self.chooser: Chooser | None = None  # the remaining fields are for client sides only
        self.client_ip = ""
        self.tried: tuple[Backend, ...] = ()
        self.timed_out: Backend | None = None  # a backend whose connect timed out: the last resort
