"""Starts the node autoscaler, and defines its settings."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import AsyncExitStack
from pathlib import Path

from pybernetes.api.core_v1 import Node
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.service_channel import dial_api_server
from pybernetes.component.clock import cluster_clock
from pybernetes.component.config import option
from pybernetes.component.ids import SystemIds
from pybernetes.component.options import ComponentOptions
from pybernetes.component.rpc.progress import Progress, serve_progress
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.run import DRAIN_GRACE_S, Service
from pybernetes.component.tls import tls_files
from pybernetes.primitives.dataclass import dataclass

from ..core.autoscaling.scale_down import Policy
from .loop import Autoscaler, Provider
from .observed import Observed
from .writer import Writer

COMPONENT = "cluster-autoscaler"
"""The source component of Events; tools filter on this name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(ComponentOptions):
    """The node autoscaler (Cluster Autoscaler): adds and removes nodes."""

    min_nodes: int = option(1, "number of real nodes that are never removed")
    delay_s: float = option(600.0, "how long a node is unneeded before it is drained")
    threshold: float = option(0.5, "share of a node's resources from which it is needed")
    config: Path | None = option(None, "the scheduler's KubeSchedulerConfiguration file")
    listen: str = option("", "gRPC address for health checks")


Providers = Callable[
    [Config, ObjectsClient, Informer[Node], Callable[[], None]], Iterable[Provider]
]
"""Creates the providers, each of which adds and removes the nodes of its node groups.

A provider calls the last argument when its groups have changed.
"""


async def start(
    providers_of: Providers,
    config: Config,
    tasks: asyncio.TaskGroup,
    resources: AsyncExitStack,
) -> Service:
    """Start the informers, the providers of nodes, and the loop."""
    tls = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    clock = cluster_clock()
    channel = await resources.enter_async_context(dial_api_server(config.apiserver, tls))
    progress = Progress()
    client = ObjectsClient(channel, field_manager=COMPONENT, progress=progress)
    recorder = EventRecorder(client, component=COMPONENT, clock=clock, ids=SystemIds())
    informers = Informers(client, tasks, managed_fields=False, release=config.release)
    observed = Observed(informers, config.config, config.release)
    providers = list(providers_of(config, client, observed.nodes, observed.changed.set))
    policy = Policy(config.delay_s, config.threshold)
    autoscaler = Autoscaler(
        observed=observed,
        providers=providers,
        writer=Writer(client, recorder),
        policy=policy,
        clock=clock,
        progress=progress,
    )
    rpc = RpcServer(config.listen, tls)
    serve_progress(progress, rpc)
    tasks.create_task(client.watches.report(rpc.health), name="stale-watches")
    await observed.start()
    for provider in providers:
        tasks.create_task(provider.run(), name="provider")
    tasks.create_task(recorder.run(), name="events")
    tasks.create_task(autoscaler.run(), name="autoscaler")
    await rpc.start()
    return Service(drain=lambda: rpc.drain(DRAIN_GRACE_S))
