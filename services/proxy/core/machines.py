"""Routes to pods on other hosts, through each host's own address.

Machines have to be neighbours: no router between them knows of pods.
"""

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network

from pybernetes.api.core_v1 import Node
from pybernetes.machinery import node_agents
from pybernetes.machinery.dataclass import dataclass

Routes = Mapping[IPv4Network, IPv4Address]
"""Networks of pods, and to which machine what is for them goes."""


@dataclass(frozen=True, slots=True)
class Changes:
    """What makes the routes that there are those that there should be."""

    add: Routes
    remove: tuple[IPv4Network, ...]


def external_ip(node: Node) -> str:
    """Return the address of a node's machine; empty: there is but one machine."""
    return _address(node, node_agents.MACHINE_IP, "ExternalIP")


def node_ip(node: Node) -> str:
    """Return the gateway of a node's pods, on which its agent and its node ports listen."""
    return _address(node, node_agents.NODE_IP, "InternalIP")


def _address(node: Node, annotation: str, kind: str) -> str:
    annotations = node.metadata.annotations
    if node_agents.NODE_IP not in annotations:
        return address_of(node, kind)
    with suppress(ValueError):
        return str(IPv4Address(annotations.get(annotation, "")))
    return ""


def address_of(node: Node, kind: str) -> str:
    """Return a node's first IPv4 address of a type, or "". The API accepts any text there."""
    for each in node.status.addresses:
        if each.type == kind:
            with suppress(ValueError):
                return str(IPv4Address(each.address))
    return ""


def routes(nodes: Iterable[Node], here: Collection[str]) -> Routes:
    """Return the routes to nodes elsewhere; `here` are addresses of this machine."""
    return {
        IPv4Network(node.spec.pod_cidr): IPv4Address(address)
        for node in nodes
        if node.spec.pod_cidr and (address := external_ip(node)) and address not in here
    }


def changes(there: Routes, wanted: Routes, pods: IPv4Network) -> Changes:
    """Compare; routes to what are not this cluster's pods are somebody else's."""
    add = {network: via for network, via in wanted.items() if there.get(network) != via}
    ours = (network for network in there if network.subnet_of(pods))
    return Changes(add, tuple(network for network in ours if network not in wanted))
