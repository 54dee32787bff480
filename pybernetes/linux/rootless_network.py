"""Client of the *holder*: the process that holds a rootless cluster's namespaces.

The cluster's own components, such as the proxy, stay on the host's network. A socket keeps the
namespace in which it was created, so they get their sockets for the pod network from the holder
(`network_holder.py` of the node agent). Nodes and Services have addresses in 127/8, as they do in a
cluster without namespaces. A pod's address is moved from 127/8 to a private range, by replacing its
network prefix (`relocate_subnet`). ClusterIPs may be private too (`high_ports.on_loopback`).

A request and its response are one JSON message each, on a Unix socket. The holder outlives an
upgrade of the package, so the messages must stay compatible. Every call blocks, for microseconds
unless it changes network interfaces.
"""

import errno
import os
import socket
from contextlib import AbstractContextManager
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any, Final

import orjson

from pybernetes.primitives.dataclass import dataclass

from .files import socket_address
from .high_ports import OFFSET, UNPRIVILEGED_PORT_START, on_loopback

SOCKET: Final = "network.sock"
FAILURE: Final = "network.failure"
"""The file that says why the kernel refused the namespaces. If it exists, there is no holder."""
SETTINGS: Final = "network.json"
"""The file with the holder's `pods`, `has_agents` and `nodes`. Holders of 0.2.0 have none."""
MESSAGE_BYTES_MAX: Final = 1 << 14
SOCKETS_MAX: Final = 32
"""The maximum number of sockets per response."""
TIMEOUT_S: Final = 30.0

NODE_HOST_NUMBER: Final = 1
"""The last byte of every node IP; no pod IP uses it."""


def port_on_host(port: int) -> int:
    """Return the port at which the host reaches a cluster IP's port: 80 becomes 64080."""
    return port if port >= UNPRIVILEGED_PORT_START else port + OFFSET


def socket_path(directory: Path) -> AbstractContextManager[str]:
    """Yield a path of the holder's socket that is short enough for bind(2) and connect(2)."""
    return socket_address(directory / SOCKET)


def failure(directory: Path | None) -> str:
    """Return why creating the namespaces failed; empty if it succeeded or was not tried."""
    try:
        return "" if directory is None else (directory / FAILURE).read_text()
    except FileNotFoundError:
        return ""


def relocate_subnet(subnet: str, network: IPv4Network) -> str:
    """Return the subnet that is at the same position in `network`. Raises ValueError.

    For example, 127.200.3.0/24 becomes 10.244.3.0/24 in the network 10.244.0.0/16.
    """
    old = IPv4Network(subnet, strict=False)
    offset = int(old.network_address) & int(network.hostmask)
    return f"{network.network_address + offset}/{old.prefixlen}"


@dataclass(frozen=True, slots=True)
class RootlessNetwork:
    """The pod network of a rootless cluster."""

    directory: Path
    pods: IPv4Network
    services: IPv4Network
    """The range of the ClusterIPs."""
    host_services: IPv4Network
    """The range in 127/8 that stands for `services` on the host, and has the load balancers."""
    has_agents: bool = False
    """Whether the node agents run in the holder's user and mount namespaces."""
    nodes: IPv4Network | None = None
    """The range of the nodes' IPs, if each node has its own network (`node_networks.py`)."""

    @classmethod
    def find(cls, directory: Path | None, pods: str, services: str) -> RootlessNetwork | None:
        """Return the network of the holder in `directory`; None if pods share the host's."""
        if directory is None or failure(directory):
            return None
        try:
            settings = orjson.loads((directory / SETTINGS).read_bytes())
        except FileNotFoundError:
            settings = {"pods": pods, "has_agents": False}
        return cls(
            directory,
            pods=IPv4Network(settings["pods"]),
            services=IPv4Network(services),
            host_services=IPv4Network(on_loopback(services)),
            has_agents=settings["has_agents"],
            nodes=IPv4Network(settings["nodes"]) if settings.get("nodes") else None,
        )

    def has(self, host: str) -> bool:
        """Return whether `host` is in the pod network: a pod's or Service's IP, or one of `nodes`.

        The gateway, and any node without a network of its own, is on the host.
        """
        try:
            packed = socket.inet_pton(socket.AF_INET, host)
        except OSError, ValueError:
            return False
        ip_number = int.from_bytes(packed)
        if self.nodes is not None and _contains(self.nodes, ip_number):
            return ip_number != int(self.nodes.network_address) + NODE_HOST_NUMBER
        is_pod = _contains(self.pods, ip_number) and packed[-1] != NODE_HOST_NUMBER
        return (
            is_pod
            or _contains(self.services, ip_number)
            or _contains(self.host_services, ip_number)
        )

    def sockets(
        self, kind: int, count: int = 1, family: int = socket.AF_INET, protocol: int = 0
    ) -> list[socket.socket]:
        """Return new non-blocking sockets in the pod network's namespace. Raises OSError."""
        arguments = {"family": family, "kind": kind, "protocol": protocol, "count": count}
        _, sockets = self.call("sockets", **arguments)
        return sockets

    def socket_inside(self, namespace: Path, family: int) -> socket.socket:
        """Return a TCP socket in a pod's network namespace. Raises OSError."""
        _, sockets = self.call("pod_socket", path=str(namespace), family=family)
        return sockets[0]

    def call(self, verb: str, **arguments: object) -> tuple[dict[str, Any], list[socket.socket]]:
        """Return the holder's response and the sockets that came with it. Raises OSError."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as holder:
            holder.settimeout(TIMEOUT_S)
            with socket_path(self.directory) as path:
                holder.connect(path)
            holder.send(orjson.dumps({"verb": verb, **arguments}))
            message, descriptors, flags, _ = socket.recv_fds(holder, MESSAGE_BYTES_MAX, SOCKETS_MAX)
        received = [socket.socket(fileno=descriptor) for descriptor in descriptors]
        for sock in received:
            sock.set_inheritable(False)
            sock.setblocking(False)
        if not message:
            raise ConnectionResetError(errno.ECONNRESET, "the pod network's process has exited")
        # The kernel drops the descriptors for which this process has no room.
        if flags & socket.MSG_CTRUNC and not received:
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        response: dict[str, Any] = orjson.loads(message)
        if "errno" in response:
            raise OSError(response["errno"], response["strerror"])
        return response, received


def _contains(network: IPv4Network, ip_number: int) -> bool:
    return ip_number & int(network.netmask) == int(network.network_address)
