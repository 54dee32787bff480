"""The network namespaces of a cluster's nodes, as the node agents and the proxy share them.

Such a *node network* is a port of the pod bridge, has the node's InternalIP, and routes the node's
pods. The host has only the *gateway* address on that bridge. An agent creates its node's network.
It and the proxy stay in the host's namespace, and only open sockets inside.

The cluster's directory has two files for each node. `IP.netns` is the mounted namespace. `IP.id` is
written once the network is complete, and its content tells that network from its predecessors.
"""

import errno
import socket
from contextlib import ExitStack
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Final

from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import in_own_thread

from . import close_wait, namespaces
from .rootless_network import NODE_HOST_NUMBER, RootlessNetwork

PREFIX_BITS: Final = 16
"""The size of the range that has the gateway and all InternalIPs."""
ID_SUFFIX: Final = ".id"
NAMESPACE_SUFFIX: Final = ".netns"
GONE_ERRNOS: Final = frozenset({errno.ENOENT, errno.EINVAL})
"""The errors for a namespace that is no longer mounted."""


@dataclass(frozen=True, slots=True)
class NodeNetworks:
    """The node networks of one cluster."""

    directory: Path
    gateway: IPv4Address
    holder: RootlessNetwork | None = None
    """The process that owns the namespaces of a rootless cluster."""

    @property
    def cidr(self) -> IPv4Network:
        """The range of the gateway and the nodes. Unless the cluster is rootless, also of pods."""
        return IPv4Network((self.gateway, PREFIX_BITS), strict=False)

    def is_node_ip(self, text: str) -> bool:
        """Return whether an IPv4 address is one that a node of this cluster has, or would have."""
        address = IPv4Address(text)
        is_first_of_subnet = address.packed[-1] == NODE_HOST_NUMBER
        return is_first_of_subnet and address in self.cidr and address != self.gateway

    def namespace_file(self, node_ip: str) -> Path:
        """Return the file on which a node's namespace is mounted."""
        return self.directory / f"{node_ip}{NAMESPACE_SUFFIX}"

    def id_file(self, node_ip: str) -> Path:
        """Return the file that identifies a node's complete network."""
        return self.directory / f"{node_ip}{ID_SUFFIX}"

    def files(self, suffix: str) -> list[Path]:
        """Return the nodes' files of one kind. Raises OSError, which `Path.glob` would hide."""
        try:
            return [file for file in self.directory.iterdir() if file.suffix == suffix]
        except FileNotFoundError:
            return []

    def ids(self) -> dict[str, str]:
        """Return the ID of each network, by node IP. Raises OSError.

        A reboot leaves IDs without namespaces.
        """
        ids = {}
        for file in self.files(ID_SUFFIX):
            try:
                ids[file.stem] = file.read_text()
            except FileNotFoundError:  # the node is being removed
                continue
        return ids

    def is_mounted(self, node_ip: str) -> bool:
        """Return whether a node's namespace exists. Blocks. Raises OSError if that is unknown.

        A reboot, or a new holder, leaves only the files.
        """
        try:
            self.socket(node_ip, socket.SOCK_DGRAM).close()
        except OSError as error:
            if error.errno in GONE_ERRNOS:
                return False
            raise
        return True

    def sockets(
        self, node_ip: str, kind: int, count: int, protocol: int = 0, family: int = socket.AF_INET
    ) -> list[socket.socket]:
        """Return 1 to `count` non-blocking sockets in a node's network. Blocks. Raises OSError."""
        path = self.namespace_file(node_ip)
        if self.holder is None:
            sockets = sockets_inside(path, count, family, kind, protocol)
            for sock in sockets:
                sock.setblocking(False)
            return sockets
        arguments = {"path": str(path), "family": family, "kind": kind, "protocol": protocol}
        _, sockets = self.holder.call("node_socket", count=count, **arguments)
        return sockets

    def socket(
        self, node_ip: str, kind: int, protocol: int = 0, family: int = socket.AF_INET
    ) -> socket.socket:
        """Return a non-blocking socket in a node's network. Blocks. Raises OSError."""
        (sock,) = self.sockets(node_ip, kind, 1, protocol, family)
        return sock

    def extend_close_wait(self, node_ip: str) -> None:
        """Apply `close_wait.extend_timeout` to a node's network. Blocks. Raises OSError."""
        path = self.namespace_file(node_ip)
        if self.holder is None:
            close_wait.extend_timeout_inside(path)
        else:
            self.holder.call("extend_close_wait", path=str(path))


def socket_inside(namespace: Path, family: int) -> socket.socket:
    """Return a TCP socket in a network namespace. Blocks. Raises OSError."""
    (sock,) = sockets_inside(namespace, 1, family, socket.SOCK_STREAM, protocol=0)
    return sock


def sockets_inside(
    namespace: Path, count: int, family: int, kind: int, protocol: int
) -> list[socket.socket]:
    """Return sockets in a network namespace. Blocks. Raises OSError.

    A socket stays in the namespace in which it was created. So a temporary thread enters the
    namespace, creates the sockets, and exits.
    """

    def enter_and_create() -> list[socket.socket]:
        namespaces.enter(namespace)
        with ExitStack() as cleanup:
            sockets = [
                cleanup.enter_context(socket.socket(family, kind, protocol)) for _ in range(count)
            ]
            cleanup.pop_all()
        return sockets

    return in_own_thread(enter_and_create)
