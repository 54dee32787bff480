"""The node heartbeat: updates the Node's status and renews its Lease.

The Lease is renewed on every heartbeat. The Node's status is written when it changes, when another
client has changed it (the node lifecycle controller, after missed heartbeats), and once a minute.
While nothing changes, most heartbeats neither read the Node nor measure the machine.
Source: kubelet, pkg/kubelet/kubelet_node_status.go.
"""

import asyncio
import platform
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import Node, NodeStatus
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.component.clock import Clock
from pybernetes.contracts import local_volumes, metrics_targets, node_agents
from pybernetes.linux import activation
from pybernetes.linux.netlink import Netlink
from pybernetes.linux.underlay import underlay_of
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import AlreadyExists, ApiError, NotFound
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.tasks import until_tick_s
from pybernetes.uninterrupted import in_new_thread

from ..boundaries import BUGS, contain_errors
from ..config import Config
from ..core.node import report
from ..core.node.conditions import conditions, events
from ..core.node.lease import LEASE_NAMESPACE, lease_patch
from ..core.node.registration import CloudNode, Registration, labels, taints
from ..core.node.report import Machine
from ..core.node.settings import Settings
from ..host.machine import measure
from ..runtime.protocol import ContainerRuntime
from ..volumes.csi.records import in_use
from ..volumes.provisioned import root_of
from .evictions import Evictions
from .host_ports import HostPorts

LEASE_BEATS = 4
"""The Lease duration in heartbeat intervals. Source: kubelet, 40 s for a 10 s interval."""
CHECK_INTERVAL_S: Final = 7.0
"""After this long a heartbeat measures the machine again, even if nothing is known to have changed.

The kubelet does so every 10 s.
"""
RETRY_S = 0.5
"""Retry delay after a failed heartbeat; short, to recover quickly from an outage."""
ANNOUNCEMENT_HOLD_S: Final = 30.0
"""The longest time for which a slow runtime or API server can delay `up` in `hold_announcement`."""
IMAGES_TTL_S: Final = 30.0
"""Maximum age of the cached image list. Source: kubelet, pkg/kubelet/images/image_gc_manager.go."""

log = get_logger("heartbeat")


@dataclass(slots=True)
class _LastReport:
    """The state last reported to the API server."""

    reported_at: datetime | None = None
    reachable: bool = True
    unschedulable: bool = False
    update_request_count: int = 0
    """The number of `request_update` calls that the last successful heartbeat has covered."""
    desired: Json | None = None
    """The status that was last sent."""
    stored: NodeStatus | None = None
    """That status as the API server stored it; an older one drops some fields."""


@dataclass(frozen=True, slots=True)
class _NodeCheck:
    """The last heartbeat that read and updated the Node.

    Later heartbeats only renew the Lease, as long as this check is recent and nothing has changed.
    """

    node: Node
    inputs: object
    """The count of update requests, the runtime's fault and the annotations at that time."""
    at_s: float


@dataclass(slots=True)
class _ImageCache:
    """The cached image list from the runtime."""

    trees: Sequence[Json] = ()
    fetched_at_s: float = float("-inf")


def _registration_of(config: Config, port: int) -> Registration:
    """Return the fields that the node registers with, from its flags."""
    annotations = {
        local_volumes.ROOT: str(root_of(config.data_dir)),
        "volumes.kubernetes.io/controller-managed-attach-detach": "true",
    }
    relayed_jobs = ",".join(target.job for target in metrics_targets.parse(config.metrics_targets))
    if relayed_jobs:
        annotations[node_agents.RELAYED_METRICS] = relayed_jobs
    cloud = CloudNode(node_ip=config.node_ip, machine_ip=config.external_ip, port=port)
    return Registration(
        name=config.node_name,
        architecture=platform.machine(),
        pod_cidr=config.pod_cidr,
        provider_id=config.provider_id,
        labels=labels(config.node_labels),
        taints=taints(config.register_with_taints),
        annotations=annotations,
        cloud=cloud if config.cloud_provider else None,
    )


