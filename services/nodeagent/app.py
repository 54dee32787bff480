"""The composition root of the node agent: builds its parts, connects them and starts their tasks.

`start` is called by `__main__`, and by programs that embed an agent. Parts that need each other are
first built, and then connected by assigning callbacks.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import grpc

from pybernetes.api.core_v1 import Node, Pod, Service
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.service_channel import dial_api_server
from pybernetes.component import fault_directory
from pybernetes.component.clock import Clock, SystemClock, cluster_clock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.progress import Progress, serve_progress
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.run import DRAIN_GRACE_S
from pybernetes.component.run import Service as RunningService
from pybernetes.linux import activation
from pybernetes.linux.rootless_network import RootlessNetwork, relocate_subnet
from pybernetes.logs import get_logger
from pybernetes.uninterrupted import in_thread

from .boundaries import run_with_retries
from .cgroups.pods import PodGroups, open_groups
from .config import Config
from .core.node.settings import Settings
from .core.pods.restarts import Backoff
from .devices import drivers as dra
from .devices.pods import PodDevices
from .faults import power
from .faults.enforcer import OwnFaults
from .host import private_dirs
from .host.machine import allocatable_of
from .http.serve import Drain, serve
from .node.credentials import Credentials, credentials_of, renew_certs
from .node.evictions import Evictions
from .node.gaps import find_gaps, gap_annotations
from .node.heartbeat import Heartbeat
from .node.host_ports import HostPorts
from .node.image_gc import ImageGarbageCollector
from .node.plugins import Plugins
from .node.runtimes import create_runtime
from .node.settings import read_settings, with_file_settings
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

log = get_logger("app")


class _Shared(NamedTuple):
    """The configuration, connections and clocks that the agent's parts share."""

    config: Config
    settings: Settings
    """The KubeletConfiguration."""
    credentials: Credentials
    channel: grpc.aio.Channel
    client: ObjectsClient
    informers: Informers
    recorder: EventRecorder
    groups: PodGroups
    """The cgroups of the node's pods."""
    runtime: ContainerRuntime
    clock: Clock
    """The cluster's clock, which a test may advance."""
    real_clock: Clock
    """The host's clock, for certificates and tokens."""


class _PodParts(NamedTuple):
    """The parts that run the node's pods."""

    informer: Informer[Pod]
    manager: PodManager
    actions: PodActions
    freezer: Freezer
    gate: PolicyGate
    tokens: Tokens
    local_volumes: LocalVolumes
    plugins: Plugins


async def start(
    config: Config,
    tasks: asyncio.TaskGroup,
    resources: AsyncExitStack,
    extension: Extension | None = None,
) -> RunningService:
    """Start the container runtime, the pod manager, the heartbeat and the kubelet API."""
    is_standby = fault_directory.read(config.node_faults).is_down(config.node_name)
    if not is_standby:
        await power.boot(config)
    shared = await _open_shared(config, tasks, resources)
    config = shared.config
    client = shared.client
    runtime = shared.runtime
    freezer = Freezer(runtime, config.data_dir)
    faults = OwnFaults(config, runtime, client.gate, freezer, is_standby=is_standby)
    await resources.enter_async_context(faults.serving(tasks))
    if is_standby:
        activation.notify(activation.SERVING)
        return RunningService()
    pod_parts = _build_pod_parts(shared, freezer, tasks, extension)
    manager = pod_parts.manager
    actions = pod_parts.actions
    _connect_faults(faults, pod_parts)

    await runtime.start(manager.on_change)
    runtime.gaps = await in_thread(find_gaps, config, runtime)
    annotations = {**shared.credentials.annotations(), **await enforce_size(shared.groups, runtime)}
    server = RpcServer(config.listen, shared.credentials.serving)
    serve_progress(client.progress, server)
    statistics = _build_statistics(shared, manager)
    evictions = _build_evictions(shared, statistics, manager)
    manager.host = partial(evictions.host, supports_strict_groups=runtime.supports_strict_groups)
    stop_serving = await serve(
        settings=shared.settings,
        actions=actions,
        pods=manager,
        statistics=statistics,
        evictions=evictions,
        credentials=shared.credentials,
        rpc=server,
        client=client,
        clock=shared.real_clock,
        tasks=tasks,
    )

    shared.informers.start()
    tasks.create_task(client.watches.report(server.health), name="stale-watches")
    _start_pod_tasks(shared, pod_parts, tasks)

    host_ports = HostPorts(manager.pods, actions.addresses, shares_network=runtime.shares_network)
    if extension is not None:
        host_ports.fixed = extension.host_ports
        reporter = MirrorReporter(actions, client)
        tasks.create_task(extension.run(pod_parts.informer, reporter), name="extension")
    heartbeat = _build_heartbeat(shared, host_ports, evictions)
    _connect_heartbeat(heartbeat, pod_parts, annotations=annotations, informers=shared.informers)
    pod_parts.freezer.pods = manager.pods
    tasks.create_task(evictions.run(), name="evictions")
    _keep_running(tasks, "cgroups", partial(shared.groups.run, manager.pods))
    tasks.create_task(heartbeat.hold_announcement(manager.wait_readiness_checked), name="announce")
    tasks.create_task(heartbeat.run(), name="heartbeat")
    rotate_certificates = partial(
        renew_certs, shared.credentials, config, client, shared.channel, shared.real_clock
    )
    _keep_running(tasks, "certificates", rotate_certificates)
    shutdown = Shutdown(config, shared.settings, manager, heartbeat, shared.recorder)
    return _service_handle(shutdown, stop_serving)


