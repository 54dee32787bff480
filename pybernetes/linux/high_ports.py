"""Translates ports for a cluster without a pod network, whose pods use host loopback addresses.

The *nominal* port of a pod or a Service is the one in its manifest. The *real* port is the one that
is bound on the host. Two steps can make them differ.

First, if the cluster's user may not bind ports below 1024, such a port is *raised* by 64000.

Second, a TCP port on which the host listens for all addresses cannot be bound either. It is
*diverted* to a spare port, for the whole cluster and until the cluster stops.

If the cluster has private ClusterIPs, their addresses are translated too, with `on_loopback`.

The system call tracer translates the ports for containers, and `Socket` does so for the cluster's
own services.
"""

import errno
import os
import socket
from contextlib import suppress
from typing import Any, NamedTuple

MARKER = "network.high-ports"
"""If this file exists in the cluster's run directory, all its processes raise the low ports."""
DIVERTED = "network.diverted-ports"
"""The subdirectory of the run directory that records each diverted port in two symlinks.

If 8080 is diverted to 61000, they are `8080 -> 61000` and `for-61000 -> 8080`.
"""
PRIVATE_PREFIX = "network.private-prefix"
"""The file in the run directory that has `Ports.private_prefix`, if that is not empty."""
DNS_PORT = 53
UNPRIVILEGED_PORT_START = 1024
OFFSET = 64_000
"""Added to privileged ports on the host: 80 becomes 64080."""
SPARE_PORTS = range(61_000, OFFSET)
"""The ports to divert to, which lie above the ephemeral ports."""
UNUSED_ADDRESS = "127.0.255.254"
"""An address for test binds. Only a server that listens on all addresses conflicts with it."""


def is_needed() -> bool:
    """Return whether low ports must be raised, because this user may not bind them."""
    return _bind_errno(DNS_PORT) == errno.EACCES


def is_cluster_address(host: str) -> bool:
    """Return whether an address is in the range of clusters: 127.0.0.0/8 without 127.0.0.0/16."""
    return host.startswith("127.") and not host.startswith("127.0.")


def on_loopback(address: str) -> str:
    """Return the address or CIDR in 127/8 that stands for a private ClusterIP on the host.

    Without root, the host cannot get a route for 10.96.3.4, so it uses 127.96.3.4 instead.
    """
    _, _, last_three_bytes = address.partition(".")
    return f"127.{last_three_bytes}"


class Ports(NamedTuple):
    """Translates the ports of a cluster's addresses."""

    diverted_ports: str
    """The path of DIVERTED."""
    high_ports: bool
    """Whether privileged ports are raised."""
    private_prefix: str = ""
    """How the cluster's private ClusterIPs begin, such as `10.96.`; empty if it has none."""

    def real_host(self, host: str) -> str:
        """Return the address of the host that stands for an address of the cluster."""
        is_private = self.private_prefix and host.startswith(self.private_prefix)
        return on_loopback(host) if is_private else host

    def real(self, host: str, port: int, *, is_tcp: bool = True) -> int:
        """Return the port of the host that stands for a nominal port."""
        if not (port and is_cluster_address(host)):
            return port
        port = self._raise_if_privileged(port)
        if is_tcp and (spare_port := self._linked_port(str(port))):
            return spare_port
        return port

    def nominal(self, host: str, port: int) -> int:
        """Return the nominal port for which a port of the host stands."""
        if not is_cluster_address(host):
            return port
        if port in SPARE_PORTS:
            port = self._linked_port(f"for-{port}") or port
        is_raised = self.high_ports and 0 < port - OFFSET < UNPRIVILEGED_PORT_START
        return port - OFFSET if is_raised else port

    def divert_if_taken(self, host: str, port: int) -> int:
        """Return the real port for a new TCP server, after diverting one that the host uses."""
        if not (port and is_cluster_address(host)):
            return port
        undiverted_port = self._raise_if_privileged(port)
        if spare_port := self._linked_port(str(undiverted_port)):
            return spare_port
        if _bind_errno(undiverted_port) != errno.EADDRINUSE:
            return undiverted_port
        return self._divert(undiverted_port)

    def _raise_if_privileged(self, port: int) -> int:
        if self.high_ports and port < UNPRIVILEGED_PORT_START:
            return port + OFFSET
        return port

    def _divert(self, port: int) -> int:
        """Assign a spare port and return it; return `port` itself if none is left."""
        os.makedirs(self.diverted_ports, exist_ok=True)
        for spare_port in SPARE_PORTS:
            if _bind_errno(spare_port):
                continue
            # Other processes may be diverting too, so reserve the spare port before publishing it.
            reserved_for = self._claim_link(f"for-{spare_port}", port)
            if reserved_for == port:
                return self._claim_link(str(port), spare_port)
        return port

    def _claim_link(self, name: str, port: int) -> int:
        """Point a symlink to a port unless it exists, and return the port that it then has."""
        with suppress(FileExistsError):
            os.symlink(str(port), f"{self.diverted_ports}/{name}")
        return self._linked_port(name)

    def _linked_port(self, name: str) -> int:
        """Return the port to which a symlink points; 0 if the symlink is missing."""
        try:
            return int(os.readlink(f"{self.diverted_ports}/{name}"))
        except FileNotFoundError:
            return 0


def of(run_directory: os.PathLike[str] | None) -> Ports | None:
    """Return the port translator of a cluster; None if the cluster neither raises nor diverts."""
    if run_directory is None:
        return None
    diverted_directory = os.path.join(run_directory, DIVERTED)
    raises_ports = os.path.exists(os.path.join(run_directory, MARKER))
    if raises_ports or os.path.exists(diverted_directory):
        return Ports(diverted_directory, raises_ports, _private_prefix(run_directory))
    return None


def _private_prefix(run_directory: os.PathLike[str]) -> str:
    try:
        with open(os.path.join(run_directory, PRIVATE_PREFIX)) as file:
            return file.read()
    except FileNotFoundError:
        return ""


class Socket(socket.socket):
    """An IPv4 socket that uses the real ports."""

    def __init__(self, ports: Ports, kind: int = socket.SOCK_STREAM) -> None:
        super().__init__(socket.AF_INET, kind)
        self._ports = ports

    def bind(self, address: Any) -> None:
        super().bind(self._real_address(*address))

    def connect(self, address: Any) -> None:
        super().connect(self._real_address(*address))

    def connect_ex(self, address: Any) -> int:
        return super().connect_ex(self._real_address(*address))

    def _real_address(self, host: str, port: int) -> tuple[str, int]:
        host = self._ports.real_host(host)
        return host, self._ports.real(host, port, is_tcp=self.type == socket.SOCK_STREAM)


def _bind_errno(port: int) -> int:
    """Return why a server could not bind a TCP port of an address that nobody uses; 0 if it can."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((UNUSED_ADDRESS, port))
        except OSError as error:
            return error.errno or 0
    return 0
