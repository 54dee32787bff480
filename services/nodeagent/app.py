"""Composition root of the node agent."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial

from pybernetes.api.core_v1 import Node, Pod, Service
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock, cluster_clock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.progress import Progress, serve_progress
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.run import DRAIN_GRACE_S
from pybernetes.component.run import Service as Running
from pybernetes.linux.rootless_network import RootlessNetwork, moved

from .boundaries import restarted
from .cgroups.pods import open_groups
from .config import Config
from .core.pods.restarts import Backoff
from .devices import drivers as dra
from .devices.pods import PodDevices
from .host import private_dirs
from .host.machine import allocatable_of
from .http.serve import Drain, serve
from .node.credentials import credentials_of, renew_certs
from .node.evictions import Evictions
from .node.heartbeat import Heartbeat
from .node.host_ports import HostPorts
from .node.image_gc import ImageGarbageCollector
from .node.plugins import Plugins
from .node.runtimes import choose
from .node.settings import overlaid, read
from .node.shutdown import Shutdown
from .node.size import enforce_size
from .node.statistics import Statistics
from .pods.actions import PodActions
from .pods.addresses import AddressPool
from .pods.extension import Extension
from .pods.manager import PodManager
from .pods.policy_gate import PolicyGate
from .pods.prober import InstantProber, NoProber, Prober
from .pods.references import ReferenceReader
from .pods.reporter import MirrorReporter
from .pods.static import follow_static
from .runtime.protocol import ContainerRuntime
from .volumes.csi import registry as csi
from .volumes.freezer import Freezer
from .volumes.local import LocalVolumes
from .volumes.pods import PodVolumes
from .volumes.sources import Sources
from .volumes.tokens import Tokens


async def start(
    config: Config,
    tasks: asyncio.TaskGroup,
    resources: AsyncExitStack,
    extension: Extension | None = None,
) -> Running:
    """Start the container runtime, the pod manager, the heartbeat and the kubelet API."""
    clock = cluster_clock()
    real = SystemClock()
    ids = SystemIds()
    progress = Progress()
    private_dirs.protect(config)
    config = (credentials := await credentials_of(config, real)).applied(config)
    channel = await resources.enter_async_context(dial(config.apiserver, credentials.client))
    client = ObjectsClient(channel, field_manager="nodeagent", progress=progress)
    config, name = overlaid(_located(config), settings := read(config.config)), config.node_name
    resources.callback((groups := open_groups(config, settings)).release)
    runtime = await choose(config, clock, settings, groups)
    resources.push_async_callback(runtime.close)
    recorder = EventRecorder(client, component="kubelet", clock=clock, ids=ids, host=name)
    informers = Informers(client, tasks, managed_fields=False)
    freezer = _thawed(runtime, config)
    pods = informers.of(Pod, field_selector=f"spec.nodeName={name}")
    services = informers.of(Service)
    local = LocalVolumes(client, informers, config, freezer)
    addresses = AddressPool(config.pod_cidr)
    sources = Sources(informers)
    tokens = Tokens(client, real)
    allocatable = allocatable_of(config, settings)
    actions = PodActions(
        config=config,
        runtime=runtime,
        prober=Prober(runtime, config.release, freezer),
        references=ReferenceReader(client, services, tokens, sources, allocatable),
        volumes=(volumes := PodVolumes(config, client, runtime, recorder)),
        devices=(devices := PodDevices(client, config)),
        recorder=recorder,
        addresses=addresses,
        groups=groups,
        policies=(gate := PolicyGate(config, runtime, client)),
        backoff=Backoff(max_s=int(settings.crash_loop_back_off.max_container_restart_period)),
        seccomp_default=settings.seccomp_default,
    )
    actions = _with_simulator(actions, client, informers, pods)
    manager = PodManager(pods, actions, client, clock, tasks, extension)
    _follow_dependencies(actions, sources, client, informers, manager.on_dependency_change)
    plugins = Plugins(config, {csi.TYPE: volumes.drivers, dra.TYPE: devices.drivers})
    await runtime.start(manager.on_change)
    annotations = {**credentials.annotations(), **await enforce_size(groups, runtime)}
    serve_progress(progress, server := RpcServer(config.listen, credentials.serving))
    statistics = Statistics(config, runtime, groups, manager.pods, clock, manager.observed)
    images = ImageGarbageCollector(config, settings, runtime, clock)
    evictions = Evictions(config, settings, statistics, images, manager.workers, recorder, clock)
    manager.host = partial(evictions.host, supports_strict_groups=runtime.supports_strict_groups)
    stop_serving = await serve(
        settings, actions, manager, statistics, evictions, credentials, server, client, real, tasks
    )
    informers.start()
    _keep(tasks, "runtime-events", runtime.run_events)
    tasks.create_task(recorder.run(), name="events")
    tasks.create_task(manager.run(), name="pods")
    _keep(tasks, "static-pods", partial(follow_static, config, settings, manager.follow_static))
    tasks.create_task(local.run(), name="local-volumes")
    _keep(tasks, "plugins", plugins.run)
    tasks.create_task(devices.run(), name="devices")
    tasks.create_task(volumes.drivers.run(informers), name="csi-limits")
    host_ports = HostPorts(manager.pods, addresses, shares_network=runtime.shares_network)
    if extension is not None:
        host_ports.fixed = extension.host_ports
        tasks.create_task(extension.run(pods, MirrorReporter(actions, client)), name="extension")
    heartbeat = Heartbeat(client, config, settings, runtime, clock, recorder, host_ports, evictions)
    _connect(heartbeat, manager, actions, gate, tokens, annotations, informers)
    tasks.create_task(evictions.run(), name="evictions")
    _keep(tasks, "cgroups", partial(groups.run, manager.pods))
    tasks.create_task(heartbeat.run(), name="heartbeat")
    _keep(tasks, "certificates", partial(renew_certs, credentials, config, client, channel, real))
    return _running(Shutdown(config, settings, manager, heartbeat, recorder), stop_serving)


def _located(config: Config) -> Config:
    """Return the config with the range that this node's pods have in a rootless pod network."""
    holder = RootlessNetwork.find(config.rootless_network, config.cluster_cidr, config.service_cidr)
    if holder is None:
        return config
    pods = holder.pods
    return replace(config, cluster_cidr=str(pods), pod_cidr=moved(config.pod_cidr, pods))