async def _open_shared(
    config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack
) -> _Shared:
    """Complete the configuration, and open the API connection, the cgroups and the runtime."""
    clock = cluster_clock()
    real_clock = SystemClock()
    ids = SystemIds()
    progress = Progress()
    private_dirs.protect(config)

    credentials = await credentials_of(config, real_clock)
    config = credentials.apply_to(config)
    channel = dial_api_server(config.apiserver, credentials.client)
    await resources.enter_async_context(channel)
    client = ObjectsClient(channel, field_manager="nodeagent", progress=progress)

    config = _with_rootless_ranges(config)
    settings = read_settings(config.config, config.waits)
    config = with_file_settings(config, settings)

    groups = open_groups(config, settings)
    resources.callback(groups.release)
    if groups.disabled_reason:
        log.warning(
            "this node has no cgroups, so CPU limits are not enforced", why=groups.disabled_reason
        )
    runtime = await create_runtime(config, clock, settings, groups)
    resources.push_async_callback(runtime.close)
    return _Shared(
        config=config,
        settings=settings,
        credentials=credentials,
        channel=channel,
        client=client,
        recorder=EventRecorder(
            client, component="kubelet", clock=clock, ids=ids, host=config.node_name
        ),
        informers=Informers(client, tasks, managed_fields=False),
        groups=groups,
        runtime=runtime,
        clock=clock,
        real_clock=real_clock,
    )


def _with_rootless_ranges(config: Config) -> Config:
    """Return the config with the range that this node's pods have in a rootless pod network."""
    network = RootlessNetwork.find(
        config.rootless_network, config.cluster_cidr, config.service_cidr
    )
    if network is None:
        return config
    pod_range = network.pods
    return replace(
        config, cluster_cidr=str(pod_range), pod_cidr=relocate_subnet(config.pod_cidr, pod_range)
    )


def _build_pod_parts(
    shared: _Shared, freezer: Freezer, tasks: asyncio.TaskGroup, extension: Extension | None
) -> _PodParts:
    """Build and connect the parts that run pods, and thaw the pods that were left frozen."""
    config = shared.config
    client = shared.client
    informers = shared.informers
    freezer.thaw()  # the previous agent may have died while pods were frozen
    pods = informers.of(Pod, field_selector=f"spec.nodeName={config.node_name}")
    services = informers.of(Service)
    local_volumes = LocalVolumes(client, informers, config, freezer, shared.recorder)
    sources = Sources(informers)
    tokens = Tokens(client, shared.real_clock)
    allocatable = allocatable_of(config, shared.settings)
    references = ReferenceReader(client, services, tokens, sources, allocatable)
    gate = PolicyGate(config, shared.runtime, client)
    actions = _build_actions(shared, references, freezer, gate)
    actions = _with_simulator(actions, client, informers, pods)
    manager = PodManager(pods, actions, client, shared.clock, tasks, extension)
    sources.on_change = manager.on_source_change
    _connect_dependencies(actions, client, informers, manager.on_dependency_change)
    plugins = Plugins(
        config, {csi.TYPE: actions.volumes.drivers, dra.TYPE: actions.devices.drivers}
    )
    return _PodParts(
        informer=pods,
        manager=manager,
        actions=actions,
        freezer=freezer,
        gate=gate,
        tokens=tokens,
        local_volumes=local_volumes,
        plugins=plugins,
    )


def _build_actions(
    shared: _Shared, references: ReferenceReader, freezer: Freezer, gate: PolicyGate
) -> PodActions:
    config = shared.config
    backoff_max_s = int(shared.settings.crash_loop_back_off.max_container_restart_period)
    return PodActions(
        config=config,
        runtime=shared.runtime,
        prober=Prober(shared.runtime, config.release, freezer, config.waits.first_probe_max_s),
        references=references,
        volumes=PodVolumes(config, shared.client, shared.runtime, shared.recorder),
        devices=PodDevices(shared.client, config),
        recorder=shared.recorder,
        addresses=AddressPool(config.pod_cidr),
        groups=shared.groups,
        policies=gate,
        backoff=Backoff(max_s=backoff_max_s),
        resync_s=shared.settings.resync_s(),
        seccomp_default=shared.settings.seccomp_default,
    )


def _build_statistics(shared: _Shared, manager: PodManager) -> Statistics:
    return Statistics(
        shared.config, shared.runtime, shared.groups, manager.pods, shared.clock, manager.observed
    )


