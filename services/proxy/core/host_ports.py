"""Host ports of pods → routes.

Source: the portmap plugin of CNI, which Kubernetes' nodes use.
"""

from collections.abc import Iterable, Iterator
from itertools import product

import msgspec

from pybernetes.machinery.host_ports import ANY_IP, Claim

from .table import Backend, Front, Inconsistent, Refusal, Route


class NodeClaims(msgspec.Struct, frozen=True):
    """The host ports of one node."""

    address: str
    """Of the node."""
    claims: tuple[Claim, ...]


def routes(nodes: Iterable[NodeClaims], machine: Iterable[str]) -> Iterator[Route | Refusal]:
    """Yield the route of each port, or why there is none.

    A port at any address of the node answers at those of its machine, too, unless that is another
    pod's: nodes on one machine share them.
    """
    held: set[Front] = set()
    everywhere = []
    for node in nodes:
        for claim in node.claims:
            is_anywhere = claim.address == ANY_IP
            address = node.address if is_anywhere else claim.address
            made = _route(claim, address)
            if isinstance(made, Route) and made.front in held:
                made = Refusal(claim.pod, f"{made.front} is already in use", claim.uid)
            if isinstance(made, Route):
                held.add(made.front)
            if is_anywhere:
                everywhere.append(claim)
            yield made
    for claim, address in product(everywhere, machine):
        made = _route(claim, address)
        if isinstance(made, Route) and made.front not in held:
            held.add(made.front)
            yield made


def _route(claim: Claim, address: str) -> Route | Refusal:
    host, _, port = claim.to.rpartition(":")
    try:
        front = Front(address, claim.port, claim.protocol)
        return Route(claim.pod, "", front, (Backend(host, int(port)),), pod_uid=claim.uid)
    except (Inconsistent, ValueError) as error:
        return Refusal(claim.pod, str(error), claim.uid)
