"""Listening sockets of a cluster's services, kept open while a service restarts."""

import socket

from pybernetes.linux.sockets import allow_any_address

from .plan import Process
from .settings import LOOPBACK
from .spec import ClusterError

BACKLOG = 1_024

ON_BRIDGE = "--extra-listen"
"""The flag for an address on the pods' bridge, which exists only once a node has started."""
FLAGS: tuple[str, ...] = ("--listen=", f"{ON_BRIDGE}=", "--grpc-listen=")
"""The flags whose addresses are opened for a service in advance.

`--peer-listen` is not among them: new store members probe each other, and rely on connection
refusals. A socket that listens but does not accept would delay them by seconds.
"""


class Listeners:
    """The listening sockets, by service."""

    def __init__(self) -> None:
        self._open: dict[str, dict[str, socket.socket]] = {}

    def of(self, process: Process) -> dict[str, socket.socket]:
        """Return a service's sockets by `host:port`, opening any that are missing.

        Except for the API server, only loopback addresses are opened. A node agent's other
        addresses are on a network that the agent itself has yet to create. Raises ClusterError if a
        port is in use.
        """
        sockets = self._open.setdefault(process.name, {})
        for flag in process.flags:
            name, _, address = flag.partition("=")
            is_bindable = address.startswith(f"{LOOPBACK}:") or process.name == "apiserver"
            if f"{name}=" in FLAGS and is_bindable and address not in sockets:
                sockets[address] = _listen(process.name, address, freebind=name == ON_BRIDGE)
        return sockets

    def close(self, name: str) -> None:
        """Close a service's sockets, so that connections are refused."""
        for listener in self._open.pop(name, {}).values():
            listener.close()

    def close_others(self, name: str) -> None:
        """Close the sockets of all other services."""
        for other in [service for service in self._open if service != name]:
            self.close(other)


def _listen(name: str, address: str, *, freebind: bool) -> socket.socket:
    """Open a listening socket. With `freebind`, the address need not exist on this host yet."""
    host, _, port = address.rpartition(":")
    listener = socket.socket()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if freebind:
        allow_any_address(listener)
    try:
        listener.bind((host, int(port)))
        listener.listen(BACKLOG)
    except OSError as error:
        listener.close()
        raise ClusterError(f"{name}: cannot listen on {address}: {error.strerror}") from error
    return listener
