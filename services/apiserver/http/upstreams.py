"""Resolves the backend of the proxy subresource of a pod, a Service or a node.

Source: Kubernetes pkg/registry/core/{pod,service,node}: ResourceLocation.
"""

import random
from contextlib import suppress
from dataclasses import replace

import orjson

from pybernetes.contracts import node_agents
from pybernetes.machinery.errors import NotFound, Unavailable
from pybernetes.machinery.resource import Json

from ..backends.resolving import Upstream, name_of_port, ready_endpoints
from ..core import trees
from ..core.streams.proxying import DEFAULT_PORTS, HTTP, ProxyName, parse_name, parse_port
from ..operations import Operations
from ..reading.reader import ListOptions
from ..targets import Selectors, Target

NODE_ADDRESSES = ("InternalIP", "Hostname", "ExternalIP")
"""The types of node address to connect to, in order of preference."""


class Upstreams:
    """Resolves proxy targets to backends."""

    def __init__(self, operations: Operations, rng: random.Random) -> None:
        self._operations = operations
        self._rng = rng

    async def find(self, target: Target) -> Upstream:
        """Return the backend for a proxy target. Raises NotFound, BadRequest, Unavailable."""
        plural = target.served.resource.plural
        proxy_name = parse_name(target.name, label=plural[:-1])  # "pod", "service" or "node"
        tree: Json = orjson.loads(
            await self._operations.get(Target(target.served, target.namespace, proxy_name.name))
        )
        if plural == "pods":
            return of_pod(tree, proxy_name)
        if plural == "nodes":
            return of_node(tree, proxy_name)
        return await self._of_service(tree, proxy_name)

    async def _of_service(self, service: Json, proxy_name: ProxyName) -> Upstream:
        """Choose a ready endpoint of a Service at random. Raises Unavailable if there is none.

        Only pods of the Service's namespace count, so that endpoints cannot point at other hosts.
        """
        port_name = _port_name(service, proxy_name)
        namespace = trees.namespace_of(service)
        slice_type = self._operations.resources.find("discovery.k8s.io", "v1", "endpointslices")
        list_result = await self._operations.list(
            Target(slice_type, namespace),
            Selectors(labels=f"kubernetes.io/service-name={proxy_name.name}"),
            ListOptions(resource_version="0"),  # a cached list will do
        )
        slices = (entry.tree() for entry in list_result.items)
        endpoints = ready_endpoints(slices, namespace, port_name, proxy_name.scheme or HTTP)
        pod_type = self._operations.resources.find("", "v1", "pods")
        self._rng.shuffle(endpoints)
        for endpoint in endpoints:
            if not endpoint.pod:
                continue
            with suppress(NotFound):
                pod = orjson.loads(
                    await self._operations.get(Target(pod_type, namespace, endpoint.pod))
                )
                if endpoint.host in (
                    pod_ip["ip"] for pod_ip in trees.list_at(pod, "status.podIPs")
                ):
                    node = trees.text_at(pod, "spec.nodeName")
                    uid = trees.text_at(pod, "metadata.uid")
                    return replace(endpoint, node=node, pod_uid=uid)
        raise Unavailable(f'no endpoints available for service "{proxy_name.name}"')


def of_pod(pod: Json, proxy_name: ProxyName) -> Upstream:
    """Return a pod backend: the requested port, or else its first declared port."""
    host = trees.text_at(pod, "status.podIP")
    if not host:
        raise Unavailable(f'pod "{proxy_name.name}" has no address yet')
    scheme = proxy_name.scheme or HTTP
    first_container_ports = [
        int(port["containerPort"])
        for container in trees.list_at(pod, "spec.containers")
        for port in trees.list_at(container, "ports")[:1]
    ]
    if proxy_name.port:
        port = parse_port(proxy_name.port)
    else:
        port = first_container_ports[0] if first_container_ports else DEFAULT_PORTS[scheme]
    return Upstream(
        scheme=scheme,
        host=host,
        port=port,
        node=trees.text_at(pod, "spec.nodeName"),
        namespace=trees.namespace_of(pod),
        pod=proxy_name.name,
        pod_uid=trees.text_at(pod, "metadata.uid"),
    )


def of_node(node: Json, proxy_name: ProxyName) -> Upstream:
    """Return a node backend at the requested port."""
    addresses = {item["type"]: item["address"] for item in trees.list_at(node, "status.addresses")}
    host = next((addresses[kind] for kind in NODE_ADDRESSES if kind in addresses), "")
    # An address in the node's annotation takes precedence over those in its status.
    host = trees.annotations_of(node).get(node_agents.NODE_IP, host)
    if not host:
        raise Unavailable(f'node "{proxy_name.name}" has no address')
    scheme = proxy_name.scheme or HTTP
    return Upstream(
        scheme=scheme, host=host, port=parse_port(proxy_name.port), node=proxy_name.name
    )


def _port_name(service: Json, proxy_name: ProxyName) -> str:
    """Return the name of the requested Service port."""
    if not proxy_name.port.isdigit():
        return proxy_name.port
    return name_of_port(service, int(proxy_name.port))
