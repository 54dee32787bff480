"""Plans the kernel routes to pods on other machines, which `network/machines.py` installs.

Two machines are *neighbors* if each is in the network that the other reaches directly. Neighbors
get a direct route, and all others a route through a VXLAN tunnel.

The proxies of two nodes agree on the path between them, because both compute it in the same way
from the two Node objects. A node can write its own Node, so nothing in that object may affect the
traffic for another node's pod CIDR.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from typing import NamedTuple

from pybernetes.api.core_v1 import Node
from pybernetes.contracts import node_agents


class Site(NamedTuple):
    """The routing-related fields of a Node. Sites sort by age."""

    created: str
    name: str
    pod_cidr: str
    machine_ip: str
    """The IP of the node's machine; empty in a single-machine cluster."""
    direct_cidr: str | None
    """The CIDR that the node reaches directly; None for a node that predates VXLAN support."""


class Peer(NamedTuple):
    """Another machine, and how this one reaches it."""

    ip: IPv4Address
    is_tunneled: bool


class TunnelEnd(NamedTuple):
    """The addresses of this machine's end of the tunnel."""

    outer: IPv4Address
    """The machine's own IP."""
    inner: IPv4Address
    """The local pods' gateway. Using it as the source routes replies back through the tunnel."""


class Plan(NamedTuple):
    """The routes from this machine to all others."""

    peers: Mapping[IPv4Network, Peer]
    """The machine of each remote pod CIDR, the oldest node's first."""
    tunnel_end: TunnelEnd | None
    """This machine's VXLAN tunnel endpoint; None while no route needs it."""
    problems: Mapping[str, str]
    """Why a node has no route, by its name."""
    own_ip: IPv4Address | None = None
    """The address by which the other machines know this one; None if it runs no node."""


def site_of(node: Node) -> Site:
    """Extract the routing-related fields of a Node."""
    meta = node.metadata
    created = meta.creation_timestamp.isoformat() if meta.creation_timestamp else ""
    direct_cidr = meta.annotations.get(node_agents.NEIGHBORS)
    return Site(
        created=created,
        name=meta.name,
        pod_cidr=node.spec.pod_cidr,
        machine_ip=external_ip(node),
        direct_cidr=direct_cidr,
    )


def external_ip(node: Node) -> str:
    """Return the address of a node's machine; empty in a single-machine cluster."""
    return _address(node, node_agents.MACHINE_IP, "ExternalIP")


def node_ip(node: Node) -> str:
    """Return the gateway of a node's pods, on which its agent and its node ports listen."""
    return _address(node, node_agents.NODE_IP, "InternalIP")


def _address(node: Node, annotation: str, address_type: str) -> str:
    """Return the first IPv4 address, or "". The API does not validate these values."""
    annotations = node.metadata.annotations
    # With this annotation, a cloud controller manager owns `status.addresses`, so that is not used.
    if node_agents.NODE_IP in annotations:
        texts = [annotations.get(annotation, "")]
    else:
        texts = [entry.address for entry in node.status.addresses if entry.type == address_type]
    for text in texts:
        with suppress(ValueError):
            return str(IPv4Address(text))
    return ""


def pod_networks(
    sites: Iterable[Site], cluster_cidr: IPv4Network
) -> tuple[dict[Site, IPv4Network], dict[str, str]]:
    """Return the valid pod CIDRs, and an error for each other one. On overlap the oldest wins."""
    valid: dict[Site, IPv4Network] = {}
    problems: dict[str, str] = {}
    node_by_cidr: dict[IPv4Network, str] = {}
    # Maps each network that contains a valid CIDR to that CIDR's node. With it, overlaps are found
    # without comparing nodes pairwise.
    node_within: dict[IPv4Network, str] = {}
    for site in sorted(site for site in sites if site.pod_cidr):
        network = _parse_network(site.pod_cidr)
        if network is None or network == cluster_cidr or not network.subnet_of(cluster_cidr):
            problems[site.name] = f"its pod CIDR {site.pod_cidr} is not a subnet of {cluster_cidr}"
            continue
        # The network itself, and each larger one around it that is smaller than `cluster_cidr`.
        supernets = [
            network.supernet(bits) for bits in range(network.prefixlen - cluster_cidr.prefixlen)
        ]
        enclosing_nodes = (
            node_by_cidr[supernet] for supernet in supernets if supernet in node_by_cidr
        )
        older_node = node_within.get(network) or next(enclosing_nodes, None)
        if older_node:
            problems[site.name] = (
                f"its pod CIDR {network} overlaps that of the older node {older_node}"
            )
        else:
            valid[site] = network
            node_by_cidr[network] = site.name
            node_within |= dict.fromkeys(supernets, site.name)
    return valid, problems


