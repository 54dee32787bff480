"""The composition root of the node autoscaler."""

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import cluster_clock
from pybernetes.component.config import option
from pybernetes.component.ids import SystemIds
from pybernetes.component.progress import Progress, serve_progress
from pybernetes.component.rpc_channel import dial
from pybernetes.component.rpc_server import RpcServer
from pybernetes.component.run import DRAIN_GRACE_S, Service, run
from pybernetes.component.tls import tls_files
from pybernetes.machinery.dataclass import dataclass
from pybernetes.services.scheduler.core.autoscaling.scale_down import Policy

from ..spec import ClusterError, ClusterSpec, load
from .loop import Autoscaler, Provider
from .observed import Observed
from .real import Agents, RealNodes, Supervised
from .simulated import SimulatedNodes
from .writer import Writer

COMPONENT = "cluster-autoscaler"
"""The source component of Events; tools filter on this name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The node autoscaler. Its other settings are the cluster's spec."""

    min_nodes: int = option(1, "number of real nodes that are never removed")
    listen: str = option("", "gRPC address for health checks")
    apiserver: str = option("", "API server gRPC address")
    tls_ca: Path | None = option(None, "CA certificate that verifies the API server (PEM)")
    tls_cert: Path | None = option(None, "TLS certificate of this component (PEM)")
    tls_key: Path | None = option(None, "private key for --tls-cert (PEM)")


def main() -> int:
    """Run until SIGTERM, in the cluster's data directory; return the exit code."""
    spec = load(Path.cwd())
    if spec is None:
        raise ClusterError(f"there is no cluster in {Path.cwd()}")
    return run("pybernetes-autoscaler", Config, partial(start, spec, Supervised(spec)))


async def start(
    spec: ClusterSpec,
    agents: Agents,
    config: Config,
    tasks: asyncio.TaskGroup,
    resources: AsyncExitStack,
) -> Service:
    """Start the informers, the providers of nodes, and the loop."""
    tls, clock = tls_files(config.tls_ca, config.tls_cert, config.tls_key), cluster_clock()
    channel = await resources.enter_async_context(dial(config.apiserver, tls))
    progress = Progress()
    client = ObjectsClient(channel, field_manager=COMPONENT, progress=progress)
    recorder = EventRecorder(client, component=COMPONENT, clock=clock, ids=SystemIds())
    observed = Observed(Informers(client, tasks, managed_fields=False), spec.scheduler_config)
    providers: list[Provider] = []
    if spec.max_nodes:
        providers.append(RealNodes(spec, config.min_nodes, agents, client, observed, clock))
    if spec.scales_simulated:
        providers.append(SimulatedNodes(spec, client, observed))
    policy = Policy(spec.scale_down_delay_s, spec.scale_down_threshold)
    autoscaler = Autoscaler(observed, providers, Writer(client, recorder), policy, clock, progress)
    rpc = RpcServer(config.listen, tls)
    serve_progress(progress, rpc)
    await observed.start()
    for provider in providers:
        tasks.create_task(provider.run(), name="provider")
    tasks.create_task(recorder.run(), name="events")
    tasks.create_task(autoscaler.run(), name="autoscaler")
    await rpc.start()
    return Service(drain=lambda: rpc.drain(DRAIN_GRACE_S))
