"""The proxy of a rootless cluster whose pods have their own network namespaces.

There are two networks: the host's, and the pod network, whose bridge is in a namespace of its own.
The proxy listens on each cluster IP in both, and connects to a backend from the network that the
backend is in. Nothing routes between the two. So when a pod opens a TCP connection to a node or to
another machine, DNAT sends it to the proxy's *egress relay*, which reopens it from the host.
"""

import random
import socket
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.contracts.dns_names import outside_dns_address
from pybernetes.linux.bridge_filter import lacks_bridge_filter
from pybernetes.linux.high_ports import on_loopback
from pybernetes.linux.rootless_network import (
    NODE_HOST_NUMBER,
    SOCKETS_MAX,
    RootlessNetwork,
    port_on_host,
)
from pybernetes.logs import get_logger

from ..config import Config
from ..core import firewall, nft
from ..core.balancer import Balancer
from ..core.table import LOOPBACK, UDP, Backend, Front, Inconsistent, Route
from ..firewall.client_addresses import ClientAddresses
from ..firewall.nftables import NETLINK_NETFILTER, Nftables
from .bound import Bound
from .engine import Engine
from .listeners import Listeners
from .packets import Syn
from .sockets import Network, Place
from .wire import host_socket, original_destination

TABLE: Final = "egress"
EGRESS_PORT: Final = 15_001
"""The egress relay's port on 127.0.0.1 in the bridge's namespace, where nothing else listens."""
DNS_PORT: Final = 53
_RNG: Final = random.Random()
"""For the egress relay's balancers, each of which has one backend to choose from."""

log = get_logger("rootless")


class BothNetworks(Network):
    """The host's network and the pod network."""

    def __init__(self, rootless: RootlessNetwork, bound: Bound) -> None:
        clients = ClientAddresses(
            rootless.pods, is_host=lambda ip: not _is_on_bridge(rootless, ip), nodes=rootless.nodes
        )
        super().__init__(clients, bound)
        self.nftables: Nftables = Nftables(self._netfilter_socket)
        self._rootless = rootless
        self._spare_sockets: dict[int, list[socket.socket]] = {}
        """Unused sockets of the pod network, by socket type."""

    def socket_for(self, address: str, kind: int) -> socket.socket:
        """Return a non-blocking socket in the namespace that has `address`. Raises OSError."""
        if self._rootless.has(address):
            return self._pod_network_socket(kind)
        return super().socket_for(address, kind)

    def places(self, front: Front) -> list[Place]:
        """Return where to listen for a frontend: in both networks if it is a cluster IP.

        So does a port of a node that has its own network. Any other node's port does only for UDP,
        because the egress relay carries TCP.
        """
        if in_node := self._node_place(front.address, front.address, front.port):
            return [in_node, Place(front.address, front.port)]
        address = IPv4Address(front.address)
        for_pods = Place(front.address, front.port, self._pod_network_socket)
        if address in self._rootless.services or address in self._rootless.host_services:
            host_front = Front(on_loopback(front.address), port_on_host(front.port), front.protocol)
            return [for_pods, *super().places(host_front)]
        if front.protocol == UDP and address.is_loopback and front.address != LOOPBACK:
            return [for_pods, *super().places(front)]
        return super().places(front)

    def is_on_wire(self, backend_ip: str) -> bool:
        return self.wire is not None and self._rootless.has(backend_ip)

    def is_wire_at(self, place: Place) -> bool:
        return super().is_wire_at(place) and place.create is not host_socket

    def _wire_socket(self, kind: int, protocol: int) -> socket.socket:
        if not protocol:
            return self._pod_network_socket(kind)
        return self._rootless.sockets(kind, protocol=protocol)[0]

    def _netfilter_socket(self) -> socket.socket:
        return self._rootless.sockets(socket.SOCK_RAW, 1, socket.AF_NETLINK, NETLINK_NETFILTER)[0]

    def _pod_network_socket(self, kind: int) -> socket.socket:
        # Another process holds the namespace and creates its sockets, so fetch many at once.
        if not self._spare_sockets.get(kind):
            self._spare_sockets[kind] = self._rootless.sockets(kind, SOCKETS_MAX)
        return self._spare_sockets[kind].pop()

    def relay_egress(self, engine: Engine, listeners: Listeners, config: Config) -> None:
        """Relay the connections that leave the pod network; log an error if the kernel cannot."""
        dns_address = outside_dns_address(self._rootless.services)
        dns = Backend(dns_address, config.dns_port) if config.dns_address else None
        try:
            place = Place(LOOPBACK, EGRESS_PORT, self._pod_network_socket)
            balancer_of = partial(self._egress_balancer, listeners)
            engine.open_transparent(engine.listen(place), balancer_of, place)
            self.nftables.commit(_dnat_table(self._rootless, dns))
            self.nftables.commit(firewall.no_ping_chain(TABLE, self._rootless.services))
            # A NAT rule gives relayed connections their client's IP, if it sees the replies.
            if not lacks_bridge_filter(has_node_networks=config.node_networks is not None):
                self.nftables.commit(
                    firewall.nat(
                        self._rootless.pods, (), keeps_clients=True, nodes=self._rootless.nodes
                    )
                )
        except OSError as error:
            log.error(
                "pods cannot reach nodes or other machines",
                error=str(error),
                hint="this needs a kernel with nf_tables and NAT",
            )
            return
        try:
            self._rootless.call("extend_close_wait")
        except OSError as error:
            log.warning("half-closed connections expire after a minute", error=str(error))

    def _egress_balancer(
        self, listeners: Listeners, client: socket.socket | Syn
    ) -> Balancer | None:
        """Return a balancer that leads to the address that a pod has connected to, before DNAT."""
        try:
            if isinstance(client, Syn):
                assert self.wire is not None
                address = self.wire.original_destination(client)
            else:
                address = original_destination(client)
            route = Route("", "", Front(LOOPBACK, EGRESS_PORT), backends=(Backend(*address),))
        except OSError, Inconsistent:  # the connection has closed already, or is for port 0
            return None
        # Our own listener on the host, such as a NodePort's, could not hold the SYN. So skip it.
        own_balancer = listeners.balancer_of(Front(*address))
        return own_balancer or Balancer(route, _RNG)