def nodes_with_valid_ip(nodes: Collection[Node], cluster_cidr: IPv4Network) -> list[Node]:
    """Leave out the nodes of a multi-machine cluster whose IP is not in a pod CIDR of their own."""
    if not any(map(external_ip, nodes)):
        return [*nodes]
    networks, _ = pod_networks(map(site_of, nodes), cluster_cidr)
    valid_nodes = []
    for node in nodes:
        address = node_ip(node)
        if address and IPv4Address(address) in networks.get(site_of(node), ()):
            valid_nodes.append(node)
    return valid_nodes


def plan_routes(
    sites: Iterable[Site], cluster_cidr: IPv4Network, local_ips: Collection[IPv4Address]
) -> Plan:
    """Return the routes to all remote nodes, given this machine's `local_ips`.

    A node is local if its pod CIDR contains one of `local_ips`, which is then its pods' gateway.
    A remote node cannot fake that, because valid pod CIDRs do not overlap.
    """
    networks, problems = pod_networks(sites, cluster_cidr)
    gateways = [ip for ip in local_ips if ip in cluster_cidr]
    local_gateways = {
        site: ip for site, network in networks.items() for ip in gateways if ip in network
    }
    # The oldest local node that publishes this machine's IP represents the machine.
    own_sites = (
        site
        for site in local_gateways
        if site.machine_ip and IPv4Address(site.machine_ip) in local_ips
    )
    own_site = next(own_sites, None)
    peers = {}
    for site, network in networks.items():
        if site in local_gateways or not site.machine_ip:
            continue
        machine_ip = IPv4Address(site.machine_ip)
        if machine_ip in local_ips:
            continue
        if machine_ip in cluster_cidr or _is_special(machine_ip):
            problems[site.name] = f"{machine_ip} cannot be the address of another machine"
        elif own_site is not None:
            peers[network] = Peer(machine_ip, is_tunneled=not _are_neighbors(own_site, site))
        elif any(_reaches_directly(site, str(ip)) for ip in local_ips):
            peers[network] = Peer(machine_ip, is_tunneled=False)  # a tunnel needs a node of our own
    tunnel_end = None
    if own_site and any(peer.is_tunneled for peer in peers.values()):
        tunnel_end = TunnelEnd(
            outer=IPv4Address(own_site.machine_ip), inner=local_gateways[own_site]
        )
    own_ip = IPv4Address(own_site.machine_ip) if own_site else None
    return Plan(peers, tunnel_end, problems, own_ip)


def relays(
    addresses: Iterable[IPv4Address],
    server_ips: Collection[IPv4Address],
    peers: Iterable[Peer],
    local_ips: Collection[IPv4Address],
) -> Iterator[tuple[IPv4Network, Peer]]:
    """Yield a worker's routes to Ingress and Gateway `addresses`, via one of their servers.

    The servers are the control-plane machines. Workers are spread over them by rendezvous hashing,
    so that each keeps its server when others are added or removed.
    """
    # Reversed, so that the oldest node of each machine decides the path to it.
    servers = {peer.ip: peer for peer in reversed([*peers]) if peer.ip in server_ips}
    is_server = any(ip in local_ips for ip in server_ips)
    if servers and not is_server:
        salt = int(max(local_ips))
        chosen_ip = max(servers, key=lambda ip: hash((int(ip), salt)))
        yield from ((IPv4Network(address), servers[chosen_ip]) for address in addresses)


def _are_neighbors(site: Site, other: Site) -> bool:
    """Return whether two nodes need no tunnel. A node that predates VXLAN support has none."""
    if site.direct_cidr is None or other.direct_cidr is None:
        return True
    return _reaches_directly(site, other.machine_ip) and _reaches_directly(other, site.machine_ip)


def _reaches_directly(site: Site, address: str) -> bool:
    """Return whether a node reaches an address directly."""
    return site.direct_cidr is None or IPv4Address(address) in (
        _parse_network(site.direct_cidr) or ()
    )


def _is_special(address: IPv4Address) -> bool:
    return (
        address.is_loopback or address.is_multicast or address.is_unspecified or address.is_reserved
    )


def _parse_network(text: str) -> IPv4Network | None:
    try:
        return IPv4Network(text, strict=False)
    except ValueError:
        return None
