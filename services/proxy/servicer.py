"""The proxy's read-only gRPC API: routes, the health of their backends, and connections."""

from pybernetes.client.list_rights import require_list
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.server import Context, RpcServer
from pybernetes.machinery.errors import BadRequest
from pybernetes.rpc.routes import v1_pb2 as pb
from pybernetes.rpc.routes import v1_pb2_grpc as pb_grpc

from .core.table import Route, page
from .relay.engine import Engine
from .relay.listeners import Listeners

BACKENDS_SHOWN_MAX = 100
REVEALED = ("services", "endpointslices.discovery.k8s.io", "pods")
"""The resources whose content this API reveals, so a caller must be allowed to list them.

Pods are included because a host port's route names its pod.
"""


class RoutesServicer(pb_grpc.RoutesServicer):
    """Reads the proxy's state on demand, so it adds no cost to forwarding."""

    def __init__(self, client: ObjectsClient, listeners: Listeners, engine: Engine) -> None:
        self._client = client
        self._listeners = listeners
        self._load = engine.load
        self._failed_backends = engine.failed_backends

    def add_to(self, rpc: RpcServer) -> None:
        """Add the API to a server that has not started."""
        pb_grpc.add_RoutesServicer_to_server(self, rpc.server)
        rpc.add(pb.DESCRIPTOR.services_by_name["Routes"].full_name)

    async def List(self, request: pb.ListRoutesRequest, context: Context) -> pb.ListRoutesReply:
        """List one page of routes."""
        await require_list(self._client, context, *REVEALED)
        if request.limit < 0:
            raise BadRequest(f"limit: Invalid value: {request.limit}: must not be negative")
        listeners = self._listeners
        prefix = f"{request.namespace}/" if request.namespace else ""
        selected = (
            route for route in listeners.routes.values() if route.service.startswith(prefix)
        )
        routes, token = page(selected, request.page_token, request.limit)
        connections = listeners.connections(route.front for route in routes)
        return pb.ListRoutesReply(
            routes=map(self._message, routes, connections), next_page_token=token
        )

    def _message(self, route: Route, connections: int) -> pb.Route:
        """Describe a route. Unhealthy backends come first, because the list is cut short."""
        backends = sorted(
            (backend not in self._failed_backends, backend) for backend in route.backends
        )
        front = route.front
        message = pb.Route(
            service=route.service,
            port_name=route.port_name,
            address=f"{front.address}:{front.port}",
            protocol=front.protocol,
            connections=connections,
            backend_count=len(backends),
            healthy_backend_count=sum(is_healthy for is_healthy, _ in backends),
            error=self._listeners.error(front),
        )
        for is_healthy, backend in backends[:BACKENDS_SHOWN_MAX]:
            address = f"{backend.address}:{backend.port}"
            message.backends.add(
                address=address, healthy=is_healthy, connections=self._load.of(backend)
            )
        return message
