"""Finds the side of an address, and whether a fault cuts two of them.

`contracts/node_faults.py` defines sides. The nodes that no fault names are cut from the same sides
as the OUTSIDE, so they count as the OUTSIDE here.

A ClusterIP, load balancer IP or external IP is on NO_SIDE. With kube-proxy, the client's own node
translates such an address, so only the backend decides.
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network
from typing import Final, NamedTuple

from pybernetes.contracts.node_faults import CONTROL_PLANE, OUTSIDE, NodeFaults

from ..nodes import Nodes
from ..table import LOOPBACK, Backend, Front, Origin, Route

NO_SIDE: Final = "no side"
API_PORT: Final = 443
"""The port of the `kubernetes` Service, which has the first ClusterIP."""
ADDRESSES_MAX: Final = 16_384


class Landmarks(NamedTuple):
    """The addresses whose side does not follow from the nodes' networks. Earlier fields win."""

    fronts: Mapping[Front, str]
    """The sides of single ports, such as the API server's."""
    host_ips: frozenset[str]
    """The host's addresses on the bridge. They are OUTSIDE, even if one is a node's IP too."""
    services: tuple[IPv4Network, ...]
    """The ranges of ClusterIPs and load balancers."""
    agents: frozenset[Front] = frozenset()
    """The node agents' ports. The host always reaches them; the API server guards them."""


class Cuts:
    """The active faults, in terms of addresses."""

    def __init__(self, faults: NodeFaults, landmarks: Landmarks) -> None:
        self.faults = faults
        self.landmarks = landmarks
        self._networks = [
            (IPv4Network(cidr), node) for node, cidrs in faults.networks.items() for cidr in cidrs
        ]
        self.owner_of = lru_cache(maxsize=ADDRESSES_MAX)(self._find_owner)
        """Returns the side whose network has an IP, even if that is one of the host's."""

    def side_of_ip(self, ip: str) -> str:
        """Return the side of an IP, for all ports that are no landmarks."""
        return OUTSIDE if ip in self.landmarks.host_ips else self.owner_of(ip)

    def side_of(self, front: Front) -> str:
        """Return the side of one end of a packet."""
        return self.landmarks.fronts.get(front) or self.side_of_ip(front.address)

    def is_cut(self, side: str, other_side: str) -> bool:
        """Like `NodeFaults.is_cut`. Only a node that is down is cut from NO_SIDE."""
        if NO_SIDE in (side, other_side):
            return self.faults.is_down(side) or self.faults.is_down(other_side)
        return self.faults.is_cut(side, other_side)

    def is_path_cut(self, client_side: str, front: Front, backend: Backend) -> bool:
        """Return whether a relayed connection is cut, before or after its entry."""
        entry_side = self.entry_side(client_side, front)
        backend_side = self.side_of(Front(*backend, front.protocol))
        return self.is_cut(client_side, entry_side) or self.is_cut(entry_side, backend_side)

    def entry_side(self, client_side: str, front: Front) -> str:
        """Return the side on which kube-proxy would choose the backend."""
        front_side = self.side_of(front)
        is_at_client = front_side == NO_SIDE or front.address == LOOPBACK
        return client_side if is_at_client else front_side

    def _find_owner(self, ip: str) -> str:
        address = IPv4Address(ip)
        if any(address in network for network in self.landmarks.services):
            return NO_SIDE
        return next((node for network, node in self._networks if address in network), OUTSIDE)


def find_landmarks(
    faults: NodeFaults,
    routes: Mapping[Front, Route],
    nodes: Nodes,
    *,
    services: tuple[IPv4Network, ...],
    host_ip: str,
    dns: Iterable[Front],
    outside: Iterable[Front],
) -> Landmarks:
    """Return a cluster's landmarks.

    `services` begins with the range of the ClusterIPs. `host_ip` is the host's source address on
    the bridge. `outside` has the proxy's own servers that count as the OUTSIDE.
    """
    api_service = Front(str(services[0][1]), API_PORT)
    api_route = routes.get(api_service)
    api_servers = [Front(*backend) for backend in api_route.backends] if api_route else []
    host_ips = frozenset({host_ip, *(server.address for server in api_servers)})
    agents = frozenset(Front(address, port) for address, port in nodes.agents if address and port)
    owner_of = Cuts(faults, Landmarks({}, host_ips, services)).owner_of

    fronts: dict[Front, str] = {}
    for front, route in routes.items():
        is_foreign = route.origin is Origin.EXTERNAL and front.address not in nodes.addresses
        if is_foreign and owner_of(front.address) != NO_SIDE:
            fronts[front] = NO_SIDE
    # Where a node shares its IP with the host, the node keeps the ports that are served for it.
    for front in (*routes, *agents):
        if front.address in host_ips and front.address in nodes.addresses:
            fronts[front] = owner_of(front.address)
    fronts.update(dict.fromkeys(outside, OUTSIDE))
    fronts.update(dict.fromkeys((api_service, *api_servers, *dns), CONTROL_PLANE))
    return Landmarks(fronts, host_ips, services, agents)
