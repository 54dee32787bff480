"""Socket activation: inherited listening sockets, and state notification to the parent.

Modelled on systemd's socket activation and sd_notify. The supervisor keeps the sockets open, so
clients of a restarting service wait in the listen backlog instead of being refused.

The activation is a context variable, since several services may share one process. A service that
was started by hand has none and binds its own sockets.
"""

import socket
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import field
from typing import Any

from pybernetes.primitives.dataclass import dataclass

SERVING = "serving"
NOT_SERVING = "not-serving"
NODE_READY = "node-ready"
"""The API server reports this node as Ready."""
NODE_NOT_READY = "node-not-ready"
STALE = "stale"
"""The service's watches are stale. A space and a formatted `Staleness` follow."""
NOT_STALE = "not-stale"
ALIVE = "alive"
"""A heartbeat: the event loop runs."""

PREDECESSOR = "predecessor"
"""A pseudo-address for the connection to the process that the service is replacing."""


@dataclass(frozen=True, slots=True)
class Activation:
    """The sockets and callbacks that a supervisor passes to one service."""

    listeners: dict[str, socket.socket] = field(default_factory=dict)
    """Listening sockets by `host:port`; each can be taken once."""
    notify: Callable[[str], None] = lambda _state: None
    """Called with one of the states above at every change."""
    is_orphaned: Callable[[], bool] = lambda: False
    """Whether the supervisor has died."""


_current: ContextVar[Activation] = ContextVar("activation", default=Activation())  # noqa: B039


def activate(activation: Activation) -> None:
    """Set the activation for the service that starts in the current context."""
    _current.set(activation)


def is_inherited(address: str) -> bool:
    """Return whether there is an inherited socket for `host:port`."""
    return address in _current.get().listeners


def take(address: str) -> socket.socket | None:
    """Take ownership of the inherited socket for `host:port`, if there is one."""
    return _current.get().listeners.pop(address, None)


def server_arguments(address: str) -> dict[str, Any]:
    """Return `create_server` arguments: the inherited socket, or else the host and port."""
    inherited = take(address)
    if inherited is not None:
        return {"sock": inherited}
    host, _, port = address.rpartition(":")
    return {"host": host.strip("[]") or None, "port": int(port), "reuse_address": True}


def notify(state: str) -> None:
    """Report a state change to the supervisor."""
    _current.get().notify(state)


def is_orphaned() -> bool:
    """Return whether the supervisor was killed, as in an upgrade; a stop then means a restart."""
    return _current.get().is_orphaned()
