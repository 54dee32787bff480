"""Runs the real components as their composition roots do, but on the in-memory API."""

import asyncio
import random
from pathlib import Path

from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.ids import SequentialIds
from pybernetes.services.controller.caches import Caches
from pybernetes.services.controller.config import Config
from pybernetes.services.controller.discovery import DiscoveredResources
from pybernetes.services.controller.loops.catalogue import LOOPS
from pybernetes.services.controller.loops.parts import ControllerContext
from pybernetes.services.nodeagent.simulated.nodes import Nodes
from pybernetes.services.nodeagent.simulated.pods import Pods
from pybernetes.services.nodeagent.simulated.provider import SimulatedNodes
from pybernetes.services.nodeagent.simulated.settings import read
from pybernetes.services.scheduler.autoscaler.loop import Autoscaler
from pybernetes.services.scheduler.autoscaler.observed import Observed
from pybernetes.services.scheduler.autoscaler.writer import Writer
from pybernetes.services.scheduler.bind.cycle import BindingCycle
from pybernetes.services.scheduler.bind.devices import DeviceBinder
from pybernetes.services.scheduler.bind.pods import Binder
from pybernetes.services.scheduler.bind.volumes import VolumeBinder
from pybernetes.services.scheduler.core.autoscaling.scale_down import Policy
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.plugins.registry import profile_of
from pybernetes.services.scheduler.core.settings.configuration import ProfileSettings
from pybernetes.services.scheduler.extenders import Extenders
from pybernetes.services.scheduler.loop import Scheduler
from pybernetes.services.scheduler.preempt import Evictor
from pybernetes.services.scheduler.report.events import Reporter

from .api import Api, LoopClock

CLOCK = LoopClock()
POLICY = Policy(delay_s=10, threshold=0.5)
CONTROLLERS = (
    "replicaset",
    "statefulset",
    "daemonset",
    "disruption",
    "node-lifecycle",
    "pod-garbage-collector",
)


async def controllers(api: Api, names: tuple[str, ...] = CONTROLLERS) -> None:
    await run_controllers(api.client(), names, Config())


async def run_controllers(client: ObjectsClient, names: tuple[str, ...], config: Config) -> None:
    async with asyncio.TaskGroup() as tasks:
        informers = Informers(client, tasks, release=config.release)
        caches = Caches(informers)
        discovery = DiscoveredResources(client, caches.of_resource)
        context = ControllerContext(
            client, client, caches, CLOCK, SequentialIds(), tasks, discovery
        )
        for name in names:
            tasks.create_task(LOOPS[name](context, config).run(1))
        informers.start()


async def agent(api: Api, file: Path, rng: random.Random) -> None:
    async with asyncio.TaskGroup() as tasks:
        client = api.client()
        informers = Informers(client, tasks)
        nodes = Nodes(client, informers, read(file, None), "127.0.0.1:1", CLOCK, rng)
        informers.start()
        await nodes.register()
        tasks.create_task(nodes.run())
        tasks.create_task(Pods(client, nodes, (), CLOCK, rng).run())


async def scheduler(api: Api, rng: random.Random) -> None:
    async with asyncio.TaskGroup() as tasks:
        client = api.client()
        cluster = Cluster()
        informers = Informers(client, tasks)
        recorder = _recorder(api)
        reporter = Reporter(client, recorder, CLOCK)
        binder = Binder(client, DeviceBinder(client, cluster, CLOCK), Extenders(), rng)
        loop = Scheduler(
            informers,
            BindingCycle(cluster, binder, VolumeBinder(client, cluster), reporter),
            reporter,
            Evictor(client, recorder, CLOCK),
            cluster,
            [profile_of(cluster, ProfileSettings(scheduler_name="default-scheduler"))],
            Extenders(),
            binds_max=8,
            clock=CLOCK,
            rng=rng,
            progress=client.progress,
        )
        informers.start()
        await loop.run()


async def autoscaler(api: Api, file: Path) -> None:
    async with asyncio.TaskGroup() as tasks:
        client = api.client()
        observed = Observed(Informers(client, tasks), None)
        provider = SimulatedNodes(file, None, client, observed.nodes, observed.changed.set)
        await observed.start()
        writer = Writer(client, _recorder(api))
        await Autoscaler(observed, [provider], writer, POLICY, CLOCK, client.progress).run()


def _recorder(api: Api) -> EventRecorder:
    """Return a recorder that is never run: nothing reads the Events."""
    return EventRecorder(api.client(), component="any", clock=CLOCK, ids=SequentialIds())
