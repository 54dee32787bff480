"""Privileged ports for a cluster that got no pod network, and whose user may not bind them.

A port below 1024 of a pod or a Service is then really that port plus 64000. Containers are moved
there by their tracer, and the services by the sockets of this module.
"""

import socket
from pathlib import Path
from typing import Any, Final

from .rootless_network import port_on_host

MARKER: Final = "network.high-ports"
"""The file in the run directory that turns this on, so that all processes agree."""
DNS_PORT: Final = 53


def is_needed() -> bool:
    """Return whether this process may not bind the port of cluster DNS."""
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", DNS_PORT))
        except OSError as error:
            return isinstance(error, PermissionError)
    return False


def is_used(directory: Path | None) -> bool:
    """Return whether the cluster with this run directory moves its privileged ports."""
    return directory is not None and (directory / MARKER).exists()


def moved(host: str, port: int) -> tuple[str, int]:
    """Return the real address of a port. No cluster has addresses in 127.0.0.0/16."""
    is_cluster = host.startswith("127.") and not host.startswith("127.0.")
    return host, port_on_host(port) if port and is_cluster else port


class Socket(socket.socket):
    """An IPv4 socket that uses the real addresses."""

    def bind(self, address: Any) -> None:
        super().bind(moved(*address))

    def connect(self, address: Any) -> None:
        super().connect(moved(*address))

    def connect_ex(self, address: Any) -> int:
        return super().connect_ex(moved(*address))
