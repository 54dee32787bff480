"""The real ports of a cluster that got no pod network, and whose addresses are the host's.

If its user may not bind ports below 1024, such a port of a pod or a Service is really that port
plus 64000. A TCP port on which the host listens for all addresses cannot be bound either. It is
diverted to a free one, for the whole cluster and until it stops.

Containers are moved there by their tracer, and the services by the sockets of this module.
"""

import errno
import os
import socket
from contextlib import suppress
from typing import Any, NamedTuple

MARKER = "network.high-ports"
"""The file in the run directory that moves the low ports, so that all processes agree."""
DIVERTED = "network.diverted-ports"
"""The directory there with a symlink from each diverted port to its real one, and one back."""
DNS_PORT, UNPRIVILEGED_PORT_START = 53, 1024
OFFSET = 64_000
"""Added to privileged ports on the host: 80 becomes 64080."""
SPARE_PORTS = range(61_000, OFFSET)
"""Above the ephemeral ports."""
UNUSED_ADDRESS = "127.0.255.254"


def is_needed() -> bool:
    """Return whether this process may not bind the port of cluster DNS."""
    return _bind_error(DNS_PORT) == errno.EACCES


def is_clusters(host: str) -> bool:
    """Return whether an address can be a cluster's: none has addresses in 127.0.0.0/16."""
    return host.startswith("127.") and not host.startswith("127.0.")


class Ports(NamedTuple):
    """Translates the ports of a cluster's addresses."""

    diverted_ports: str
    """The path of DIVERTED."""
    high_ports: bool

    def real(self, host: str, port: int, *, is_tcp: bool = True) -> int:
        """Return the port at which the host has a port."""
        if not (port and is_clusters(host)):
            return port
        port += OFFSET if self.high_ports and port < UNPRIVILEGED_PORT_START else 0
        return self._linked(f"{port}") or port if is_tcp else port

    def asked(self, host: str, port: int) -> int:
        """Undo `real`."""
        if not is_clusters(host):
            return port
        port = self._linked(f"for-{port}") or port if port in SPARE_PORTS else port
        is_moved = self.high_ports and 0 < port - OFFSET < UNPRIVILEGED_PORT_START
        return port - OFFSET if is_moved else port

    def for_listener(self, host: str, port: int) -> int:
        """Like `real` for TCP, but divert the port first if the host has taken it."""
        real = self.real(host, port)
        is_new = real and is_clusters(host) and real == self.real(host, port, is_tcp=False)
        if is_new and _bind_error(real) == errno.EADDRINUSE:
            os.makedirs(self.diverted_ports, exist_ok=True)
            for spare in (each for each in SPARE_PORTS if not _bind_error(each)):
                with suppress(FileExistsError):
                    os.symlink(f"{real}", f"{self.diverted_ports}/for-{spare}")
                if self._linked(f"for-{spare}") == real:
                    with suppress(FileExistsError):
                        os.symlink(f"{spare}", f"{self.diverted_ports}/{real}")
                    return self.real(host, port)
        return real

    def _linked(self, name: str) -> int:
        try:
            return int(os.readlink(f"{self.diverted_ports}/{name}"))
        except FileNotFoundError:
            return 0


def of(run: os.PathLike[str] | None) -> Ports | None:
    """Return the ports of the cluster with this run directory, unless it moves none."""
    if run is None or not any(os.path.exists(os.path.join(run, x)) for x in (DIVERTED, MARKER)):
        return None
    return Ports(os.path.join(run, DIVERTED), os.path.exists(os.path.join(run, MARKER)))


class Socket(socket.socket):
    """An IPv4 socket that uses the real ports."""

    def __init__(self, ports: Ports, kind: int = socket.SOCK_STREAM) -> None:
        super().__init__(socket.AF_INET, kind)
        self._ports = ports

    def bind(self, address: Any) -> None:
        super().bind(self._real(*address))

    def connect(self, address: Any) -> None:
        super().connect(self._real(*address))

    def connect_ex(self, address: Any) -> int:
        return super().connect_ex(self._real(*address))

    def _real(self, host: str, port: int) -> tuple[str, int]:
        return host, self._ports.real(host, port, is_tcp=self.type == socket.SOCK_STREAM)


def _bind_error(port: int) -> int:
    """Return why a server could not bind a TCP port of an address that nobody uses; 0 if it can."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((UNUSED_ADDRESS, port))
        except OSError as error:
            return error.errno or 0
    return 0
