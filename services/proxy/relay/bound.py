"""Keeps track of the proxy's listening sockets, so that an upgrade can pass them on.

A new proxy *inherits* the sockets of the old one (see `handover`). Whenever it needs a listener, it
*claims* the address here, and gets the inherited socket if there is one.
"""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple
from weakref import WeakValueDictionary

from .cuts import set_deaf


class Key(NamedTuple):
    """The address that a socket serves; with eBPF steering, it is bound to another one."""

    kind: int
    """SOCK_STREAM or SOCK_DGRAM."""
    address: str
    port: int
    is_on_host: bool
    """Whether the socket is in the host's network; False in a rootless cluster's pod network."""


class Bound:
    """The registry of listening sockets. Callers own the sockets that they claim."""

    def __init__(self) -> None:
        self.inherited: dict[Key, socket.socket] = {}
        """The previous proxy's sockets that are not claimed yet."""
        self.is_all_claimed = asyncio.Event()
        self.is_all_claimed.set()
        self.on_claim: Callable[[], None] = lambda: None
        """A hook that is called for each new listening socket."""
        self._served: WeakValueDictionary[Key, socket.socket] = WeakValueDictionary()

    def inherit(self, key: Key, sock: socket.socket) -> None:
        """Keep a socket of the previous proxy until it is claimed."""
        sock.setblocking(False)
        self.inherited[key] = sock
        self.is_all_claimed.clear()

    def claim(
        self, key: Key, factory: Callable[[socket.socket | None], socket.socket]
    ) -> socket.socket:
        """Return and register the socket that `factory` makes. Raises OSError.

        `factory` is given the inherited socket for this key, or None.
        """
        inherited = self.inherited.pop(key, None)
        if not self.inherited:
            self.is_all_claimed.set()
        if inherited is not None and key.kind == socket.SOCK_STREAM:
            with suppress(OSError):  # a kernel without the option has no deaf sockets
                set_deaf(inherited, False)  # the node fault that deafened it may have ended
        sock = self._served[key] = factory(inherited)
        self.on_claim()
        return sock

    def close_inherited(self) -> None:
        """Close the sockets that were not claimed."""
        while self.inherited:
            _, sock = self.inherited.popitem()
            sock.close()

    def all(self) -> list[tuple[Key, socket.socket]]:
        """Return the open sockets that were claimed."""
        return [(key, sock) for key, sock in self._served.items() if sock.fileno() >= 0]
