"""Selects the endpoints of a Service port by readiness, node and topology hints.

Source: kube-proxy, pkg/proxy/topology.go and endpointslicecache.go.
"""

from collections.abc import Collection, Iterable, Iterator

from pybernetes.api.core_v1 import ServicePort
from pybernetes.api.discovery_v1 import Endpoint, EndpointConditions, EndpointSlice
from pybernetes.machinery import well_known

from .nodes import Nodes
from .table import TCP, Backend, Backends

_Index = dict[str, list[Backend]]
"""Backends by the name of a node or a zone."""


class Endpoints:
    """The usable endpoints of one Service port, as backends: pairs of IP address and port.

    `local_nodes` always names the nodes that count as local to the client.

    Kubernetes: `CategorizeEndpoints`.
    """

    def __init__(self, port: ServicePort, slices: Iterable[EndpointSlice], nodes: Nodes) -> None:
        self.port = port
        self.slices = tuple(slices)
        self._all_nodes = nodes
        self._ready_by_node: _Index = {}
        self._terminating_by_node: _Index = {}
        self._hinted_for_node: _Index = {}
        self._hinted_for_zone: _Index = {}
        all_have_node_hints = True
        all_have_zone_hints = True
        for backend, endpoint in _backends(port, self.slices):
            conditions = endpoint.conditions
            hints = endpoint.hints
            node = endpoint.node_name or ""
            if is_ready(conditions):
                self._ready_by_node.setdefault(node, []).append(backend)
                node_hints = hints.for_nodes if hints else ()
                zone_hints = hints.for_zones if hints else ()
                if not node_hints:
                    all_have_node_hints = False
                if not zone_hints:
                    all_have_zone_hints = False
                for node_hint in node_hints:
                    self._hinted_for_node.setdefault(node_hint.name, []).append(backend)
                for zone_hint in zone_hints:
                    self._hinted_for_zone.setdefault(zone_hint.name, []).append(backend)
            elif conditions.terminating and conditions.serving is not False:
                self._terminating_by_node.setdefault(node, []).append(backend)
        # Hints count only if every ready endpoint has them.
        if not all_have_node_hints:
            self._hinted_for_node = {}
        if not all_have_zone_hints:
            self._hinted_for_zone = {}
        usable = self._ready_by_node or self._terminating_by_node
        self._all = _select(usable, usable.keys())

    @property
    def has_hints(self) -> bool:
        """Whether topology hints apply, so that `cluster()` depends on `local_nodes`."""
        return bool(self._hinted_for_node or self._hinted_for_zone)

    def cluster(self, local_nodes: Collection[str]) -> Backends:
        """Return the backends under the traffic policy Cluster."""
        if not self.has_hints:
            return self._all
        zones = {self._all_nodes.by_name[name].zone for name in local_nodes}
        return (
            _select(self._hinted_for_node, local_nodes)
            or _select(self._hinted_for_zone, zones)
            or self._all
        )

    def local(self, local_nodes: Collection[str]) -> Backends:
        """Return the backends under the traffic policy Local."""
        return self.ready_on(local_nodes) or _select(self._terminating_by_node, local_nodes)

    def terminating(self) -> Backends:
        """Return the terminating backends that still serve."""
        return _select(self._terminating_by_node, self._terminating_by_node.keys())

    def ready_on(self, local_nodes: Collection[str]) -> Backends:
        """Return the ready backends on some nodes."""
        return _select(self._ready_by_node, local_nodes)


def is_ready(conditions: EndpointConditions) -> bool:
    """Return whether an endpoint is ready; an unset condition counts as ready."""
    return conditions.ready is not False


def _select(index: _Index, keys: Iterable[str]) -> Backends:
    return tuple(sorted({backend for key in keys for backend in index.get(key, ())}))


def _backends(
    port: ServicePort, slices: Iterable[EndpointSlice]
) -> Iterator[tuple[Backend, Endpoint]]:
    for endpoint_slice in slices:
        is_proxied = (
            endpoint_slice.address_type == "IPv4"
            and well_known.HEADLESS not in endpoint_slice.metadata.labels
        )
        if is_proxied and (number := _target_port(endpoint_slice, port)) is not None:
            for endpoint in endpoint_slice.endpoints:
                if endpoint.addresses:
                    yield Backend(endpoint.addresses[0], number), endpoint


def _target_port(endpoint_slice: EndpointSlice, port: ServicePort) -> int | None:
    """Return the target port that an EndpointSlice lists for a Service port."""
    for candidate in endpoint_slice.ports:
        is_same_protocol = (candidate.protocol or TCP) == (port.protocol or TCP)
        if is_same_protocol and (candidate.name or "") == port.name:
            return candidate.port
    return None