def _thawed(runtime: ContainerRuntime, config: Config) -> Freezer:
    (freezer := Freezer(runtime, config.data_dir)).thaw()
    return freezer


def _keep(tasks: asyncio.TaskGroup, name: str, run: Callable[[], Awaitable[None]]) -> None:
    """Start a loop that opens files, and so can fail on a host that is out of descriptors."""
    tasks.create_task(restarted(name, run), name=name)


def _with_simulator(
    actions: PodActions, client: ObjectsClient, informers: Informers, pods: Informer[Pod]
) -> PodActions:
    """Return the actions; for the fake runtime, with simulated probes and containers."""
    if actions.runtime.name != "fake":
        return actions
    from .pods.simulator import Simulator

    config = actions.config
    runtime = actions.runtime
    simulator = Simulator(config, runtime, client, informers, pods, actions.addresses)
    kind = InstantProber if config.skip_probe_delays else NoProber
    prober = kind(runtime, config.release, actions.prober.freezer)
    return replace(actions, prober=prober, simulator=simulator)


def _follow_dependencies(
    actions: PodActions,
    sources: Sources,
    client: ObjectsClient,
    informers: Informers,
    on_change: Callable[[str], None],
) -> None:
    """Have everything that a pod waits for call `on_change` with its UID."""
    sources.on_change = actions.volumes.on_change = actions.devices.on_change = on_change
    config = actions.config
    references = actions.references
    if not config.release.disables("ClusterTrustBundleProjection"):
        from .volumes.trust_bundles import TrustBundles

        references.trust_bundles = TrustBundles(informers, on_change)
    if not config.release.disables("PodCertificateRequest"):
        from .volumes.pod_certificates import PodCertificates

        references.certificates = PodCertificates(
            client, informers, actions.recorder, SystemClock(), config.node_name, on_change
        )


def _connect(
    heartbeat: Heartbeat,
    manager: PodManager,
    actions: PodActions,
    gate: PolicyGate,
    tokens: Tokens,
    annotations: dict[str, str | None],
    informers: Informers,
) -> None:
    def refresh_tokens(node: Node) -> None:
        for uid in tokens.follow(node, manager.running):
            manager.on_dependency_change(uid)

    name = heartbeat.node_ref.metadata.name
    devices = actions.devices
    own_node = informers.of(Node, field_selector=f"metadata.name={name}")
    heartbeat.watched_node = partial(own_node.get, "", name)
    heartbeat.has_csi_drivers = actions.volumes.drivers.has_any
    heartbeat.on_node, tokens.on_refreshed = refresh_tokens, heartbeat.poke
    heartbeat.annotations = lambda: {**annotations, **gate.annotations(), **tokens.annotations()}
    heartbeat.on_registered = manager.resync_static
    actions.prober.freezer.pods = manager.pods
    heartbeat.devices, devices.plugins.on_capacity = devices.plugins.counts, heartbeat.poke


def _running(shutdown: Shutdown, stop_serving: Drain) -> Running:
    async def drain() -> None:
        await shutdown.run()
        await stop_serving(DRAIN_GRACE_S / 2)

    return Running(drain=drain, drain_s=DRAIN_GRACE_S + shutdown.longest_s)
