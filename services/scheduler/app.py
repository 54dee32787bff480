"""Starts the scheduler: connects its parts, and runs the scheduling loop while it leads."""

import asyncio
import random
import socket
from contextlib import AsyncExitStack

from pybernetes.client.callers import Callers
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.leader import Elected
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.service_channel import dial_api_server
from pybernetes.component.clock import SystemClock, cluster_clock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.progress import Progress, serve_progress
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.rpc.status_server import StatusServer
from pybernetes.component.run import DRAIN_GRACE_S, Service
from pybernetes.component.tls import tls_files

from .bind.cycle import BindingCycle
from .bind.devices import DeviceBinder
from .bind.pods import Binder
from .bind.volumes import VolumeBinder
from .config import Config
from .core.cluster import Cluster
from .extenders import Extenders
from .loop import Scheduler
from .metrics import SchedulerMetrics
from .preempt import Evictor
from .profiles import profiles_of
from .report.events import Reporter
from .report.explanations import serve_explanations
from .settings import read

COMPONENT = "default-scheduler"
"""The source component of Events; tools filter on this name."""

EVENTS_PENDING_MAX = 10_000
"""The most Events that may wait to be sent; they fall behind while many pods are bound."""
EVENTS_BATCH_MAX = 32
"""How many Events are sent together, and so share network and disk writes."""


async def start(config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack) -> Service:
    """Start the informers, the Event recorder, the status server and the scheduling loop."""
    settings = read(config.config, config.release)  # the KubeSchedulerConfiguration of --config
    cluster = Cluster(config.release)
    profiles = profiles_of(config, settings, cluster)
    extenders = Extenders(settings.extenders)
    resources.push_async_callback(extenders.close)
    tls = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    clock = cluster_clock()
    ids = SystemIds()
    rng = random.Random()
    channel = await resources.enter_async_context(dial_api_server(config.apiserver, tls))
    progress = Progress()
    client = ObjectsClient(channel, field_manager="kube-scheduler", rng=rng, progress=progress)
    recorder = EventRecorder(
        client,
        component=COMPONENT,
        clock=clock,
        ids=ids,
        rng=rng,
        pending_max=EVENTS_PENDING_MAX,
        batch_max=EVENTS_BATCH_MAX,
    )
    informers = Informers(client, tasks, managed_fields=False, release=config.release, rng=rng)
    reporter = Reporter(client, recorder, clock)
    binder = Binder(client, DeviceBinder(client, cluster, clock), extenders, rng)
    scheduler = Scheduler(
        informers=informers,
        binding_cycle=BindingCycle(cluster, binder, VolumeBinder(client, cluster), reporter),
        reporter=reporter,
        evictor=Evictor(client, recorder, clock),
        cluster=cluster,
        profiles=profiles,
        extenders=extenders,
        binds_max=config.binds_max,
        backoff=settings.backoff,
        clock=clock,
        rng=rng,
        progress=progress,
    )
    elected = Elected(
        client,
        lease=config.lease_name,
        identity=config.identity or f"{socket.gethostname()}_{config.listen}",
        clock=clock,
        rng=rng,
    )

    rpc = RpcServer(config.listen, tls)
    metrics = SchedulerMetrics(
        scheduler, cluster, client, config.apiserver, elected if config.leader_elect else None
    )
    authorize_request = Callers(client, SystemClock()).admit
    status = StatusServer(rpc, tls, authorize_request, metrics.collect, tasks, clock)
    serve_progress(progress, rpc)
    serve_explanations(scheduler.explainer, client, rpc)

    async def lead(leader_tasks: asyncio.TaskGroup) -> None:
        leader_tasks.create_task(scheduler.run(), name="scheduler")

    await status.start()
    informers.start()  # also on standby, so that a new leader's cache and queue are current
    tasks.create_task(client.watches.report(rpc.health), name="stale-watches")
    tasks.create_task(recorder.run(), name="events")
    tasks.create_task(
        elected.run(lead) if config.leader_elect else scheduler.run(), name="leadership"
    )
    return Service(drain=lambda: status.drain(DRAIN_GRACE_S))
