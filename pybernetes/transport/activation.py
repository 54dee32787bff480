"""Socket activation: inherited listening sockets, and state notification to the parent.

As with systemd's socket activation and sd_notify. The giver keeps the sockets open, so clients of a
service that is being started again wait in the kernel's queue instead of being refused.

It is a context variable, since several services may share one process; a service that was started
by hand has none of this and makes its own sockets.
"""

import socket
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import field
from typing import Any

from pybernetes.machinery.dataclass import dataclass

SERVING = "serving"
NOT_SERVING = "not-serving"
NODE_READY = "node-ready"
"""The API server knows this node as Ready."""
NODE_NOT_READY = "node-not-ready"
ALIVE = "alive"
"""A heartbeat: the event loop runs."""

PREDECESSOR = "predecessor"
"""In place of an address: the connection to a process that the service takes over from."""


@dataclass(frozen=True, slots=True)
class Activation:
    """What one service is given."""

    listeners: dict[str, socket.socket] = field(default_factory=dict)
    """Sockets that listen already, by `host:port`; each is taken once."""
    notify: Callable[[str], None] = lambda _state: None
    """Called with one of the states above at every change."""
    is_orphaned: Callable[[], bool] = lambda: False
    """Whether the giver has died."""


_current: ContextVar[Activation] = ContextVar("activation", default=Activation())  # noqa: B039


def activate(activation: Activation) -> None:
    """Give this to the service that starts in the current context."""
    _current.set(activation)


def is_given(address: str) -> bool:
    """Say whether a socket listens on `host:port` for us."""
    return address in _current.get().listeners


def take(address: str) -> socket.socket | None:
    """Return the socket that listens on `host:port` for us; its owner is the caller from now on."""
    return _current.get().listeners.pop(address, None)


def place(address: str) -> dict[str, Any]:
    """Return where a server of asyncio's is to listen: the socket we were given, or `host:port`."""
    given = take(address)
    if given is not None:
        return {"sock": given}
    host, _, port = address.rpartition(":")
    return {"host": host.strip("[]") or None, "port": int(port), "reuse_address": True}


def notify(state: str) -> None:
    """Tell whoever started us how we are."""
    _current.get().notify(state)


def is_orphaned() -> bool:
    """Say whether the supervisor was killed, as in an upgrade: a stop signal then means restart."""
    return _current.get().is_orphaned()
