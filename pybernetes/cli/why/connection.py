"""`pybernetes why --to`: names the NetworkPolicies that allow or deny a connection.

It reads the API with the caller's RBAC permissions, and evaluates with the proxy's own core.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Namespace, Node, Pod, Service, ServicePort
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.api.networking_v1 import NetworkPolicy
from pybernetes.client.connect import connect
from pybernetes.client.kubeconfig import KubeconfigError
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import rootless
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts import policy_table
from pybernetes.diagnosis.core import dns
from pybernetes.diagnosis.core.inquiry import abbreviate
from pybernetes.machinery import well_known
from pybernetes.machinery.errors import ApiError, Forbidden, NotFound
from pybernetes.machinery.names import PORT_MAX
from pybernetes.services.proxy.core.endpoints import Endpoints
from pybernetes.services.proxy.core.nodes import Nodes
from pybernetes.services.proxy.core.policy import explanation, model, quota
from pybernetes.services.proxy.core.policy.explanation import End, Finding
from pybernetes.services.proxy.core.policy.model import Endpoint, Member, Policy
from pybernetes.services.proxy.core.table import TCP

from ..arguments import POD_KINDS

SERVICE_KINDS = ("svc", "service", "services")
ANY_NETWORK: Final = "0.0.0.0/0"


class Query(NamedTuple):
    """The arguments of the command."""

    namespace: str
    pod: str
    to: str
    to_namespace: str
    port: str


class _Port(NamedTuple):
    number: int = 0
    protocol: str = ""
    name: str = ""

    def selects(self, name: str, protocol: str, number: int) -> bool:
        return (
            self.number in (0, number)
            and self.protocol in ("", protocol)
            and self.name in ("", name)
        )


async def evaluate(client: ObjectsClient, spec: ClusterSpec | None, query: Query) -> str:
    """Return the verdict for each port and backend. Raises ApiError, ClusterError.

    The cluster's CIDRs come from `spec`, so without it the target cannot be an IP.
    """
    return "\n".join(await _Evaluator(client, spec).evaluate(query))


def explain(spec: ClusterSpec, kubeconfig: Path, query: Query) -> str:
    """Like `evaluate`, as the user of a kubeconfig. Raises ClusterError."""

    async def run() -> str:
        async with connect(kubeconfig) as client:
            return await evaluate(client, spec, query)

    try:
        return asyncio.run(run())
    except ApiError as error:
        raise ClusterError(error.message) from error
    except KubeconfigError as error:
        raise ClusterError(f"--kubeconfig: {error}") from error


def _parse_port(text: str) -> _Port:
    port, _, protocol = text.partition("/")
    if protocol.upper() not in ("", "TCP", "UDP", "SCTP"):
        raise ClusterError(f'--port: Unsupported protocol "{protocol}": use TCP, UDP or SCTP')
    if not port.isdecimal():
        return _Port(0, protocol.upper(), port)
    if len(port) > len(str(PORT_MAX)) or not 0 < int(port) <= PORT_MAX:
        raise ClusterError(f'--port: Invalid value: "{port}": must be between 1 and {PORT_MAX}')
    return _Port(int(port), protocol.upper() or TCP)


class _Evaluator:
    """Evaluates one query, reading each namespace once."""

    def __init__(self, client: ObjectsClient, spec: ClusterSpec | None) -> None:
        self._client = client
        self._spec = spec
        self._pod_cidr = IPv4Network(rootless.pod_cidr(spec) if spec else ANY_NETWORK)
        self._service_cidr = IPv4Network(spec.service_cidr if spec else ANY_NETWORK)
        self._policies: dict[str, Sequence[Policy] | None] = {}
        self._labels: dict[str, dict[str, str] | None] = {}
        self._pods: dict[str, Sequence[Pod]] = {}
        self._node_names: set[str] = set()

    async def evaluate(self, query: Query) -> list[str]:
        port = _parse_port(query.port)
        namespace = query.to_namespace or query.namespace
        client = await self._named_pod(query.namespace, query.pod)
        kind, slash, name = query.to.partition("/")
        if slash and name and kind in SERVICE_KINDS:
            result = await self._service(
                client, await self._client.get(Service, name, namespace), port
            )
        elif slash and name and kind in POD_KINDS:
            result = await self._direct(client, await self._named_pod(namespace, name), port)
        else:
            result = await self._address(client, query.to, port)
        if kind in SERVICE_KINDS:
            result += await self._blocked_dns(client, query)
        return [*result, *await self._unenforced()]

    async def _blocked_dns(self, client: End, query: Query) -> list[str]:
        """Return a warning if the client cannot resolve a Service's name."""
        if not any(model.EGRESS in each.rules for each in client.policies or ()):
            return []
        if not dns.uses_cluster_dns(await self._client.get(Pod, query.pod, query.namespace)):
            return []
        address = self._spec.dns_address if self._spec else ""
        await self._end("cluster DNS", model.cluster_dns(address))
        labels = self._labels[dns.NAMESPACE]
        policies = dns.blocking(client.policies or (), client.endpoint, address, labels)
        if not (names := abbreviate(each.name for each in policies)):
            return []
        problem = (
            f"{client.name} cannot resolve the Service's name: NetworkPolicy {names} blocks DNS"
        )
        return [f"Warning: {problem}", f"  {dns.ADVICE}."]

    async def _address(self, client: End, text: str, port: _Port) -> list[str]:
        try:
            address = str(IPv4Address(text))
        except ValueError:
            problem = "must be svc/NAME, pod/NAME or an IPv4 address"
            raise ClusterError(f'--to: Invalid value: "{text}": {problem}') from None
        if self._spec is None:
            raise ClusterError(
                "--to: an IP needs a control-plane machine; use svc/NAME or pod/NAME"
            )
        if address == self._spec.dns_address:
            return await self._direct(client, await self._end_at(address, client.namespace), port)
        try:
            services = (await self._client.list(Service)).items
        except Forbidden:
            services = (await self._client.list(Service, client.namespace)).items
            is_known = any(address in each.spec.cluster_ips for each in services)
            if not is_known and IPv4Address(address) in self._service_cidr:
                raise
        for service in services:
            balanced = (each.ip for each in service.status.load_balancer.ingress)
            if address in (*service.spec.cluster_ips, *service.spec.external_ips, *balanced):
                return await self._service(client, service, port)
            for each in service.spec.ports:
                is_same = port[:2] == (each.node_port, each.protocol or TCP)
                if is_same and address in await self._node_addresses():
                    return await self._service(client, service, _Port(each.port, port.protocol))
        return await self._direct(client, await self._end_at(address, client.namespace), port)

    async def _service(self, client: End, service: Service, port: _Port) -> list[str]:
        meta = service.metadata
        name = f"service {meta.namespace}/{meta.name}"
        ports = [
            port_spec
            for port_spec in service.spec.ports
            if port.selects(port_spec.name, port_spec.protocol or TCP, port_spec.port)
        ]
        if not ports:
            raise ClusterError(f"{name} has no such port")
        lines: list[str] = []
        for each in ports:
            findings = await self._backends(client, service, each)
            lines += explanation.format_service(
                client, name, each.protocol or TCP, each.port, findings
            )
        return lines

    async def _backends(self, client: End, service: Service, port: ServicePort) -> list[Finding]:
        meta = service.metadata
        protocol = port.protocol or TCP
        if model.gateway_fronts(service):
            ends = [await self._end("the gateway", model.GATEWAY)]
            ends.append(End(service.spec.cluster_ip, "", Endpoint(service.spec.cluster_ip)))
            return [explanation.examine(client, each, protocol, port.port) for each in ends]
        selector = f"{well_known.SERVICE_NAME}={meta.name}"
        slices = await self._client.list(EndpointSlice, meta.namespace, label_selector=selector)
        no_nodes = Nodes({}, (), self._service_cidr)
        return [
            explanation.examine(
                client, await self._end_at(address, meta.namespace), protocol, number
            )
            for address, number in Endpoints(port, slices.items, no_nodes).cluster(())
        ]

    async def _direct(self, client: End, server: End, port: _Port) -> list[str]:
        declared = [
            port_spec[1:]
            for port_spec in (*server.endpoint.ports, *server.ports)
            if port.selects(*port_spec)
        ]
        if not (ports := [(port.protocol, port.number)] if port.number else declared):
            raise ClusterError(f"{server.name} declares no such port; give a number with --port")
        findings = (explanation.examine(client, server, *each) for each in dict.fromkeys(ports))
        return [line for each in findings for line in explanation.format_direct(client, each)]

    async def _named_pod(self, namespace: str, name: str) -> End:
        pod = await self._client.get(Pod, name, namespace)
        if pod.spec.host_network and pod.status.pod_ip:
            name = f"pod {namespace}/{name} (hostNetwork)"
            return End(name, namespace, Endpoint(pod.status.pod_ip), is_node=True)
        if (end := await self._end_of_pod(pod)) is None:
            raise ClusterError(f"pod {namespace}/{name} has no IP: it is {pod.status.phase}")
        return end

    async def _end_at(self, address: str, namespace: str) -> End:
        """Return the pod or host with this address. `namespace` is searched first."""
        if self._spec is not None and address == self._spec.dns_address:
            return await self._end("cluster DNS", model.cluster_dns(address))
        if namespace not in self._pods:
            self._pods[namespace] = (await self._client.list(Pod, namespace)).items
        pods = [each for each in self._pods[namespace] if each.status.pod_ip == address]
        if not pods and IPv4Address(address) in self._pod_cidr:
            pods += (await self._client.list(Pod, field_selector=f"status.podIP={address}")).items
        for pod in pods:
            if (end := await self._end_of_pod(pod)) is not None:
                return end
        return End(address, "", Endpoint(address))

    async def _end_of_pod(self, pod: Pod) -> End | None:
        if (member := model.member(pod)) is None:
            return None
        self._node_names.add(pod.spec.node_name)
        end = await self._end(f"pod {member.namespace}/{pod.metadata.name}", member)
        declared = (port for each in pod.spec.containers for port in each.ports)
        ports = [
            model.NamedPort(port_spec.name, port_spec.protocol or TCP, port_spec.container_port)
            for port_spec in declared
        ]
        return end._replace(ports=ports)

    async def _end(self, name: str, member: Member) -> End:
        namespace = member.namespace
        if namespace not in self._labels:
            self._labels[namespace] = self._policies[namespace] = None
            with suppress(Forbidden):
                namespace_object = await self._client.get(Namespace, namespace)
                self._labels[namespace] = namespace_object.metadata.labels
            with suppress(Forbidden):
                policy_items = (await self._client.list(NetworkPolicy, namespace)).items
                specs = {(namespace, each.metadata.name): each.spec for each in policy_items}
                self._policies[namespace] = [*quota.parse_namespace(specs)]
        labels = self._labels[namespace]
        endpoint = member.endpoint(labels or {well_known.NAMESPACE_NAME: namespace})
        policies = self._policies[namespace] if member.uid else ()
        return End(name, namespace, endpoint, policies, has_namespace_labels=labels is not None)

    async def _node_addresses(self) -> set[str]:
        nodes = (await self._client.list(Node)).items
        return {address for node in nodes for address in model.node_addresses(node)}

    async def _unenforced(self) -> list[str]:
        causes = set()
        for name in self._node_names:
            with suppress(Forbidden, NotFound):
                annotations = (await self._client.get(Node, name)).metadata.annotations
                causes.add(
                    annotations.get(policy_table.ANNOTATION, "the node does not support them")
                )
        causes.discard(policy_table.ENFORCED)
        return [f"Warning: NetworkPolicies are not enforced: {each}" for each in sorted(causes)]
