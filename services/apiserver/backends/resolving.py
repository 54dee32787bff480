"""Resolves and connects to backends in pods, behind Services and on nodes.

To reach a pod, the API server opens a tunnel to the agent of the pod's node, which connects to the
pod's IP. Only endpoints that are not pods are dialed directly.
"""

from collections.abc import AsyncGenerator, Iterable
from contextlib import asynccontextmanager

import grpc

from pybernetes.machinery.errors import Unavailable
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.streaming.agent_errors import to_api_error
from pybernetes.streaming.tunnels import tunnel
from pybernetes.transport.pipes import Pipe

from ..core import trees
from .agents import Nodes
from .direct import connect_checked


@dataclass(frozen=True, slots=True)
class Upstream:
    """A backend to connect to."""

    scheme: str
    host: str
    port: int
    node: str = ""
    """The node whose agent makes the connection; empty to dial `host` directly."""
    namespace: str = ""
    pod: str = ""
    pod_uid: str = ""

    @property
    def start(self) -> pb.ForwardStart:
        """The port-forward request for the node agent."""
        return pb.ForwardStart(
            namespace=self.namespace,
            pod=self.pod,
            pod_uid=self.pod_uid,
            port=self.port,
            at_pod_ip=True,
        )

    @property
    def authorities(self) -> tuple[str, ...]:
        """The authorities by which a Location header may refer to this backend."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return (host, f"{host}:{self.port}")


@asynccontextmanager
async def connect_upstream(upstream: Upstream, nodes: Nodes) -> AsyncGenerator[Pipe]:
    """Yield a connection to the backend. Raises Unavailable."""
    if not upstream.node:
        # This raises BadRequest for a host name, or a loopback, link-local or similar address.
        async with connect_checked(upstream.host, upstream.port) as pipe:
            yield pipe
        return
    async with nodes.agent(upstream.node) as agent:
        try:
            async with tunnel(agent, upstream.start) as connection:
                yield connection
        except grpc.aio.AioRpcError as error:
            text = f"error trying to reach service: {to_api_error(error).message}"
            raise Unavailable(text) from None


def ready_endpoints(
    slices: Iterable[Json], namespace: str, port_name: str, scheme: str
) -> list[Upstream]:
    """Return the ready endpoints of a Service port, from its EndpointSlices."""
    upstreams = []
    for endpoint_slice in slices:
        for port in trees.list_at(endpoint_slice, "ports"):
            if (port.get("name") or "") != port_name or not port.get("port"):
                continue
            for endpoint in trees.list_at(endpoint_slice, "endpoints"):
                is_ready = trees.at(endpoint, "conditions.ready") is not False  # unset means ready
                if is_ready and endpoint["addresses"]:
                    upstreams.append(_upstream_of(endpoint, int(port["port"]), namespace, scheme))
    return upstreams


def name_of_port(service: Json, number: int) -> str:
    """Return the name of a service's port. Raises Unavailable."""
    for port in trees.list_at(service, "spec.ports"):
        if port["port"] == number:
            return str(port.get("name") or "")
    name = trees.name_of(service)
    raise Unavailable(f'no service port {number} found for service "{name}"')


def _upstream_of(endpoint: Json, port: int, namespace: str, scheme: str) -> Upstream:
    is_pod = trees.text_at(endpoint, "targetRef.kind") == "Pod"
    return Upstream(
        scheme=scheme,
        host=endpoint["addresses"][0],
        port=port,
        node=(endpoint.get("nodeName") or "") if is_pod else "",
        namespace=namespace,
        pod=trees.text_at(endpoint, "targetRef.name"),
        pod_uid=trees.text_at(endpoint, "targetRef.uid"),
    )
