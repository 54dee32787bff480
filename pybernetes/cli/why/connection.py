"""`pybernetes why POD --to TARGET`: names the NetworkPolicies that allow or deny a connection.

A connection has two parties: the source pod and a destination. This module reads both from the API,
with the user's RBAC permissions, along with the labels and the policies of their namespaces. A
Service is replaced by its backends, since policies apply to pods. The verdicts and their wording
come from `explanation`, which uses the same code that enforces policies in the proxy.
"""

from collections.abc import Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Namespace, Node, Pod, Service, ServicePort
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.api.networking_v1 import NetworkPolicy
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import rootless
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts import policy_table
from pybernetes.diagnosis.core import dns
from pybernetes.diagnosis.core.inquiry import abbreviate
from pybernetes.machinery import well_known
from pybernetes.machinery.errors import Forbidden, NotFound
from pybernetes.machinery.names import PORT_MAX
from pybernetes.services.proxy.core.endpoints import Endpoints
from pybernetes.services.proxy.core.nodes import Nodes
from pybernetes.services.proxy.core.policy import explanation, model, quota
from pybernetes.services.proxy.core.policy.explanation import Finding, Party
from pybernetes.services.proxy.core.policy.model import Policy
from pybernetes.services.proxy.core.table import TCP

from ..arguments import POD_KINDS

SERVICE_KINDS = ("svc", "service", "services")
UNKNOWN_CIDR: Final = "0.0.0.0/0"
"""Stands in for the pod and Service CIDRs of a remote cluster, which may contain any address."""


class Query(NamedTuple):
    """The arguments of the command."""

    namespace: str
    pod: str
    to: str
    """The target: `svc/NAME`, `pod/NAME` or an IPv4 address."""
    to_namespace: str
    """The target's namespace; empty for that of the pod."""
    port: str
    """A port such as `80`, `53/UDP` or `http`; empty for all declared ports."""


class _PortFilter(NamedTuple):
    """The parsed `--port`. A field that is zero or empty matches anything."""

    number: int = 0
    protocol: str = ""
    name: str = ""

    def selects(self, name: str, protocol: str, number: int) -> bool:
        return (
            self.number in (0, number)
            and self.protocol in ("", protocol)
            and self.name in ("", name)
        )


class _NamespaceFacts(NamedTuple):
    """The labels and NetworkPolicies of one namespace. A field is None if RBAC hides it."""

    labels: dict[str, str] | None
    policies: Sequence[Policy] | None


async def explain(client: ObjectsClient, spec: ClusterSpec | None, query: Query) -> str:
    """Return the verdict for each port and backend. Raises ApiError, ClusterError.

    `spec` describes the cluster if it runs on this machine. It has the cluster's CIDRs, so without
    it the target cannot be an IP.
    """
    return "\n".join(await _Explainer(client, spec).explain(query))


def _parse_address(text: str) -> str:
    try:
        return str(IPv4Address(text))
    except ValueError:
        problem = "must be svc/NAME, pod/NAME or an IPv4 address"
        raise ClusterError(f'--to: Invalid value: "{text}": {problem}') from None


def _parse_port(text: str) -> _PortFilter:
    port, _, protocol = text.partition("/")
    if protocol.upper() not in ("", "TCP", "UDP", "SCTP"):
        raise ClusterError(f'--port: Unsupported protocol "{protocol}": use TCP, UDP or SCTP')
    if not port.isdecimal():
        return _PortFilter(name=port, protocol=protocol.upper())
    if len(port) > len(str(PORT_MAX)) or not 0 < int(port) <= PORT_MAX:
        raise ClusterError(f'--port: Invalid value: "{port}": must be between 1 and {PORT_MAX}')
    return _PortFilter(number=int(port), protocol=protocol.upper() or TCP)


