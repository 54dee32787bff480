"""Services and their endpoint slices → the next routing table.

Source: kube-proxy, pkg/proxy/topology.go (which endpoints count), pkg/proxy/serviceport.go.
Differs: IPv4 only; `internalTrafficPolicy: Local` is treated as Cluster, because one proxy serves
all nodes of a host and cannot tell on which of them a client runs.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from pybernetes.api.core_v1 import Service, ServicePort
from pybernetes.api.discovery_v1 import EndpointConditions, EndpointSlice

from . import host_ports
from .host_ports import NodeClaims
from .table import LOOPBACK, PROTOCOLS, TCP, Backend, Front, Inconsistent, Refusal, Route, Table

SERVICE_NAME_LABEL = "kubernetes.io/service-name"
AFFINITY_DEFAULT_S = 10_800
"""Kubernetes' default of sessionAffinityConfig.clientIP.timeoutSeconds."""


class Compiler:
    """Makes tables. Remembers what it made of each service, so that a change costs one service."""

    def __init__(self, reserved: Iterable[Front] = ()) -> None:
        """Start at version 0; `reserved` fronts are somebody else's (cluster DNS)."""
        self._reserved = frozenset(reserved)
        self._version = 0
        self._nodes: dict[str, str] = {}
        self._machine: Collection[str] = ()
        self._known: dict[
            tuple[str, str], tuple[Service, tuple[EndpointSlice, ...], list[Route | Refusal]]
        ] = {}

    def compile(
        self,
        services: Iterable[Service],
        slices: Mapping[tuple[str, str], tuple[EndpointSlice, ...]],
        nodes: Mapping[str, str],
        claims: Iterable[NodeClaims] = (),
        machine: Collection[str] = (LOOPBACK,),
    ) -> Table:
        """Return the next table. `nodes`: name → IPv4 address on which node ports answer.

        `claims` are the host ports of pods on this machine, and `machine` its own addresses, at
        which all these ports answer, too. A front claimed twice belongs to the
        older service, or to a service rather than a pod; the other one is refused, and nobody can
        keep the rest from being served.
        """
        if nodes != self._nodes or machine != self._machine:
            self._nodes, self._machine, self._known = dict(nodes), machine, {}
        known, routes, refusals = {}, dict[Front, Route](), list[Refusal]()
        owners: dict[Front, Service] = {}
        for service in services:
            key = (service.metadata.namespace, service.metadata.name)
            own = slices.get(key, ())
            made = self._known.get(key)
            if made is None or made[0] is not service or not _same(made[1], own):
                made = (service, own, list(_routes(service, own, self._nodes, machine)))
            known[key] = made
            for route in made[2]:
                if isinstance(route, Refusal):
                    refusals.append(route)
                    continue
                loser = _loser(route, service, owners.get(route.front), self._reserved)
                if loser is not None:
                    refusals.append(Refusal(loser, f"{route.front} is already in use"))
                if loser != route.service:
                    routes[route.front], owners[route.front] = route, service
        self._known = known
        for claimed in host_ports.routes(claims, {*self._reserved, *routes}, machine):
            if isinstance(claimed, Refusal):
                refusals.append(claimed)
            else:
                routes[claimed.front] = claimed
        self._version += 1
        return Table(self._version, routes, tuple(sorted(refusals, key=str)))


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


def _same(some: tuple[object, ...], others: tuple[object, ...]) -> bool:
    return len(some) == len(others) and all(
        one is other for one, other in zip(some, others, strict=True)
    )


def _loser(
    route: Route, service: Service, owner: Service | None, reserved: frozenset[Front]
) -> str | None:
    """Return which service may not have the front; None: nobody else wants it."""
    if route.front in reserved:
        return route.service
    if owner is None:
        return None
    younger = max(service, owner, key=_seniority)
    return f"{younger.metadata.namespace}/{younger.metadata.name}"


def _seniority(service: Service) -> tuple[str, str, str]:
    created = service.metadata.creation_timestamp
    return (
        created.isoformat() if created is not None else "",
        service.metadata.namespace,
        service.metadata.name,
    )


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
