"""Turns the hostPorts of pods into routes of the proxy.

Each node agent lists them in an annotation of its Node.

Source: the portmap plugin of CNI, which Kubernetes' nodes use.
"""

from collections.abc import Iterable, Iterator
from itertools import product

import msgspec

from pybernetes.rules.host_ports import ANY_IP, Claim

from .table import LOOPBACK, Backend, Front, Inconsistent, Refusal, Route


class NodeClaims(msgspec.Struct, frozen=True):
    """The host ports of one node."""

    address: str
    """The node's IP address."""
    claims: tuple[Claim, ...]


def routes(nodes: Iterable[NodeClaims], machine: Iterable[str]) -> Iterator[Route | Refusal]:
    """Yield a route, or a refusal, for each host port.

    A port on 0.0.0.0 is also served on the machine's addresses, unless another pod has it there:
    nodes on one machine share those addresses.
    """
    used: set[Front] = set()
    wildcard_claims = []
    for node in nodes:
        for claim in node.claims:
            is_wildcard = claim.address == ANY_IP
            address = node.address if is_wildcard else claim.address
            # A claim without a pod's UID is a port mapping of `pybernetes kind`, only for the host.
            is_on_node_loopback = claim.uid and claim.address in (ANY_IP, LOOPBACK)
            result = _route(claim, address, node.address if is_on_node_loopback else "")
            if isinstance(result, Route) and result.front in used:
                result = Refusal(claim.pod, f"{result.front} is already in use", claim.uid)
            if isinstance(result, Route):
                used.add(result.front)
            if is_wildcard:
                wildcard_claims.append(claim)
            yield result
    for claim, address in product(wildcard_claims, machine):
        result = _route(claim, address)
        if isinstance(result, Route) and result.front not in used:
            used.add(result.front)
            yield result


def _route(claim: Claim, address: str, node_ip: str = "") -> Route | Refusal:
    host, _, port = claim.to.rpartition(":")
    try:
        front = Front(address, claim.port, claim.protocol)
        backend = Backend(host, int(port))
        return Route(
            claim.pod,
            port_name="",
            front=front,
            backends=(backend,),
            pod_uid=claim.uid,
            node_ip=node_ip,
        )
    except (Inconsistent, ValueError) as error:
        return Refusal(claim.pod, str(error), claim.uid)