class _Explainer:
    """Explains one query, reading each namespace once. `_explain_*` return lines of output."""

    def __init__(self, client: ObjectsClient, spec: ClusterSpec | None) -> None:
        self._client = client
        self._spec = spec
        self._pod_cidr = IPv4Network(rootless.pod_cidr(spec) if spec else UNKNOWN_CIDR)
        self._service_cidr = IPv4Network(spec.service_cidr if spec else UNKNOWN_CIDR)
        self._facts_by_namespace: dict[str, _NamespaceFacts] = {}
        self._pods_by_namespace: dict[str, Sequence[Pod]] = {}
        self._node_names: set[str] = set()
        """The nodes of all pods that are a party to a connection."""

    async def explain(self, query: Query) -> list[str]:
        """Return the verdicts, followed by any warnings."""
        port_filter = _parse_port(query.port)
        namespace = query.to_namespace or query.namespace
        source = await self._party_by_pod_name(query.namespace, query.pod)
        kind, _, name = query.to.partition("/")
        if name and kind in SERVICE_KINDS:
            service = await self._client.get(Service, name, namespace)
            lines = await self._explain_service(source, service, port_filter)
            lines += await self._dns_warnings(source, query)
        elif name and kind in POD_KINDS:
            destination = await self._party_by_pod_name(namespace, name)
            lines = _explain_direct(source, destination, port_filter)
        else:
            lines = await self._explain_address(source, _parse_address(query.to), port_filter)
        return lines + await self._enforcement_warnings()

    async def _explain_address(
        self, source: Party, address: str, port_filter: _PortFilter
    ) -> list[str]:
        """Explain connections to an IP: that of cluster DNS, a Service, a node, a pod or a host."""
        if self._spec is None:
            raise ClusterError(
                "--to: an IP needs a control-plane machine; use svc/NAME or pod/NAME"
            )
        # Cluster DNS is built into the proxy, so no Service's backends lead to it.
        is_cluster_dns = address == self._spec.dns_address
        services = () if is_cluster_dns else await self._list_services(address, source.namespace)
        for service in services:
            if address in _addresses_of(service):
                return await self._explain_service(source, service, port_filter)
            # On a node's IP, `--port` may be the nodePort of one of the Service's ports.
            service_port = _port_with_node_port(service, port_filter)
            if service_port is not None and address in await self._node_addresses():
                only_that_port = _PortFilter(service_port.port, protocol=port_filter.protocol)
                return await self._explain_service(source, service, only_that_port)
        destination = await self._party_at(address, source.namespace)
        return _explain_direct(source, destination, port_filter)

    async def _list_services(self, address: str, own_namespace: str) -> Sequence[Service]:
        """Return all Services or, if that is forbidden, those of `own_namespace`.

        Raises Forbidden if `address` may be the cluster IP of a Service that remains hidden.
        """
        try:
            return (await self._client.list(Service)).items
        except Forbidden:
            services = (await self._client.list(Service, own_namespace)).items
            is_visible = any(address in service.spec.cluster_ips for service in services)
            if not is_visible and IPv4Address(address) in self._service_cidr:
                raise
            return services

    async def _explain_service(
        self, source: Party, service: Service, port_filter: _PortFilter
    ) -> list[str]:
        """Explain connections to the backends of each wanted port of a Service."""
        title = f"service {service.metadata.namespace}/{service.metadata.name}"
        ports = [
            port
            for port in service.spec.ports
            if port_filter.selects(port.name, port.protocol or TCP, port.port)
        ]
        if not ports:
            raise ClusterError(f"{title} has no such port")
        lines: list[str] = []
        for port in ports:
            findings = await self._examine_backends(source, service, port)
            protocol = port.protocol or TCP
            lines += explanation.format_service(source, title, protocol, port.port, findings)
        return lines

    async def _examine_backends(
        self, source: Party, service: Service, port: ServicePort
    ) -> list[Finding]:
        """Return the finding for each backend of a Service's port."""
        meta = service.metadata
        protocol = port.protocol or TCP
        if model.gateway_fronts(service):
            # The proxy's built-in HTTP gateway serves this Service, so it has no pods. A policy may
            # allow the gateway by its labels or by the Service's IP, so the proxy tries both.
            by_labels = await self._built_in_server("the gateway", model.GATEWAY)
            by_ip = _bare_address(service.spec.cluster_ip)
            return [
                explanation.examine(source, gateway, protocol, port.port)
                for gateway in (by_labels, by_ip)
            ]
        selector = f"{well_known.SERVICE_NAME}={meta.name}"
        slices = await self._client.list(EndpointSlice, meta.namespace, label_selector=selector)
        # `Endpoints` picks the Service's backends as the proxy does, here for the traffic policy
        # Cluster. Without nodes there is no topology to prefer, so the backends of all zones count.
        no_nodes = Nodes(by_name={}, machine_ips=(), services=self._service_cidr)
        backends = Endpoints(port, slices.items, no_nodes).cluster(local_nodes=())
        findings = []
        for address, target_port in backends:
            backend = await self._party_at(address, meta.namespace)
            findings.append(explanation.examine(source, backend, protocol, target_port))
        return findings

    async def _party_by_pod_name(self, namespace: str, name: str) -> Party:
        """Return a pod that the user has named. A hostNetwork pod counts as its node."""
        pod = await self._client.get(Pod, name, namespace)
        if pod.spec.host_network and pod.status.pod_ip:
            return Party(
                name=f"pod {namespace}/{name} (hostNetwork)",
                namespace=namespace,
                endpoint=model.Endpoint(pod.status.pod_ip),
                is_node=True,
            )
        if (party := await self._party_of_pod(pod)) is None:
            raise ClusterError(f"pod {namespace}/{name} has no IP: it is {pod.status.phase}")
        return party

    async def _party_at(self, address: str, namespace: str) -> Party:
        """Return the pod or host with this address. `namespace` is searched first."""
        if self._spec is not None and address == self._spec.dns_address:
            return await self._built_in_server("cluster DNS", model.cluster_dns(address))
        if namespace not in self._pods_by_namespace:
            self._pods_by_namespace[namespace] = (await self._client.list(Pod, namespace)).items
        pods = [pod for pod in self._pods_by_namespace[namespace] if pod.status.pod_ip == address]
        if not pods and IPv4Address(address) in self._pod_cidr:
            pods += (await self._client.list(Pod, field_selector=f"status.podIP={address}")).items
        for pod in pods:
            if (party := await self._party_of_pod(pod)) is not None:
                return party
        return _bare_address(address)

    async def _party_of_pod(self, pod: Pod) -> Party | None:
        """Return a pod as a party; None if it is not on the pod network."""
        if (identity := model.member(pod)) is None:
            return None
        self._node_names.add(pod.spec.node_name)
        title = f"pod {identity.namespace}/{pod.metadata.name}"
        party = await self._party_in_namespace(title, identity)
        container_ports = [
            model.NamedPort(port.name, port.protocol or TCP, port.container_port)
            for container in pod.spec.containers
            for port in container.ports
        ]
        return party._replace(container_ports=container_ports)

    async def _built_in_server(self, title: str, identity: model.Member) -> Party:
        """Return a part of the proxy. Rules can match it like a pod, but no policy isolates it."""
        party = await self._party_in_namespace(title, identity)
        return party._replace(policies=())

    async def _party_in_namespace(self, title: str, identity: model.Member) -> Party:
        """Combine a pod's own labels and address with the labels and policies of its namespace."""
        facts = await self._read_namespace(identity.namespace)
        # Even if RBAC hides the labels, one is known: every namespace is labelled with its name.
        namespace_labels = facts.labels or {well_known.NAMESPACE_NAME: identity.namespace}
        return Party(
            name=title,
            namespace=identity.namespace,
            endpoint=identity.endpoint(namespace_labels),
            policies=facts.policies,
            has_namespace_labels=facts.labels is not None,
        )

    async def _read_namespace(self, namespace: str) -> _NamespaceFacts:
        if namespace not in self._facts_by_namespace:
            labels = None
            policies = None
            with suppress(Forbidden):
                labels = (await self._client.get(Namespace, namespace)).metadata.labels
            with suppress(Forbidden):
                objects = (await self._client.list(NetworkPolicy, namespace)).items
                specs = {(namespace, policy.metadata.name): policy.spec for policy in objects}
                # As in the proxy, a policy that exceeds the size quota loses its rules.
                policies = list(quota.parse_namespace(specs))
            self._facts_by_namespace[namespace] = _NamespaceFacts(labels, policies)
        return self._facts_by_namespace[namespace]

    async def _node_addresses(self) -> set[str]:
        nodes = (await self._client.list(Node)).items
        return {address for node in nodes for address in model.node_addresses(node)}

    async def _dns_warnings(self, source: Party, query: Query) -> list[str]:
        """Return a warning if policies keep the source pod from resolving a Service's name."""
        policies = source.policies or ()
        if not any(model.EGRESS in policy.rules for policy in policies):
            return []
        if not dns.uses_cluster_dns(await self._client.get(Pod, query.pod, query.namespace)):
            return []
        dns_address = self._spec.dns_address if self._spec else ""
        dns_namespace = await self._read_namespace(dns.NAMESPACE)
        blockers = dns.blocking_policies(
            policies, source.endpoint, dns_address, dns_namespace.labels
        )
        if not blockers:
            return []
        names = abbreviate(policy.name for policy in blockers)
        problem = (
            f"{source.name} cannot resolve the Service's name: NetworkPolicy {names} blocks DNS"
        )
        return [f"Warning: {problem}", f"  {dns.ADVICE}."]

    async def _enforcement_warnings(self) -> list[str]:
        """Return a warning for each reason why one of the pods' nodes does not enforce policies."""
        enforcement_states = set()
        for name in self._node_names:
            with suppress(Forbidden, NotFound):
                annotations = (await self._client.get(Node, name)).metadata.annotations
                # The annotation's value is either ENFORCED or the reason why policies are not.
                state = annotations.get(policy_table.ANNOTATION, "the node does not support them")
                enforcement_states.add(state)
        reasons = sorted(enforcement_states - {policy_table.ENFORCED})
        return [f"Warning: NetworkPolicies are not enforced: {reason}" for reason in reasons]


