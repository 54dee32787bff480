"""Services and their endpoint slices → the routing table.

Source: kube-proxy, pkg/proxy/topology.go (which endpoints count), pkg/proxy/serviceport.go.
Differs: IPv4 only; `internalTrafficPolicy: Local` is treated as Cluster, because one proxy serves
all nodes of a host and cannot tell on which of them a client runs.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from pybernetes.api.core_v1 import Service, ServicePort
from pybernetes.api.discovery_v1 import EndpointConditions, EndpointSlice

from . import host_ports
from .host_ports import NodeClaims
from .table import (
    LOOPBACK,
    PROTOCOLS,
    TCP,
    Backend,
    Front,
    Inconsistent,
    Refusal,
    Request,
    Route,
    Table,
)

SERVICE_NAME_LABEL = "kubernetes.io/service-name"
AFFINITY_DEFAULT_S = 10_800
"""Kubernetes' default of sessionAffinityConfig.clientIP.timeoutSeconds."""


SERVICE, HOST_PORT = range(2)
"""Ranks. Between two Services, the older one wins."""

Key = tuple[str, str]
"""Namespace and name of a Service."""


class Compiler:
    """Keeps a table up to date, one Service at a time."""

    def __init__(self, reserved: Iterable[Front] = ()) -> None:
        """No Service gets a `reserved` front, such as that of cluster DNS."""
        self.table = Table(reserved)
        self._nodes: Mapping[str, str] = {}
        self._machine: Collection[str] = (LOOPBACK,)
        self._with_node_ports: dict[Key, tuple[Service, tuple[EndpointSlice, ...]]] = {}

    def update(self, key: Key, service: Service | None, slices: tuple[EndpointSlice, ...]) -> None:
        """Replace the routes of one Service; None: it was deleted."""
        self._with_node_ports.pop(key, None)
        if service is None:
            self.table.put(key, ())
            return
        if service.spec.type in ("NodePort", "LoadBalancer"):
            self._with_node_ports[key] = service, slices
        routes = _routes(service, slices, self._nodes, self._machine)
        self.table.put(key, _ranked(routes, (SERVICE, _seniority(service))))

    def update_nodes(
        self,
        nodes: Mapping[str, str],
        claims: Iterable[NodeClaims] = (),
        machine: Collection[str] = (LOOPBACK,),
    ) -> None:
        """Replace the nodes: name → IPv4 address on which node ports listen.

        `claims` are the host ports of pods on this machine, and `machine` its own addresses, on
        which all these ports listen too.
        """
        if nodes != self._nodes or machine != self._machine:
            self._nodes, self._machine = nodes, machine
            for key, (service, slices) in list(self._with_node_ports.items()):
                self.update(key, service, slices)
        self.table.put(HOST_PORT, _ranked(host_ports.routes(claims, machine), (HOST_PORT, "")))


def _ranked(
    routes: Iterable[Route | Refusal], rank: tuple[int, str]
) -> Iterator[Request | Refusal]:
    return (each if isinstance(each, Refusal) else Request(rank, each) for each in routes)


def by_service(
    slices: Iterable[EndpointSlice],
) -> dict[tuple[str, str], tuple[EndpointSlice, ...]]:
    """Group slices by (namespace, name) of the service they belong to."""
    groups: dict[tuple[str, str], list[EndpointSlice]] = {}
    for part in slices:
        name = part.metadata.labels.get(SERVICE_NAME_LABEL)
        if name:
            groups.setdefault((part.metadata.namespace, name), []).append(part)
    return {
        key: tuple(sorted(parts, key=lambda part: part.metadata.name))
        for key, parts in groups.items()
    }


def is_ready(conditions: EndpointConditions) -> bool:
    """Tell whether an endpoint takes new connections; unknown means yes."""
    return conditions.ready is not False


def _seniority(service: Service) -> str:
    meta = service.metadata
    created = meta.creation_timestamp.isoformat() if meta.creation_timestamp is not None else ""
    return f"{created} {meta.namespace} {meta.name}"


def _routes(
    service: Service,
    slices: tuple[EndpointSlice, ...],
    nodes: Mapping[str, str],
    machine: Collection[str],
) -> Iterator[Route | Refusal]:
    """Yield one service's routes. Headless and ExternalName services have none."""
    spec = service.spec
    if spec.type == "ExternalName" or spec.cluster_ip in ("", "None") or ":" in spec.cluster_ip:
        return
    name = f"{service.metadata.namespace}/{service.metadata.name}"
    affinity_s = _affinity_s(service)
    for port in spec.ports:
        protocol = port.protocol or TCP
        if protocol not in PROTOCOLS:
            continue
        everywhere = _backends(port, slices, None)
        fronts = [(Front(spec.cluster_ip, port.port, protocol), everywhere)]
        if port.node_port and spec.type in ("NodePort", "LoadBalancer"):
            fronts += [(Front(each, port.node_port, protocol), everywhere) for each in machine]
            is_local = spec.external_traffic_policy == "Local"
            for node, address in nodes.items():
                backends = _backends(port, slices, node) if is_local else everywhere
                fronts.append((Front(address, port.node_port, protocol), backends))
        for front, backends in dict(fronts).items():
            try:
                yield Route(name, port.name, front, backends, affinity_s)
            except Inconsistent as error:
                yield Refusal(name, str(error))


def _affinity_s(service: Service) -> int:
    if service.spec.session_affinity != "ClientIP":
        return 0
    config = service.spec.session_affinity_config
    client_ip = config.client_ip if config is not None else None
    given = client_ip.timeout_seconds if client_ip is not None else None
    return AFFINITY_DEFAULT_S if given is None else given


def _backends(
    port: ServicePort, slices: tuple[EndpointSlice, ...], node: str | None
) -> tuple[Backend, ...]:
    """Return the ready endpoints of a port; if there is none, those that serve while they end.

    `node`: only endpoints on it.
    """
    ready: set[Backend] = set()
    ending: set[Backend] = set()
    for part in slices:
        if part.address_type != "IPv4":
            continue
        number = _target(part, port)
        if number is None:
            continue
        for endpoint in part.endpoints:
            if not endpoint.addresses or (node is not None and endpoint.node_name != node):
                continue
            conditions = endpoint.conditions
            backend = Backend(endpoint.addresses[0], number)
            if is_ready(conditions):
                ready.add(backend)
            elif conditions.serving and conditions.terminating:
                ending.add(backend)
    return tuple(sorted(ready or ending))


def _target(part: EndpointSlice, port: ServicePort) -> int | None:
    """Return the number under which a slice's endpoints offer a service's port."""
    for candidate in part.ports:
        same = (candidate.protocol or TCP) == (port.protocol or TCP)
        if same and (candidate.name or "") == port.name:
            return candidate.port
    return None
