"""Compiles one Service into routes: one for each address and port at which it is served.

A route is only requested here: `table` decides between two that want the same frontend. The user
sees each `Refusal` as an Event.

Source: kube-proxy, pkg/proxy/serviceport.go and nftables/proxier.go.

Differs: one proxy serves all nodes of a machine. It knows a pod's node by the pod's IP; for any
other client, all these nodes count as local. Addresses that the cluster needs are refused.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from enum import IntEnum
from ipaddress import IPv4Address, IPv4Network, ip_network
from typing import Any, NamedTuple

from pybernetes.api.core_v1 import Service, ServicePort
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.contracts import published_ports
from pybernetes.machinery import well_known
from pybernetes.rules import cluster_ips

from .endpoints import Endpoints
from .nodes import HOST, Nodes
from .table import (
    PROTOCOLS,
    TCP,
    Backends,
    Clients,
    Front,
    Inconsistent,
    Origin,
    Refusal,
    Request,
    Route,
)

AFFINITY_DEFAULT_S = 10_800
"""Kubernetes' default of sessionAffinityConfig.clientIP.timeoutSeconds."""
SPECIAL = tuple(map(IPv4Network, ("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3")))
"""The unspecified, loopback, link-local, multicast and reserved ranges."""


class Rank(IntEnum):
    """Priority in a frontend conflict: the lowest rank wins, then the older Service."""

    ALLOCATED = 0  # a cluster IP or a node port
    LOAD_BALANCER = 1
    HOST_PORT = 2
    PUBLISHED = 3  # by the annotation pybernetes.io/publish
    EXTERNAL_IP = 4


class Networks(NamedTuple):
    """The cluster's own address ranges."""

    services: IPv4Network = IPv4Network("10.96.0.0/16")
    pods: IPv4Network = IPv4Network("10.244.0.0/16")
    load_balancers: IPv4Network | None = None
    """The load balancer IP range; set only if it is outside the Service CIDR."""
    is_rootless: bool = False
    gateway_ip: str = ""
    """The host's address on the pod bridge, if the nodes have their own networks."""