def _explain_direct(source: Party, destination: Party, port_filter: _PortFilter) -> list[str]:
    """Explain connections that go straight to a pod or host, and not through a Service.

    If `--port` gives no number, the destination's declared ports are tried.
    """
    if port_filter.number:
        ports = [(port_filter.protocol, port_filter.number)]
    else:
        ports = [
            (port.protocol, port.number)
            for port in _declared_ports(destination)
            if port_filter.selects(port.name, port.protocol, port.number)
        ]
    if not ports:
        raise ClusterError(f"{destination.name} declares no such port; give a number with --port")
    lines: list[str] = []
    for protocol, number in dict.fromkeys(ports):
        finding = explanation.examine(source, destination, protocol, number)
        lines += explanation.format_direct(source, finding)
    return lines


def _declared_ports(party: Party) -> list[model.NamedPort]:
    """Return a party's ports. A regular container's named port is listed twice."""
    named_ports = party.endpoint.ports  # these include the ports of sidecars and of cluster DNS
    return [*named_ports, *party.container_ports]


def _bare_address(address: str) -> Party:
    """Return a party that policies can match only by its IP."""
    return Party(name=address, namespace="", endpoint=model.Endpoint(address))


def _addresses_of(service: Service) -> list[str]:
    load_balancer_ips = (ingress.ip for ingress in service.status.load_balancer.ingress)
    return [*service.spec.cluster_ips, *service.spec.external_ips, *load_balancer_ips]


def _port_with_node_port(service: Service, port_filter: _PortFilter) -> ServicePort | None:
    """Return the port of a Service whose nodePort is the wanted one, or None."""
    for port in service.spec.ports:
        if port.node_port == port_filter.number and (port.protocol or TCP) == port_filter.protocol:
            return port
    return None
