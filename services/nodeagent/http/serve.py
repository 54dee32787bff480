"""Assembles the kubelet API, and gRPC on the same port."""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from functools import partial

from pybernetes.client.callers import Callers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.component.health_checks import HealthChecks
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.tls import tls_files
from pybernetes.contracts import metrics_targets
from pybernetes.rpc.node import v1_pb2, v1_pb2_grpc
from pybernetes.streaming import sockets
from pybernetes.transport.http.request import Request
from pybernetes.transport.listener import BACKLOG

from ..config import Config
from ..core.node.settings import Settings
from ..node.credentials import Credentials
from ..node.evictions import Evictions
from ..node.statistics import Statistics
from ..pods.actions import PodActions
from ..pods.manager import PodManager
from ..runtime.protocol import ContainerRuntime
from ..servicers.node import NodeAgent
from .api import KubeletApi
from .claims import PvcMetrics
from .configuration import configuration
from .own_metrics import OwnMetrics
from .relay import Relay
from .requests import Requests
from .server import KubeletServer
from .stats import StatsProvider
from .streams import Streams

Drain = Callable[[float], Awaitable[None]]
"""Waits for the requests in flight, for at most the given number of seconds."""


async def serve(
    settings: Settings,
    actions: PodActions,
    pods: PodManager,
    statistics: Statistics,
    evictions: Evictions,
    credentials: Credentials,
    rpc: RpcServer,
    client: ObjectsClient,
    clock: Clock,
    tasks: asyncio.TaskGroup,
) -> Drain:
    """Start listening; return a function that drains in-flight requests.

    Without certificates, only gRPC is served. Raises OSError.
    """
    config = actions.config
    runtime = actions.runtime
    counts = actions.prober.counts
    agent = _add_grpc_service(rpc, actions, pods, statistics, clock, tasks)
    tls = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    if tls is None:
        await rpc.start()
        return rpc.drain
    request_metrics = Requests()
    client_metrics = partial(client.metrics, config.apiserver)
    own_metrics = OwnMetrics(
        actions=actions,
        pods=pods.pods,
        evictions=evictions.counts,
        requests=request_metrics,
        client_metrics=client_metrics,
        credentials=credentials,
        clock=clock,
    )
    api = KubeletApi(
        pods=pods,
        runtime=runtime,
        streams=Streams(agent, pods, tasks),
        stats=StatsProvider(
            config, statistics, pods.pods, clock, shares_network=runtime.shares_network
        ),
        claims=PvcMetrics(runtime, pods.pods),
        # Each check returns what is wrong, or "" if it passes.
        health=HealthChecks(
            {"ping": lambda: "", "log": lambda: "", "syncloop": pods.fault},
            readyz_checks={"watches": lambda: rpc.health.stale_reason},
        ),
        configuration=configuration(config, settings),
        own_metrics=own_metrics.collect,
        probes=counts.probes,
        relay=Relay(metrics_targets.parse(config.metrics_targets), tls.ca),
    )
    callers = Callers(client, clock, other_token=_websocket_token)
    server = KubeletServer(
        node_name=config.node_name,
        rpc=rpc,
        tls=tls,
        callers=callers,
        routes=api.routes,
        requests=request_metrics,
        tasks=tasks,
        clock=clock,
    )
    await server.start(await _node_listeners(runtime, config) if runtime.has_node_network else ())
    return server.drain


async def _node_listeners(runtime: ContainerRuntime, config: Config) -> list[socket.socket]:
    """Listen in the node's own network, on all addresses as the kubelet does. Raises OSError.

    The host cannot reach a rootless node's network, so such a node also listens on the host.
    """
    host, _, port = config.listen.rpartition(":")
    inside = await runtime.socket_for(config.node_ip)
    assert inside is not None
    try:
        inside.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        inside.bind(("", int(port)))
        inside.listen(BACKLOG)
        if not config.is_rootless:
            return [inside]
        return [inside, socket.create_server((host, int(port)), backlog=BACKLOG)]
    except OSError as error:
        inside.close()
        raise OSError(f"cannot listen on {config.listen}: {error.strerror}") from error


def _add_grpc_service(
    rpc: RpcServer,
    actions: PodActions,
    pods: PodManager,
    statistics: Statistics,
    clock: Clock,
    tasks: asyncio.TaskGroup,
) -> NodeAgent:
    """Add the NodeAgent service to a server, and return it for the HTTPS handlers to call."""
    agent = NodeAgent(
        runtime=actions.runtime,
        pods=pods,
        tasks=tasks,
        node_ip=actions.config.node_ip,
        clock=clock,
        meter=statistics.meter,
        extension=pods.extension,
        freezer=actions.prober.freezer,
    )
    v1_pb2_grpc.add_NodeAgentServicer_to_server(agent, rpc.server)
    rpc.add(v1_pb2.DESCRIPTOR.services_by_name["NodeAgent"].full_name)
    return agent


def _websocket_token(request: Request) -> str:
    """Return the bearer token in a WebSocket handshake, or "" if there is none."""
    return sockets.bearer(request) if sockets.is_websocket_request(request) else ""
