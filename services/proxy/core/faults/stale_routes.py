"""Keeps the last routing table of each node that is cut from the control plane.

Such a node's kube-proxy learns of no change. So its pods and its NodePorts still reach the backends
that have left the EndpointSlices, and never reach new ones.

Differs: the tables are not saved. A proxy that restarts takes the table that it then has.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from pybernetes.contracts.node_faults import CONTROL_PLANE, NodeFaults

from ..nodes import Nodes
from ..table import Backends, Clients, Front, Route


class StaleRoutes:
    """The stale tables, and how they combine with the current one."""

    def __init__(self) -> None:
        self._tables: dict[str, Mapping[Front, Route]] = {}  # by node
        self._running_nodes: set[str] = set()
        """The nodes with a stale table whose pods can still be clients."""

    def update(self, faults: NodeFaults, routes: Mapping[Front, Route]) -> set[Front]:
        """Keep `routes` for the nodes that are newly cut; return the frontends that may change."""
        cut_nodes = {node for node in faults.networks if faults.is_cut(node, CONTROL_PLANE)}
        if not routes:  # the proxy has no table yet
            cut_nodes = set()
        running_nodes = {node for node in cut_nodes if not faults.is_down(node)}
        if cut_nodes == self._tables.keys() and running_nodes == self._running_nodes:
            return set()
        affected = set(routes).union(*self._tables.values())
        current = dict(routes)
        self._tables = {node: self._tables.get(node, current) for node in cut_nodes}
        self._running_nodes = running_nodes
        return affected

    def route_of(self, front: Front, current: Route | None, nodes: Nodes) -> Route | None:
        """Return the route to serve at a frontend, given the one in the current table."""
        if front.address in nodes.addresses:  # the node's own table decides, for every client
            owner = next(self._cut_nodes_at(front.address, nodes), None)
            return current if owner is None else self._tables[owner].get(front)
        old_routes = {node: self._tables[node].get(front) for node in sorted(self._running_nodes)}
        stale = {node: route for node, route in old_routes.items() if route != current}
        if not stale:
            return current
        return _merge(current, stale, nodes)

    def _cut_nodes_at(self, address: str, nodes: Nodes) -> Iterator[str]:
        for name in self._tables:
            if name in nodes.by_name and nodes.by_name[name].address == address:
                yield name


def _merge(current: Route | None, stale: Mapping[str, Route | None], nodes: Nodes) -> Route:
    """Return a route that gives the pods of some nodes the backends of their own routes."""
    if current is None:  # the Service was deleted
        deleted = next(route for route in stale.values() if route is not None)
        current = replace(deleted, backends=(), clients=None, has_only_remote_endpoints=False)
    clients = current.clients or Clients(nodes, by_node={}, others=current.backends)
    stale_by_node = {node: _backends_on(node, route) for node, route in stale.items()}
    backends, clients_by_node = replace(
        clients, by_node={**clients.by_node, **stale_by_node}
    ).split()
    return replace(
        current,
        backends=backends,
        clients=clients_by_node,
        stale_backends=frozenset(backends).difference(current.backends),
    )


def _backends_on(node: str, route: Route | None) -> Backends:
    """Return the backends that a route has for the pods of a node."""
    if route is None:
        return ()
    if route.clients is None:
        return route.backends
    return route.clients.by_node.get(node, route.clients.others)