class ServiceRoutes:
    """Compiles one Service."""

    def __init__(self, service: Service, nodes: Nodes, networks: Networks) -> None:
        self.uses_nodes = False
        """Set by `compile`: whether the result depends on the nodes."""
        self._service = service
        self._nodes = nodes
        self._networks = networks
        self._is_external_policy_local = service.spec.external_traffic_policy == "Local"
        meta = service.metadata
        created = meta.creation_timestamp.isoformat() if meta.creation_timestamp else ""
        self._service_name = f"{meta.namespace}/{meta.name}"
        self._age_key = f"{created} {self._service_name}"
        """Sorts older Services first; it breaks ties between requests of the same rank."""
        self._results: list[Request | Refusal] = []

    def compile(self, slices: tuple[EndpointSlice, ...]) -> list[Request | Refusal]:
        """Return the route requests, and a refusal for each route that cannot be served."""
        spec = self._service.spec
        if not _is_proxied(self._service):
            return []
        published = self._parse_published_ports()
        self.uses_nodes = bool(published or spec.external_ips) or spec.type != "ClusterIP"
        ready_ips_by_node: dict[str, set[str]] = {}
        for port in spec.ports:
            if (port.protocol or TCP) not in PROTOCOLS:
                continue
            endpoints = Endpoints(port, slices, self._nodes)
            self._add_cluster_ip(port, endpoints)
            if port.node_port and spec.type in ("NodePort", "LoadBalancer"):
                self._add_node_port(port, endpoints)
            if self.uses_nodes:  # true for every Service with external or load balancer IPs
                self._add_external_addresses(port, endpoints)
            for address, host_port, service_port_number in published:
                if (
                    service_port_number == port.port
                    and address not in self._nodes.other_machine_ips
                ):
                    clients = self._clients_by_node(endpoints.cluster)
                    self._request_port(
                        Rank.PUBLISHED, endpoints, address, host_port, clients, Origin.HOST
                    )
            if spec.health_check_node_port:
                for name in self._nodes.local_names:
                    ready_ips = ready_ips_by_node.setdefault(name, set())
                    ready_ips.update(backend.address for backend in endpoints.ready_on([name]))
        if spec.health_check_node_port:
            self._add_health_checks(ready_ips_by_node)
        return self._results

    def _add_cluster_ip(self, port: ServicePort, endpoints: Endpoints) -> None:
        spec = self._service.spec
        backends = endpoints.cluster(self._nodes.local_names)
        is_internal_policy_local = spec.internal_traffic_policy == "Local"
        address = cluster_ips.preferred(spec.cluster_ip, spec.cluster_ips)
        is_outside_service_cidr = _parse_ipv4(address) not in self._networks.services
        origin = Origin.EXTERNAL if is_outside_service_cidr else Origin.CLUSTER
        if is_internal_policy_local or endpoints.has_hints:
            self.uses_nodes = True
            by_client = self._clients_by_node(
                endpoints.local if is_internal_policy_local else endpoints.cluster
            )
            self._request_port(Rank.ALLOCATED, endpoints, address, port.port, by_client, origin)
        else:
            self._request_port(Rank.ALLOCATED, endpoints, address, port.port, backends, origin)

    def _add_node_port(self, port: ServicePort, endpoints: Endpoints) -> None:
        for name, node in self._nodes.by_name.items():
            clients: Clients | Backends = endpoints.cluster([name])
            # The traffic policy never blocks the node's own pods or its host.
            if self._is_external_policy_local:
                local = endpoints.local([name])
                cluster = endpoints.cluster([name])
                clients = Clients(
                    self._nodes, by_node={name: cluster, HOST: local or cluster}, others=local
                )
            self._request_port(
                Rank.ALLOCATED,
                endpoints,
                node.address,
                port.node_port,
                clients,
                is_external=True,
                node_ip=node.address,
            )
        external = self._external_clients(endpoints)
        for address in self._nodes.machine_ips:
            self._request_port(
                Rank.ALLOCATED, endpoints, address, port.node_port, external, is_external=True
            )

    def _add_external_addresses(self, port: ServicePort, endpoints: Endpoints) -> None:
        ingress = self._service.status.load_balancer.ingress
        load_balancer_ips = [entry.ip for entry in ingress if entry.ip and entry.ip_mode != "Proxy"]
        clients = self._external_clients(endpoints)
        restricted = replace(clients, source_ranges=_source_ranges(self._service))
        for address in dict.fromkeys((*load_balancer_ips, *self._service.spec.external_ips)):
            rank = Rank.LOAD_BALANCER if address in load_balancer_ips else Rank.EXTERNAL_IP
            if problem := self._address_problem(address, rank):
                self._results.append(
                    Refusal(self._service_name, f"cannot serve {address}: {problem}")
                )
            else:
                allowed = restricted if address in load_balancer_ips else clients
                self._request_port(
                    rank, endpoints, address, port.port, allowed, Origin.EXTERNAL, is_external=True
                )

    def _address_problem(self, text: str, rank: Rank) -> str:
        """Return why an external or load balancer IP must not be served, or "" if it may be."""
        address = _parse_ipv4(text)
        networks = self._networks
        if text in self._nodes.addresses:
            return ""
        if address.is_unspecified:
            return "it is not a specific IPv4 address"
        if address in networks.services or address in (networks.load_balancers or ()):
            return "" if rank is Rank.LOAD_BALANCER else "the cluster allocates this range"
        if address in networks.pods:
            return "it is in the pod network"
        if any(address in network for network in SPECIAL):
            return "it is a loopback, link-local, multicast or reserved address"
        return ""

    def _add_health_checks(self, ready_ips_by_node: Mapping[str, Collection[str]]) -> None:
        """Request the healthCheckNodePort of this machine and of each of its nodes.

        A node's port reports its number of ready endpoints, and the machine's port the total.
        """
        counts = dict.fromkeys(self._nodes.machine_ips, sum(map(len, ready_ips_by_node.values())))
        for name in self._nodes.local_names:
            counts[self._nodes.by_name[name].address] = len(ready_ips_by_node.get(name, ()))
        for address, count in counts.items():
            front = Front(address, self._service.spec.health_check_node_port)
            self._request_route(
                Rank.ALLOCATED, "healthCheckNodePort", front, (), local_endpoints=count
            )

    def _parse_published_ports(self) -> list[published_ports.PublishedPort]:
        """Return the host ports that the Service's publish annotation asks for.

        Each mistake in the annotation is recorded as a refusal.
        """
        text = self._service.metadata.annotations.get(published_ports.ANNOTATION)
        try:
            ports = [] if text is None else published_ports.parse(text)
        except ValueError as error:
            self._results.append(
                Refusal(self._service_name, f"{published_ports.ANNOTATION}: {error}")
            )
            return []
        service_ports = {port.port for port in self._service.spec.ports}
        for missing in {port.port for port in ports} - service_ports:
            reason = f"{published_ports.ANNOTATION}: the Service has no port {missing}"
            self._results.append(Refusal(self._service_name, reason))
        return ports

    def _clients_by_node(self, select: Callable[[Collection[str]], Backends]) -> Clients:
        """Give the pods of each local node the backends that `select` picks for that node."""
        local_nodes = self._nodes.local_names
        return Clients(
            self._nodes, {name: select([name]) for name in local_nodes}, select(local_nodes)
        )

    def _external_clients(self, endpoints: Endpoints) -> Clients:
        """Return the backends at an external address.

        `externalTrafficPolicy: Local` restricts only clients from outside, not pods or the host.
        """
        clients = self._clients_by_node(endpoints.cluster)
        if not self._is_external_policy_local:
            return clients
        by_node = {**clients.by_node, HOST: clients.others}
        return Clients(self._nodes, by_node, endpoints.local(self._nodes.local_names))

    def _request_port(
        self,
        rank: Rank,
        endpoints: Endpoints,
        address: str,
        front_port: int,
        clients: Clients | Backends,
        origin: Origin = Origin.CLUSTER,
        *,
        is_external: bool = False,
        node_ip: str = "",
    ) -> None:
        """Request a route that serves a port of the Service at `address` and `front_port`."""
        front = Front(address, front_port, endpoints.port.protocol or TCP)
        if rank is not Rank.ALLOCATED and (address, front_port) in self._nodes.agents:
            self._results.append(
                Refusal(self._service_name, f"{front} is the port of a node agent")
            )
            return
        client_rules = None
        if isinstance(clients, Clients):
            backends, client_rules = clients.split()
        else:
            backends = clients
        self._request_route(
            rank,
            endpoints.port.name,
            front,
            backends,
            affinity_s=_affinity_s(self._service),
            clients=client_rules,
            origin=origin,
            terminating=() if front.protocol == TCP else endpoints.terminating(),
            is_masqueraded=is_external and not self._is_external_policy_local,
            has_only_remote_endpoints=not backends and bool(endpoints.cluster(())),
            node_ip=node_ip,
            slices=endpoints.slices,
        )

    def _request_route(
        self, rank: Rank, port_name: str, front: Front, backends: Backends, **options: Any
    ) -> None:
        """Record the request for a route, or a refusal if the route is invalid."""
        try:
            route = Route(self._service_name, port_name, front, backends, **options)
        except Inconsistent as error:
            self._results.append(Refusal(self._service_name, str(error)))
        else:
            self._results.append(Request((rank, self._age_key), route))


