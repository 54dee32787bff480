"""Starts the controller manager: connects its parts, and runs the controllers while it leads."""

import asyncio
import socket
from contextlib import AsyncExitStack

from pybernetes.client.callers import Callers
from pybernetes.client.informer import Informers
from pybernetes.client.leader import Elected
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.service_channel import dial_api_server
from pybernetes.component.clock import SystemClock, cluster_clock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.progress import Progress, serve_progress
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.rpc.status_server import StatusServer
from pybernetes.component.run import Service
from pybernetes.component.tls import tls_files

from .caches import Caches
from .config import Config
from .core.accounts import user_of
from .discovery import DiscoveredResources
from .loops.catalogue import LOOPS, REQUIRED_RESOURCES
from .loops.parts import ControllerContext
from .metrics import ControllerMetrics
from .servicer import serve_controllers
from .state_metrics import StateMetrics

LEASE = "kube-controller-manager"
DRAIN_S = 1.0
"""The shutdown drain timeout; only health checks and status requests can be in flight."""


async def start(config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack) -> Service:
    """Serve health checks, and run the informers and controllers while this is the leader."""
    tls = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    rpc = RpcServer(config.listen, tls)
    progress = Progress()
    serve_progress(progress, rpc)
    channel = await resources.enter_async_context(dial_api_server(config.apiserver, tls))
    client = ObjectsClient(channel, field_manager=LEASE, progress=progress)
    informers = Informers(client, tasks, managed_fields=False, release=config.release)
    clock = SystemClock()
    caches = Caches(informers)
    identity = config.identity or f"{socket.gethostname()}_{config.listen}"
    elector = Elected(client, lease=LEASE, identity=identity, clock=clock)
    election = elector if config.leader_elect else None
    metrics = ControllerMetrics(client, config.apiserver, caches.nodes, election)
    serve_controllers(client, election, rpc)
    authorize_request = Callers(client, clock).admit
    status = StatusServer(rpc, tls, authorize_request, metrics.collect, tasks, clock)
    status.add_path("/metrics/state", StateMetrics(caches, election, progress).serve)
    await status.start()
    tasks.create_task(client.watches.report(rpc.health), name="stale-watches")
    context = ControllerContext(
        client=client,
        own_client=client,
        caches=caches,
        clock=cluster_clock(),  # the system clock, unless a test has set another
        ids=SystemIds(),
        tasks=tasks,
        discovery=DiscoveredResources(client, caches.of_resource),
    )
    controllers = [
        build(context.acting_as(user_of(name)), config)
        for name, build in LOOPS.items()
        if _should_run(name, config)
    ]

    async def lead(leader_tasks: asyncio.TaskGroup) -> None:
        # Only the leader starts informers, so a standby caches no objects.
        informers.start()
        for controller in controllers:
            leader_tasks.create_task(controller.run(config.concurrent_syncs))

    if config.leader_elect:
        tasks.create_task(elector.run(lead), name="elected")
    else:
        await lead(tasks)

    async def drain() -> None:
        await status.drain(DRAIN_S)

    return Service(drain)


def _should_run(controller: str, config: Config) -> bool:
    """Whether a controller is enabled, and the Kubernetes release has the API that it needs."""
    if not config.is_enabled(controller):
        return False
    if controller not in REQUIRED_RESOURCES:
        return True
    group, plural = REQUIRED_RESOURCES[controller]
    return config.release.serves(group, plural)
