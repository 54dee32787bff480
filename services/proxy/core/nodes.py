"""The node data that routing needs, and the lookup of a client's node by IP."""

from collections.abc import Collection, Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network

import msgspec

from pybernetes.rules.node_labels import SIMULATED

NOT_SIMULATED = f"!{SIMULATED}"
"""The label selector for real nodes; simulated ones receive no traffic."""
HOST = ""
"""The placeholder node name for a client in the host's network namespace."""
ADDRESS_BITS = 32


class NodeInfo(msgspec.Struct, frozen=True):
    """The fields of a Node that routing needs."""

    address: str
    """Its InternalIP, on which node ports listen."""
    pod_cidr: str = ""
    zone: str = ""
    external_ip: str = ""
    """The IP of its machine; empty in a single-machine cluster."""
    agent_port: int = 0


class Nodes:
    """All nodes, seen from this machine. One machine may run several nodes. Immutable."""

    def __init__(
        self,
        by_name: Mapping[str, NodeInfo],
        machine_ips: Collection[str],
        services: IPv4Network,
        gateway_ip: str = "",
    ) -> None:
        """Index the nodes.

        Node ports listen on `machine_ips` too. `services` is the Service CIDR.
        A client with an address from either is located on HOST.

        `gateway_ip` is the host's address on the bridge if the nodes have their own networks.
        """
        self.by_name = by_name
        self.machine_ips = machine_ips
        """This machine's own IPs."""
        self.local_names = [
            name for name, node in by_name.items() if node.external_ip in ("", *machine_ips)
        ]
        """The names of the nodes on this machine."""
        self.addresses = {node.address for node in by_name.values()}
        self.own_networks = self.addresses if gateway_ip else set()
        """The IPs of the nodes that have their own networks: clients there are not the host."""
        self.other_machine_ips = {node.external_ip for node in by_name.values()} - {
            "",
            *machine_ips,
        }
        self.agents = {
            (address, node.agent_port)
            for node in by_name.values()
            for address in (node.address, node.external_ip)
        }
        """The IPs and ports of the node agents (kubelets)."""
        self._owners: dict[int, dict[int, str]] = {}
        """The node name or HOST of each network: `_owners[host_bits][address >> host_bits]`.

        For example, 10.244.1.0/24 has 8 host bits. Shifting those out gives the same key for every
        address in that network.
        """
        for name in self.local_names:
            with suppress(ValueError):  # no pod CIDR, or an IPv6 one
                self._add(IPv4Network(by_name[name].pod_cidr, strict=False), name)
        for network in (services, *map(IPv4Network, machine_ips)):
            self._add(network, HOST)
        if gateway_ip:
            for name, node in by_name.items():  # a rootless node's IP is outside its pod CIDR
                self._add(IPv4Network(node.address), name)
            self._add(IPv4Network(gateway_ip), HOST)
        self._owners = dict(sorted(self._owners.items()))  # the narrowest networks first

    def locate(self, client_ip: str) -> str | None:
        """Return the node of a client on this machine, or HOST; None for any other client."""
        number = int.from_bytes(map(int, client_ip.split(".")))  # IPv4Address is slower
        for host_bits, owners in self._owners.items():
            if (owner := owners.get(number >> host_bits)) is not None:
                return owner
        return None

    def is_host_within(self, networks: Collection[IPv4Network]) -> bool:
        """Return whether one of the networks has an address of this machine."""
        return any(
            IPv4Address(host_ip) in network for host_ip in self.machine_ips for network in networks
        )

    def _add(self, network: IPv4Network, owner: str) -> None:
        host_bits = ADDRESS_BITS - network.prefixlen
        self._owners.setdefault(host_bits, {})[int(network.network_address) >> host_bits] = owner