class Heartbeat:
    """Registers the node and sends its heartbeats."""

    name = "node"
    """The heartbeat's name in the agent's progress report, for which `left` lists open work."""

    def __init__(
        self,
        client: ObjectsClient,
        config: Config,
        settings: Settings,
        runtime: ContainerRuntime,
        clock: Clock,
        recorder: EventRecorder,
        host_ports: HostPorts,
        evictions: Evictions,
    ) -> None:
        self._client = client
        self._config = config
        self._runtime = runtime
        self._clock = clock
        self._recorder = recorder
        self._host_ports = host_ports
        host_ports.on_change = self.request_update
        evictions.on_change = self.request_update
        self._settings = settings
        self._evictions = evictions
        self._not_ready_message = ""
        """The message that `not_ready` has set; "" if it was not called."""
        self._is_registered = False
        self._has_registered_once = asyncio.Event()
        self._is_announcement_held = False
        # The agent replaces the following callbacks when it connects its parts.
        self.on_registered: Callable[[], None] = lambda: None
        """Called after the first successful heartbeat, and after each API server outage."""
        self.on_node: Callable[[Node], None] = lambda _: None
        """Called with the Node at each heartbeat."""
        self.devices: Callable[[], Mapping[str, tuple[int, int]]] = dict
        """Returns capacity and allocatable of the resources of device plugins."""
        self.annotations: Callable[[], Mapping[str, str | None]] = dict
        """Returns additional annotations for the Node; None removes one."""
        self.watched_node: Callable[[], Node | None] = lambda: None
        """Returns the Node from a watch, which may be stale."""
        self.has_csi_drivers: Callable[[], bool] = lambda: False
        self._last_check: _NodeCheck | None = None
        self._update_requested = asyncio.Event()
        self._update_request_count = 0
        """The number of `request_update` calls so far."""
        client.progress.add(self)
        self._last_report = _LastReport()
        self._image_cache = _ImageCache()
        self._last_neighbors: dict[str, str] = {}
        """The last result of `_neighbors_annotation`, for when the network cannot be read."""
        self.node_ref = Node(metadata=ObjectMeta(name=config.node_name, uid=config.node_name))
        """The involved object of events; before 1.37, its UID is the node's name."""
        self._port = int(config.listen.rpartition(":")[2])
        self._registration = _registration_of(config, self._port)

    async def run(self) -> None:
        """Send heartbeats until cancelled, retrying quickly after errors."""
        self._recorder.event(self.node_ref, "Normal", "Starting", "Starting kubelet.")
        while True:
            self._update_requested.clear()
            update_request_count = self._update_request_count
            try:
                await self.beat()
            except ApiError as error:
                if self._last_report.reachable:
                    log.warning("heartbeat failed", reason=error.reason, message=error.message)
                self._last_report.reachable = False
                self._is_registered = False
                activation.notify(activation.NODE_NOT_READY)
                await asyncio.sleep(min(RETRY_S, self._config.heartbeat_s))
            else:
                self._last_report.reachable = True
                if not self._is_registered:
                    self._is_registered = True
                    self._has_registered_once.set()
                    self.on_registered()
                self._last_report.update_request_count = update_request_count
                self._announce_ready()
                self._client.progress.moved()
                with suppress(TimeoutError):
                    async with asyncio.timeout(until_tick_s(self._config.heartbeat_s)):
                        await self._update_requested.wait()

    async def hold_announcement(self, until: Callable[[], Awaitable[None]]) -> None:
        """Tell the supervisor that the node is ready only after `until`, so that `up` waits too.

        Heartbeats are sent meanwhile.
        """
        self._is_announcement_held = True
        await self._has_registered_once.wait()  # a worker may boot long before its control plane
        try:
            async with asyncio.timeout(ANNOUNCEMENT_HOLD_S):
                await until()
        except TimeoutError:
            log.warning("pods may show an outdated status", waited_s=ANNOUNCEMENT_HOLD_S)
        self._is_announcement_held = False
        self._announce_ready()

    def _announce_ready(self) -> None:
        if self._is_registered and not self._is_announcement_held:
            activation.notify(activation.NODE_READY)

    def left(self) -> Iterator[str]:
        """Yield a description if a status update is pending."""
        if self._update_request_count != self._last_report.update_request_count:
            yield "node status update pending"

    def not_ready(self, message: str) -> None:
        """Report the node as NotReady from now on."""
        self._not_ready_message = message
        self.request_update()

    def request_update(self) -> None:
        """Request an immediate status update."""
        self._update_request_count += 1
        self._update_requested.set()

    async def beat(self) -> None:
        """Renew the Lease, and first update the Node if it may be out of date. Raises ApiError."""
        check = self._last_check
        self._last_check = None  # after a failure, the next heartbeat checks again
        inputs = self._update_request_count, self._runtime.fault, self._changing_annotations()
        if check is not None and check.inputs == inputs and self._is_current(check):
            node = check.node
            self.on_node(node)
        else:
            check = None
            node = await self._ensure_node()
            if not self._config.release.predates("1.37"):
                meta = ObjectMeta(name=node.metadata.name, uid=node.metadata.uid)
                self.node_ref = Node(metadata=meta)
                self._evictions.node_ref = self.node_ref
            # The status needs files and the runtime, so it can fail. The Lease is renewed anyway,
            # because otherwise all pods would be evicted.
            with contain_errors("node status", passing=(ApiError, *BUGS)):
                await self._update_status(node)
                check = _NodeCheck(node, inputs=inputs, at_s=self._clock.monotonic_s())
        await self._renew_lease(node, self._clock.now())
        self._last_check = check

    def _is_current(self, check: _NodeCheck) -> bool:
        """Return whether a check is recent and the Node is unchanged.

        With CSI volumes this is never so, because `volumesInUse` must be reported promptly.
        """
        watched = self.watched_node()
        return (
            self._clock.monotonic_s() - check.at_s < CHECK_INTERVAL_S
            and watched is not None
            and watched.metadata.resource_version == check.node.metadata.resource_version
            and not (watched.status.volumes_in_use or self.has_csi_drivers())
        )

    def _changing_annotations(self) -> dict[str, str | None]:
        own_network = {node_agents.OWN_NETWORK: "true" if self._runtime.has_node_network else None}
        return {**self._host_ports.annotations(), **own_network, **self.annotations()}

    async def _update_status(self, node: Node) -> None:
        """Measure the machine, and write the Node's status if it is out of date.

        Kubernetes: `tryUpdateNodeStatus`.
        """
        machine = await in_new_thread(measure, self._config)
        now = self._clock.now()
        desired = await self._desired_status(machine, node)
        faults = [fault for fault in (self._runtime.fault, self._not_ready_message) if fault]
        node_conditions = conditions(report.health_of(self._evictions.pressures, faults), node, now)
        last = self._last_report
        # While the desired status is unchanged, the Node is compared with its stored form.
        stored = last.stored if last.desired == desired else None
        if report.needs_report(
            node, desired, node_conditions, reported_at=last.reported_at, now=now, stored=stored
        ):
            written = await self._client.patch(
                Node,
                self._config.node_name,
                report.patch(node, desired, node_conditions),
                patch_type=PatchType.STRATEGIC,
                subresource="status",
            )
            last.reported_at = now
            last.desired = desired
            last.stored = written.status
            self._emit_events(node, machine, node_conditions)

    async def _desired_status(self, machine: Machine, node: Node) -> Json:
        config = self._config
        runtime = self._runtime
        resources = report.with_devices(
            report.capacity_of(machine, self._settings, config.release), self.devices()
        )
        status = report.status(
            machine,
            report.with_extended(resources, node),
            node_name=config.node_name,
            node_ip=config.node_ip,
            external_ip=config.external_ip,
            port=self._port,
            runtime_version=f"{runtime.name}://{runtime.version}",
            release=config.release,
        )
        if config.cloud_provider:
            del status["addresses"]  # the cloud controller manager sets them
        volumes = await in_new_thread(in_use, config.data_dir)
        return status | {
            "images": await self._node_images(),
            "runtimeHandlers": report.handlers_of(runtime.handlers),
            "features": {"supplementalGroupsPolicy": runtime.supports_strict_groups},
            "volumesInUse": volumes,
            "volumesAttached": [{"name": name, "devicePath": ""} for name in volumes],
        }

    async def _node_images(self) -> Sequence[Json]:
        """Return the node's images, refreshing the cache when it has expired."""
        cache = self._image_cache
        now_s = self._clock.monotonic_s()
        if now_s - cache.fetched_at_s >= IMAGES_TTL_S:
            with suppress(ConnectionError):  # reported through `runtime.fault`
                images = await self._runtime.images()
                cache.trees = report.images_of(images, self._config.node_status_max_images)
                cache.fetched_at_s = now_s
        return cache.trees

    def _emit_events(self, node: Node, machine: Machine, node_conditions: Sequence[Json]) -> None:
        """Emit events for a reboot and for condition changes."""
        name = self._config.node_name
        reported_boot_id = node.status.node_info.boot_id
        if reported_boot_id not in ("", machine.boot_id):
            text = f"Node {name} has been rebooted, boot id: {machine.boot_id}"
            self._recorder.event(self.node_ref, "Warning", "Rebooted", text)
        for reason in events(node, node_conditions):
            self._emit_transition(reason)

    def _emit_transition(self, reason: str) -> None:
        text = f"Node {self._config.node_name} status is now: {reason}"
        self._recorder.event(self.node_ref, "Normal", reason, text)

    async def _ensure_node(self) -> Node:
        """Fetch and repair the Node; create it if it is missing and --register-node is set.

        Kubernetes: `tryRegisterWithAPIServer`.
        """
        name = self._config.node_name
        neighbors = self._neighbors_annotation()
        try:
            node = await self._client.get(Node, name)
        except NotFound:
            if not self._config.register_node:
                raise
            tree = self._registration.tree()
            initial_annotations = {
                key: value for key, value in self.annotations().items() if value is not None
            }
            tree["metadata"]["annotations"] |= initial_annotations | neighbors
            try:
                node = await self._client.create(Node, tree)
                log.info("node registered", node=name)
            except AlreadyExists:
                node = await self._client.get(Node, name)
        self.on_node(node)
        patch = self._registration.repair_patch(node, {**self._changing_annotations(), **neighbors})
        if patch:
            node = await self._client.patch(Node, name, patch)
        if node.spec.unschedulable != self._last_report.unschedulable:
            self._last_report.unschedulable = node.spec.unschedulable
            self._emit_transition(
                "NodeNotSchedulable" if node.spec.unschedulable else "NodeSchedulable"
            )
        return node

    def _neighbors_annotation(self) -> dict[str, str]:
        """Return the annotation with the addresses that this machine reaches without VXLAN.

        All proxies derive their path to this machine from it.
        """
        if not self._config.external_ip:
            return {}
        address = IPv4Address(self._config.external_ip)
        if self._config.vxlan == "always":
            return {node_agents.NEIGHBORS: str(IPv4Network(address))}
        try:
            with Netlink() as links:
                self._last_neighbors = {
                    node_agents.NEIGHBORS: str(underlay_of(links, address).network)
                }
        except OSError as error:
            log.warning("cannot read the machine's network", error=str(error))
        return self._last_neighbors

    async def _renew_lease(self, node: Node, now: datetime) -> None:
        """Renew the Lease, creating it if necessary."""
        name = self._config.node_name
        duration_s = max(1, round(self._config.heartbeat_s * LEASE_BEATS))
        tree = lease_patch(name, node.metadata.uid, duration_s, now)
        try:
            await self._client.patch(Lease, name, tree, LEASE_NAMESPACE)
        except NotFound:
            tree["metadata"] |= {"name": name, "namespace": LEASE_NAMESPACE}
            await self._client.create(Lease, tree, LEASE_NAMESPACE)
