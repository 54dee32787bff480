"""Routes to pods on other machines: direct between neighbors, and through VXLAN otherwise.

The path between two nodes is a symmetric function of what both publish, so their proxies agree. A
node writes its own Node, so nothing in it may affect the traffic for another node's pod CIDR.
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
    machine: str
    neighbors: str | None
    """The network that the node reaches without VXLAN; None for a node that predates VXLAN
    support.
    """


class Path(NamedTuple):
    """The next hop to another machine."""

    machine: IPv4Address
    is_tunneled: bool


class TunnelEnd(NamedTuple):
    """The addresses of this machine's end of the tunnel."""

    outer: IPv4Address
    inner: IPv4Address
    """The local pods' gateway. Using it as the source routes replies back through the tunnel."""


class Plan(NamedTuple):
    """The routes from this machine to all others."""

    paths: Mapping[IPv4Network, Path]
    """The next hop for each pod CIDR, the oldest node's first."""
    tunnel: TunnelEnd | None
    """This machine's VXLAN tunnel endpoint; None while no route needs it."""
    problems: Mapping[str, str]
    """Why a node has no route, by its name."""


def site_of(node: Node) -> Site:
    """Extract the routing-related fields of a Node."""
    meta = node.metadata
    created = meta.creation_timestamp.isoformat() if meta.creation_timestamp else ""
    neighbors = meta.annotations.get(node_agents.NEIGHBORS)
    return Site(created, meta.name, node.spec.pod_cidr, external_ip(node), neighbors)


def external_ip(node: Node) -> str:
    """Return the address of a node's machine; empty in a single-machine cluster."""
    return _address(node, node_agents.MACHINE_IP, "ExternalIP")


def node_ip(node: Node) -> str:
    """Return the gateway of a node's pods, on which its agent and its node ports listen."""
    return _address(node, node_agents.NODE_IP, "InternalIP")


def _address(node: Node, annotation: str, kind: str) -> str:
    """Return the first IPv4 address, or "". The API does not validate these values."""
    annotations = node.metadata.annotations
    texts = [each.address for each in node.status.addresses if each.type == kind]
    for text in [annotations.get(annotation, "")] if node_agents.NODE_IP in annotations else texts:
        with suppress(ValueError):
            return str(IPv4Address(text))
    return ""


def pod_networks(
    sites: Iterable[Site], pods: IPv4Network
) -> tuple[dict[Site, IPv4Network], dict[str, str]]:
    """Return the valid pod CIDRs, and an error for each other one. On overlap the oldest wins."""
    valid: dict[Site, IPv4Network] = {}
    problems: dict[str, str] = {}
    owners: dict[IPv4Network, str] = {}
    containing: dict[IPv4Network, str] = {}
    """Every supernet of a valid CIDR, which avoids comparing nodes pairwise."""
    for site in sorted(each for each in sites if each.pod_cidr):
        network = _network(site.pod_cidr)
        if network is None or network == pods or not network.subnet_of(pods):
            problems[site.name] = f"its pod CIDR {site.pod_cidr} is not a subnet of {pods}"
            continue
        supernets = [network.supernet(n) for n in range(network.prefixlen - pods.prefixlen)]
        older = containing.get(network) or next(filter(None, map(owners.get, supernets)), None)
        if older:
            problems[site.name] = f"its pod CIDR {network} overlaps that of the older node {older}"
        else:
            valid[site], owners[network] = network, site.name
            containing |= dict.fromkeys(supernets, site.name)
    return valid, problems


def nodes_with_valid_ip(nodes: Collection[Node], pods: IPv4Network) -> list[Node]:
    """Leave out the nodes of a multi-machine cluster whose IP is not in a pod CIDR of their own."""
    if not any(map(external_ip, nodes)):
        return [*nodes]
    networks, _ = pod_networks(map(site_of, nodes), pods)
    addressed = ((each, address) for each in nodes if (address := node_ip(each)))
    return [x for x, address in addressed if IPv4Address(address) in networks.get(site_of(x), ())]


def plan(sites: Iterable[Site], pods: IPv4Network, local_ips: Collection[IPv4Address]) -> Plan:
    """Return the routes to all remote nodes, given this machine's `local_ips`.

    A node is local if its pod CIDR contains one of them, which no other node can claim.
    """
    networks, problems = pod_networks(sites, pods)
    gateways = [each for each in local_ips if each in pods]
    local = {x: each for x, network in networks.items() for each in gateways if each in network}
    own_node = next((x for x in local if x.machine and IPv4Address(x.machine) in local_ips), None)
    paths = {}
    for site, network in networks.items():
        if site in local or not site.machine or (machine := IPv4Address(site.machine)) in local_ips:
            continue
        if machine in pods or _is_special(machine):
            problems[site.name] = f"{machine} cannot be the address of another machine"
        elif own_node is not None:
            paths[network] = Path(machine, not _are_neighbors(own_node, site))
        elif any(_is_neighbor(site, str(each)) for each in local_ips):
            paths[network] = Path(machine, is_tunneled=False)
    is_tunneled = any(each.is_tunneled for each in paths.values())
    tunnel = (
        TunnelEnd(IPv4Address(own_node.machine), local[own_node])
        if own_node and is_tunneled
        else None
    )
    return Plan(paths, tunnel, problems)


def relays(
    addresses: Iterable[IPv4Address],
    servers: Collection[IPv4Address],
    paths: Iterable[Path],
    local_ips: Collection[IPv4Address],
) -> Iterator[tuple[IPv4Network, Path]]:
    """Yield routes for the gateway `addresses` via one of the control-plane `servers`.

    Machines are spread over the servers by rendezvous hashing, so that each keeps its server when
    others are added or removed.
    """
    oldest = {each.machine: each for each in reversed([*paths]) if each.machine in servers}
    if oldest and not any(each in local_ips for each in servers):
        salt = int(max(local_ips))
        server = max(oldest, key=lambda each: hash((int(each), salt)))
        yield from ((IPv4Network(each), oldest[server]) for each in addresses)


def _are_neighbors(one: Site, other: Site) -> bool:
    if one.neighbors is None or other.neighbors is None:
        return True
    return _is_neighbor(one, other.machine) and _is_neighbor(other, one.machine)


def _is_neighbor(site: Site, address: str) -> bool:
    return site.neighbors is None or IPv4Address(address) in (_network(site.neighbors) or ())


def _is_special(address: IPv4Address) -> bool:
    return (
        address.is_loopback or address.is_multicast or address.is_unspecified or address.is_reserved
    )


def _network(text: str) -> IPv4Network | None:
    try:
        return IPv4Network(text, strict=False)
    except ValueError:
        return None
