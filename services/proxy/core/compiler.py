"""Builds the proxy's routing table from Services, their EndpointSlices and the nodes.

`sync/follower.py` passes in each change, and then commits the table.
"""

from collections.abc import Collection, Iterable, Mapping

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.machinery import well_known

from . import host_ports
from .host_ports import NodeClaims
from .nodes import NodeInfo, Nodes
from .service_routes import Networks, Rank, ServiceRoutes
from .table import LOOPBACK, Front, Refusal, Request, Table

Key = tuple[str, str]
"""Namespace and name of a Service."""


class Compiler:
    """Keeps a table up to date, one Service at a time."""

    def __init__(self, reserved: Iterable[Front] = (), networks: Networks | None = None) -> None:
        """No Service may listen on a `reserved` address, such as that of cluster DNS."""
        self.table = Table(reserved)
        self.networks = networks or Networks()
        self.nodes = Nodes({}, (LOOPBACK,), self.networks.services)
        # The Services whose routes depend on the nodes, and are recompiled when those change.
        self._using_nodes: dict[Key, tuple[Service, tuple[EndpointSlice, ...]]] = {}

    def update(self, key: Key, service: Service | None, slices: tuple[EndpointSlice, ...]) -> None:
        """Replace the routes of one Service, which is None if it was deleted."""
        self._using_nodes.pop(key, None)
        if service is None:
            self.table.put(key, ())
            return
        routes = ServiceRoutes(service, self.nodes, self.networks)
        self.table.put(key, routes.compile(slices))
        if routes.uses_nodes:
            self._using_nodes[key] = service, slices

    def update_nodes(
        self,
        nodes: Mapping[str, NodeInfo],
        claims: Iterable[NodeClaims] = (),
        machine: Collection[str] = (LOOPBACK,),
    ) -> None:
        """Replace the nodes.

        `claims` are the host ports of pods on this machine, and `machine` its own addresses, on
        which node ports and host ports listen too.
        """
        if nodes != self.nodes.by_name or machine != self.nodes.machine_ips:
            self.nodes = Nodes(nodes, machine, self.networks.services, self.networks.gateway_ip)
            for key, (service, slices) in list(self._using_nodes.items()):
                self.update(key, service, slices)
        # Pods know the host by its gateway address. A rootless one leads to the host's loopback.
        has_gateway = self.networks.gateway_ip and not self.networks.is_rootless
        host_ips = [*machine, self.networks.gateway_ip] if has_gateway else machine
        rank = (Rank.HOST_PORT, "")
        requests = (
            route if isinstance(route, Refusal) else Request(rank, route)
            for route in host_ports.routes(claims, host_ips)
        )
        owner = rank  # all host ports share one owner, and the rank doubles as its key
        self.table.put(owner, requests)


def by_service(slices: Iterable[EndpointSlice]) -> dict[Key, tuple[EndpointSlice, ...]]:
    """Group slices by the Service they belong to."""
    groups: dict[Key, list[EndpointSlice]] = {}
    for endpoint_slice in slices:
        name = endpoint_slice.metadata.labels.get(well_known.SERVICE_NAME)
        if name:
            groups.setdefault((endpoint_slice.metadata.namespace, name), []).append(endpoint_slice)
    return {
        key: tuple(sorted(group, key=lambda endpoint_slice: endpoint_slice.metadata.name))
        for key, group in groups.items()
    }