def _is_on_bridge(rootless: RootlessNetwork, address: str) -> bool:
    """Return whether an address is a pod's, or that of a node with its own network."""
    ranges = filter(None, (rootless.pods, rootless.nodes))
    return rootless.has(address) and any(IPv4Address(address) in cidr for cidr in ranges)


def _dnat_table(rootless: RootlessNetwork, dns: Backend | None) -> list[nft.Message]:
    """Return the DNAT table. Queries to other DNS servers go to ours, which forwards them."""
    # A rule is a sequence of nftables expressions, joined with `+`: its matches, then its action.
    to_proxy = nft.protocol(socket.IPPROTO_TCP) + nft.dnat(IPv4Address(LOOPBACK), EGRESS_PORT)
    rules = [
        *_node_rules(rootless, to_proxy),
        nft.destination() + nft.within(rootless.pods) + nft.verdict(nft.ACCEPT),
        nft.destination() + nft.within(rootless.services) + nft.verdict(nft.ACCEPT),
        nft.destination() + nft.within(rootless.host_services) + nft.verdict(nft.ACCEPT),
        to_proxy,
    ]
    if dns is not None:
        is_dns = nft.destination_port() + nft.compare(DNS_PORT.to_bytes(2))
        to_dns = nft.dnat(IPv4Address(dns.address), dns.port)
        rules.append(nft.protocol(socket.IPPROTO_UDP) + is_dns + to_dns)
    chain = nft.base_chain(TABLE, "prerouting", "nat", nft.PREROUTING, nft.PRIORITY_DNAT, rules)
    return [*nft.empty_table(TABLE), *chain, *firewall.relay_chain(TABLE)]


def _node_rules(rootless: RootlessNetwork, to_proxy: bytes) -> list[bytes]:
    """Return the rules that relay to the bridge's own addresses, which stand for the host."""
    if rootless.nodes is not None:  # the nodes are on the bridge, and only the gateway is the host
        gateway = rootless.nodes.network_address + NODE_HOST_NUMBER
        return [
            nft.destination() + nft.compare(gateway.packed) + to_proxy,
            nft.destination() + nft.within(rootless.nodes) + nft.verdict(nft.ACCEPT),
        ]
    # Nodes have the same host number in each /24 of the pod network, so one mask matches them all.
    # For 10.244.0.0/16 it is 255.255.0.255, which matches 10.244.*.1.
    node_mask = rootless.pods.netmask + int(IPv4Network("0.0.0.0/24").hostmask)
    first_node = rootless.pods.network_address + NODE_HOST_NUMBER
    is_for_node = nft.destination() + nft.masked(node_mask.packed) + nft.compare(first_node.packed)
    return [is_for_node + to_proxy]