def _build_evictions(shared: _Shared, statistics: Statistics, manager: PodManager) -> Evictions:
    return Evictions(
        config=shared.config,
        settings=shared.settings,
        statistics=statistics,
        images=ImageGarbageCollector(shared.config, shared.settings, shared.runtime, shared.clock),
        workers=manager.workers,
        recorder=shared.recorder,
        clock=shared.clock,
    )


def _build_heartbeat(shared: _Shared, host_ports: HostPorts, evictions: Evictions) -> Heartbeat:
    return Heartbeat(
        client=shared.client,
        config=shared.config,
        settings=shared.settings,
        runtime=shared.runtime,
        clock=shared.clock,
        recorder=shared.recorder,
        host_ports=host_ports,
        evictions=evictions,
    )


def _start_pod_tasks(shared: _Shared, pod_parts: _PodParts, tasks: asyncio.TaskGroup) -> None:
    manager = pod_parts.manager
    actions = pod_parts.actions
    _keep_running(tasks, "runtime-events", shared.runtime.run_events)
    tasks.create_task(shared.recorder.run(), name="events")
    tasks.create_task(manager.run(), name="pods")
    read_manifests = partial(follow_static, shared.config, shared.settings, manager.follow_static)
    _keep_running(tasks, "static-pods", read_manifests)
    tasks.create_task(pod_parts.local_volumes.run(), name="local-volumes")
    _keep_running(tasks, "plugins", pod_parts.plugins.run)
    tasks.create_task(actions.devices.run(), name="devices")
    tasks.create_task(actions.volumes.drivers.run(shared.informers), name="csi-limits")
    tasks.create_task(actions.volumes.expander.run(), name="volume-expander")
    tasks.create_task(actions.volumes.staging.run(), name="volume-unstager")


def _keep_running(tasks: asyncio.TaskGroup, name: str, run: Callable[[], Awaitable[None]]) -> None:
    """Start a loop, and restart it after each error that is not a bug.

    This is for loops that open files, which can fail on a host that is out of descriptors.
    """
    tasks.create_task(run_with_retries(name, run), name=name)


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
    prober_class = InstantProber if config.skip_probe_delays else NoProber
    # Differs: these probes reach no program, so waiting for a tick could expose no fault.
    prober = prober_class(runtime, config.release, actions.prober.freezer, first_probe_max_s=0)
    return replace(actions, prober=prober, simulator=simulator)


def _connect_dependencies(
    actions: PodActions,
    client: ObjectsClient,
    informers: Informers,
    on_change: Callable[[str], None],
) -> None:
    """Make each part that a pod may wait for call `on_change` with that pod's UID.

    Two such parts are created here, unless the emulated Kubernetes release lacks their feature.
    """
    actions.volumes.on_change = on_change
    actions.devices.on_change = on_change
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


def _connect_faults(faults: OwnFaults, pod_parts: _PodParts) -> None:
    faults.pods = pod_parts.manager.pods
    faults.pod_ips = pod_parts.actions.addresses.by_pod
    pod_parts.actions.prober.socket_for = faults.socket_for
    if simulator := pod_parts.actions.simulator:
        simulator.pause_gate = pod_parts.freezer.node_gate


def _connect_heartbeat(
    heartbeat: Heartbeat,
    pod_parts: _PodParts,
    annotations: dict[str, str | None],
    informers: Informers,
) -> None:
    """Connect the heartbeat to the parts that contribute to the Node object or depend on it."""
    manager = pod_parts.manager
    actions = pod_parts.actions
    gate = pod_parts.gate
    tokens = pod_parts.tokens

    def refresh_tokens(node: Node) -> None:
        """Sync the pods that need new tokens, because an annotation of the Node asks for that."""
        for uid in tokens.follow(node, manager.running):
            manager.on_dependency_change(uid)

    name = heartbeat.node_ref.metadata.name
    devices = actions.devices
    own_node = informers.of(Node, field_selector=f"metadata.name={name}")
    heartbeat.watched_node = partial(own_node.get, "", name)
    heartbeat.has_csi_drivers = actions.volumes.drivers.has_any
    actions.volumes.staging.on_use_changed = heartbeat.request_update
    heartbeat.on_node = refresh_tokens
    tokens.on_refreshed = heartbeat.request_update
    heartbeat.annotations = lambda: {
        **annotations,
        **gap_annotations(actions.runtime, gate.annotations()),
        **tokens.annotations(),
    }
    heartbeat.on_registered = manager.resync_static
    heartbeat.devices = devices.plugins.counts
    devices.plugins.on_capacity = heartbeat.request_update


def _service_handle(shutdown: Shutdown, stop_serving: Drain) -> RunningService:
    """Return the service's handle. Its drain runs the node shutdown, then stops the kubelet API."""

    async def drain() -> None:
        await shutdown.run()
        await stop_serving(DRAIN_GRACE_S / 2)

    return RunningService(drain=drain, drain_s=DRAIN_GRACE_S + shutdown.longest_s)