def _is_proxied(service: Service) -> bool:
    spec = service.spec
    labels = service.metadata.labels
    address = cluster_ips.preferred(spec.cluster_ip, spec.cluster_ips)
    is_ipv6_only = ":" in address  # `preferred` picks the IPv4 address if there is one
    if spec.type == "ExternalName" or address in ("", "None") or is_ipv6_only:
        return False
    return well_known.PROXY_NAME not in labels and well_known.HEADLESS not in labels


def _parse_ipv4(text: str) -> IPv4Address:
    """Parse an IPv4 address; return 0.0.0.0 if it is invalid."""
    try:
        return IPv4Address(text)
    except ValueError:
        return IPv4Address(0)


def _source_ranges(service: Service) -> tuple[IPv4Network, ...] | None:
    """Return the Service's loadBalancerSourceRanges, or None if it is unrestricted."""
    annotation = service.metadata.annotations.get(well_known.SOURCE_RANGES, "").strip()
    texts = list(service.spec.load_balancer_source_ranges)
    if not texts and annotation:
        texts = annotation.split(",")
    if not texts:
        return None
    networks = []
    for text in texts:
        try:
            network = ip_network(text.strip(), strict=False)
        except ValueError:  # the API server rejects these; an invalid range matches no client
            continue
        if isinstance(network, IPv4Network):
            networks.append(network)
    return tuple(networks)


def _affinity_s(service: Service) -> int:
    if service.spec.session_affinity != "ClientIP":
        return 0
    config = service.spec.session_affinity_config
    client_ip = config.client_ip if config is not None else None
    timeout_s = client_ip.timeout_seconds if client_ip is not None else None
    return AFFINITY_DEFAULT_S if timeout_s is None else timeout_s
