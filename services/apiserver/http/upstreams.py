"""Resolves the backend of the proxy subresource of a pod, a Service or a node.

Source: Kubernetes pkg/registry/core/{pod,service,node}: ResourceLocation.
"""

import random

import orjson

from pybernetes.machinery import node_agents
from pybernetes.machinery.errors import Unavailable
from pybernetes.machinery.resource import Json

from ..core import trees
from ..core.streams.proxying import DEFAULT_PORTS, HTTP, ProxyName, parse_name, parse_port
from ..nodes.backends import Upstream, port_named, ready_endpoints
from ..operations import Operations, Selectors, Target
from ..reading.reader import ListOptions

NODE_ADDRESSES = ("InternalIP", "Hostname", "ExternalIP")


class Upstreams:
    """Resolves proxy targets to backends."""

    def __init__(self, operations: Operations, rng: random.Random) -> None:
        self._operations = operations
        self._rng = rng

    async def find(self, target: Target) -> Upstream:
        """Return the backend for a proxy target. Raises NotFound, BadRequest, Unavailable."""
        plural = target.served.resource.plural
        named = parse_name(target.name, plural[:-1])
        tree: Json = orjson.loads(
            await self._operations.get(Target(target.served, target.namespace, named.name))
        )
        if plural == "pods":
            return of_pod(tree, named)
        if plural == "nodes":
            return of_node(tree, named)
        return await self._of_service(tree, named)

    async def _of_service(self, service: Json, named: ProxyName) -> Upstream:
        port_name = _port_name(service, named)
        namespace = trees.namespace_of(service)
        served = self._operations.resources.find("discovery.k8s.io", "v1", "endpointslices")
        listed = await self._operations.list(
            Target(served, namespace),
            Selectors(labels=f"kubernetes.io/service-name={named.name}"),
            ListOptions(resource_version="0"),
        )
        slices = (entry.tree() for entry in listed.items)
        found = ready_endpoints(slices, namespace, port_name, named.scheme or HTTP)
        if not found:
            raise Unavailable(f'no endpoints available for service "{named.name}"')
        return self._rng.choice(found)


def of_pod(pod: Json, named: ProxyName) -> Upstream:
    """Return a pod backend: the requested port, or else its first declared port."""
    host = trees.text(pod, "status.podIP")
    if not host:
        raise Unavailable(f'pod "{named.name}" has no address yet')
    scheme = named.scheme or HTTP
    declared = [
        int(port["containerPort"])
        for container in trees.items(pod, "spec.containers")
        for port in trees.items(container, "ports")[:1]
    ]
    return Upstream(
        scheme=scheme,
        host=host,
        port=parse_port(named.port) if named.port else [*declared, DEFAULT_PORTS[scheme]][0],
        node=trees.text(pod, "spec.nodeName"),
        namespace=trees.namespace_of(pod),
        pod=named.name,
        pod_uid=trees.text(pod, "metadata.uid"),
    )


def of_node(node: Json, named: ProxyName) -> Upstream:
    """Return a node backend at the requested port."""
    addresses = {each["type"]: each["address"] for each in trees.items(node, "status.addresses")}
    host = next((addresses[kind] for kind in NODE_ADDRESSES if kind in addresses), "")
    host = trees.annotations_of(node).get(node_agents.NODE_IP, host)
    if not host:
        raise Unavailable(f'node "{named.name}" has no address')
    scheme = named.scheme or HTTP
    return Upstream(scheme=scheme, host=host, port=parse_port(named.port), node=named.name)


def _port_name(service: Json, named: ProxyName) -> str:
    """Return the name of the requested Service port."""
    if not named.port.isdigit():
        return named.port
    return port_named(service, int(named.port))
