"""Creates and removes the network namespace of a node.

`pybernetes.linux.node_networks` describes these networks. One is connected like a pod's, routes
the node's pods, and outlives the agent. Everything here blocks for milliseconds; the runtime calls
it in a thread.
"""

import fcntl
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, ip_address
from pathlib import Path

from pybernetes.component.ids import SystemIds
from pybernetes.linux.files import replace_file
from pybernetes.linux.netlink import Netlink
from pybernetes.linux.node_networks import NAMESPACE_SUFFIX, PREFIX_BITS, NodeNetworks
from pybernetes.linux.rootless_network import RootlessNetwork

from ...config import Config
from . import network, rootless
from .veth import BridgePort


class NodeNetwork:
    """The network of this agent's node."""

    def __init__(self, config: Config, holder: RootlessNetwork | None) -> None:
        assert config.node_networks is not None
        self.id = ""
        """What tells the network from its predecessors; known after `ensure`."""
        self._config = config
        self._holder = holder
        self._networks = NodeNetworks(config.node_networks, IPv4Address(config.gateway_ip), holder)
        self.namespace_file = self._networks.namespace_file(config.node_ip)
        self._id_file = self._networks.id_file(config.node_ip)
        self._interface = network.interface_of(f"{config.bridge}/{config.node_ip}")
        self._gateway = IPv4Interface((config.gateway_ip, PREFIX_BITS))

    @classmethod
    def find(cls, config: Config, holder: RootlessNetwork | None) -> NodeNetwork | None:
        """Return None if the node uses the host's network, as a rootless one without a holder."""
        can_create = holder is not None or not config.is_rootless
        return cls(config, holder) if config.node_networks and can_create else None

    def ensure(self) -> None:
        """Create the bridge and the node's network, unless they are intact. Raises OSError."""
        with self._bridge_lock(fcntl.LOCK_SH):
            self._ensure()
        self.id = self._id_file.read_text()

    def _ensure(self) -> None:
        config = self._config
        if self._holder is None:  # a holder has created its bridge already
            network.ensure_bridge(config.bridge, self._gateway)
        if self._is_intact():
            self._route()  # an earlier release may have created the network
            return
        self._id_file.unlink(missing_ok=True)
        address = IPv4Interface((config.node_ip, PREFIX_BITS))
        if self._holder is None:
            port = BridgePort(self._interface, config.bridge, IPv4Network(config.pod_cidr))
            network.remove_namespace(self.namespace_file, port)
            attachment = network.Attachment(
                namespace_path=self.namespace_file,
                address=address,
                gateway=self._gateway.ip,
                outer_end=port,
            )
            network.create_namespace(attachment)
        else:
            self._holder.call(
                "add_pod",
                path=str(self.namespace_file),
                address=str(address),
                gateway=config.gateway_ip,
                interface=self._interface,
                neighbors=str(self._holder.pods),
                pod_subnet=config.pod_cidr,
            )
        self._route()
        replace_file(self._id_file, SystemIds().uid().encode(), fsync=False)

    def _route(self) -> None:
        """Route the node's packets through the gateway.

        The agent does this itself, because a holder keeps its code across upgrades.
        """
        networks = {self._networks.cidr}
        if self._holder is not None:
            networks.add(self._holder.pods)
        with self._netlink_at_bridge() as outside, self._netlink_in_node() as inside:
            network.route_node(
                outside,
                inside,
                bridge=self._config.bridge,
                gateway=self._gateway.ip,
                networks=networks,
            )

    def _netlink_at_bridge(self) -> Netlink:
        if self._holder is None:
            return Netlink()
        (sock,) = self._holder.sockets(
            socket.SOCK_RAW, family=socket.AF_NETLINK, protocol=socket.NETLINK_ROUTE
        )
        return Netlink(sock)

    def _netlink_in_node(self) -> Netlink:
        sock = self._networks.socket(
            self._config.node_ip, socket.SOCK_RAW, socket.NETLINK_ROUTE, socket.AF_NETLINK
        )
        return Netlink(sock)

    def share(self, path: Path) -> dict[str, object]:
        """Mount the namespace as a hostNetwork pod's; return its record fields. Raises OSError."""
        if self._holder is None:
            network.share_namespace(self.namespace_file, path)
            return {"netns": str(path)}
        real_path = os.path.realpath(path)
        source = str(self.namespace_file)
        response, _ = self._holder.call("share_node", source=source, path=real_path)
        return rootless.namespaces_of(response["pid"], real_path)

    def socket(self, family: int = socket.AF_INET) -> socket.socket:
        """Return a non-blocking TCP socket in the node's network. Raises OSError."""
        return self._networks.socket(self._config.node_ip, socket.SOCK_STREAM, family=family)

    def is_in_cluster(self, ip: str) -> bool:
        """Return whether an address is a node's, a pod's or a Service's; the gateway is not."""
        if self._holder is not None:
            return self._holder.has(ip)
        address = ip_address(ip)
        ranges = (self._networks.cidr, IPv4Network(self._config.service_cidr))
        return address != self._gateway.ip and any(address in cidr for cidr in ranges)

    def _is_intact(self) -> bool:
        if not self._id_file.exists() or not self._networks.is_mounted(self._config.node_ip):
            return False
        if self._holder is not None:
            return True
        is_on_bridge = self._interface in network.ports_of(self._config.bridge)
        return is_on_bridge and network.is_joined(self._interface)

    def remove(self) -> None:
        """Remove the node's network; with the cluster's last one, also the bridge on the host."""
        config = self._config
        self._id_file.unlink(missing_ok=True)
        # A rootless node's link ends with its namespace, once the proxy has closed its sockets.
        port = None if config.is_rootless else BridgePort(self._interface, config.bridge)
        network.remove_namespace(self.namespace_file, port)
        if config.is_rootless or config.keep_address:
            return
        with self._bridge_lock(fcntl.LOCK_EX):
            if not self._networks.files(NAMESPACE_SUFFIX):
                network.remove_bridge(config.bridge, self._gateway)

    @contextmanager
    def _bridge_lock(self, operation: int) -> Iterator[None]:
        """Keep the bridge from being removed under a node that has no namespace file yet."""
        directory = self._networks.directory
        directory.mkdir(parents=True, exist_ok=True)
        lock = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(lock, operation)
            yield
        finally:
            os.close(lock)
