"""The proxy's listening sockets: those that it serves, and those that it has inherited."""

import asyncio
import socket
from collections.abc import Callable
from typing import NamedTuple
from weakref import WeakValueDictionary


class Key(NamedTuple):
    """What a socket listens for; with steering, it is bound to another address."""

    kind: int
    address: str
    port: int
    is_on_host: bool
    """False in a rootless cluster's pod network."""


class Bound:
    """Does not own the sockets that it has returned."""

    def __init__(self) -> None:
        self.inherited: dict[Key, socket.socket] = {}
        """Those of the previous proxy that are not claimed yet."""
        self.is_all_claimed = asyncio.Event()
        self.is_all_claimed.set()
        self._served: WeakValueDictionary[Key, socket.socket] = WeakValueDictionary()

    def inherit(self, key: Key, sock: socket.socket) -> None:
        """Keep a socket of the previous proxy until it is claimed."""
        sock.setblocking(False)
        self.inherited[key] = sock
        self.is_all_claimed.clear()

    def claim(
        self, key: Key, make: Callable[[socket.socket | None], socket.socket]
    ) -> socket.socket:
        """Return what `make` returns for the inherited socket, or for None. Raises OSError."""
        inherited = self.inherited.pop(key, None)
        if not self.inherited:
            self.is_all_claimed.set()
        sock = self._served[key] = make(inherited)
        return sock

    def close_inherited(self) -> None:
        """Close the sockets that were not claimed."""
        while self.inherited:
            self.inherited.popitem()[1].close()

    def all(self) -> list[tuple[Key, socket.socket]]:
        """Return the open sockets that were claimed."""
        return [(key, sock) for key, sock in self._served.items() if sock.fileno() >= 0]
