"""The device manager: the devices of device plugins, and the containers that have them.

Source: kubelet, pkg/kubelet/cm/devicemanager.
"""

import asyncio
import socket
from collections.abc import Callable, Iterator, Sequence
from dataclasses import field
from pathlib import Path
from typing import Final, Protocol

import msgspec

from pybernetes.api.core_v1 import Pod, ResourceStatus
from pybernetes.linux.files import replace_file
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.deviceplugin import v1beta1_pb2 as pb
from pybernetes.uninterrupted import in_thread

from ..core.devices import allocation, cdi
from ..core.devices.allocation import Allocation, Request
from ..core.pods.environment import ConfigError
from ..runtime.protocol import Rejected, StartError
from .plugin_rpc import Plugin, PluginError, Registration

PLUGIN_GRACE_S: Final = 300.0
"""How long a disconnected plugin's devices count as capacity. Source: endpointStopGracePeriod."""


class Node(Protocol):
    """The device manager's callbacks into the node agent."""

    on_pod: Callable[[str], None]
    """Wakes the worker of the pod with this UID."""
    on_capacity: Callable[[], None]
    """Requests an update of the Node's capacity."""
    is_leaving: Callable[[str], bool]
    """Returns whether the pod with this UID is about to release its devices."""


@dataclass(slots=True)
class _Resource:
    """One extended resource."""

    plugin: Plugin | None = None
    """The connected plugin; set from its first device list until it disconnects."""
    devices: dict[str, bool] = field(default_factory=dict)
    """Device health by ID, from the plugin's last device list; empty before the first list."""
    task: asyncio.Task[None] | None = None
    """The task that runs `_watch` for the plugin."""

    def healthy(self) -> set[str]:
        return {id for id, is_healthy in self.devices.items() if is_healthy}


class _Checkpoint(msgspec.Struct, frozen=True):
    """What is saved to disk: the names of the resources, and the allocations by pod UID."""

    resources: tuple[str, ...] = ()
    pods: dict[str, tuple[Allocation, ...]] = {}


class PluginDevices:
    """Allocates each device to one pod, and checkpoints the allocations across restarts."""

    _tasks: asyncio.TaskGroup
    """The group of the `_watch` tasks; `serve` sets it."""

    def __init__(self, checkpoint: Path, node: Node) -> None:
        self._checkpoint_path = checkpoint
        self._node = node
        saved = _Checkpoint()
        if checkpoint.exists():
            saved = msgspec.json.decode(checkpoint.read_bytes(), type=_Checkpoint)
        self._resources = {name: _Resource() for name in saved.resources}
        self._allocations = dict(saved.pods)
        self._waiting_uids: set[str] = set()
        """The UIDs of the pods to wake when devices change or are released."""
        self._allocating = asyncio.Lock()
        self._saving = asyncio.Lock()

    async def serve(
        self, directory: str, listener: socket.socket, first: socket.socket | None
    ) -> None:
        """Accept plugins and watch their devices until cancelled.

        `first` is a connection that has already been accepted from `listener`.
        """
        async with asyncio.TaskGroup() as self._tasks:
            await Registration(directory, self._on_registered).serve(listener, first)

    def counts(self) -> dict[str, tuple[int, int]]:
        """Return capacity and allocatable of each resource."""
        return {
            name: (len(resource.devices), len(resource.healthy()) if resource.plugin else 0)
            for name, resource in self._resources.items()
        }

    def pods(self) -> set[str]:
        """Return the uids of all pods that have devices."""
        return set(self._allocations)

    def health(self, uid: str) -> Iterator[tuple[str, ResourceStatus]]:
        """Yield the last reported health of a pod's devices, with their containers' names.

        Devices count as healthy until their plugin has listed them.
        """
        for assigned in self._allocations.get(uid, ()):
            state = self._resources[assigned.resource]
            is_listed = state.plugin is not None or bool(state.devices)
            healthy = state.healthy() if is_listed else assigned.ids
            yield assigned.container, allocation.health(assigned, healthy)

    def _require_plugins(self, pod: Pod) -> None:
        """Raise Rejected if a kubelet would not admit a pod, because a plugin is disconnected.

        Kubernetes: `devicesToAllocate`.
        """
        has_devices = pod.metadata.uid in self._allocations
        for request in allocation.requests(pod, self._resources):
            state = self._resources[request.resource]
            # A kubelet admits a pod once, and again after its own restart, which empties `devices`.
            is_admitted = has_devices and bool(state.devices)
            if state.plugin is None and not is_admitted:
                cause = "no healthy devices present; cannot allocate unhealthy devices"
                raise Rejected(_rejection_message(f"{cause} {request.resource}"))

    async def allocate(self, pod: Pod) -> None:
        """Give all containers of a pod their devices, or none.

        Raises Rejected if the pod must fail, or StartError if it should wait and try again.
        """
        uid = pod.metadata.uid
        needed = [*allocation.requests(pod, self._resources)]
        if not needed:
            return
        self._require_plugins(pod)
        async with self._allocating:
            try:
                plugins = {
                    request.resource: self._connected_plugin(request.resource) for request in needed
                }
                if uid not in self._allocations:
                    self._allocations[uid] = await self._allocate_all(needed, plugins)
            except PluginError as error:
                if not error.is_temporary:
                    raise Rejected(_rejection_message(str(error))) from error
                self._waiting_uids.add(uid)
                raise StartError("FailedCreatePodSandBox", str(error)) from error
        await self._save_checkpoint()

    async def add_edits(self, uid: str, container: str, edits: cdi.Edits) -> None:
        """Prepare a container's devices for its start. Raises ConfigError.

        The device files, mounts and variables that their plugins ask for are added to `edits`.
        """
        for assigned in self._allocations.get(uid, ()):
            if assigned.container != container:
                continue
            try:
                if assigned.needs_pre_start:
                    await self._connected_plugin(assigned.resource).pre_start(assigned.ids)
            except PluginError as error:
                self._waiting_uids.add(uid)
                text = f"device plugin PreStartContainer rpc failed with err: {error}"
                raise ConfigError(text) from error
            _add_edits(edits, pb.ContainerAllocateResponse.FromString(assigned.response))

    async def release(self, uid: str) -> None:
        """Free the devices of a pod whose containers have all terminated and will not restart."""
        self._waiting_uids.discard(uid)
        if self._allocations.pop(uid, None) is not None:
            await self._save_checkpoint()
            self._wake_waiting_pods()

    def _connected_plugin(self, resource: str) -> Plugin:
        state = self._resources[resource]
        if state.plugin is None:
            text = f"the device plugin of {resource} is not registered"
            raise PluginError(text, is_temporary=True)
        return state.plugin

    async def _allocate_all(
        self, needed: Sequence[Request], plugins: dict[str, Plugin]
    ) -> tuple[Allocation, ...]:
        """Choose devices for a pod's requests, and allocate them. Raises PluginError."""
        free = self._free_devices(needed, is_ignored=lambda _uid: False)
        if message := allocation.shortage(needed, free):
            # The scheduler does not count a pod that was force-deleted, but it may still run. If
            # such pods will free enough devices, this pod waits instead of being rejected.
            free_soon = self._free_devices(needed, is_ignored=self._node.is_leaving)
            raise PluginError(message, is_temporary=not allocation.shortage(needed, free_soon))
        # The devices of init containers can be used again by the containers after them.
        reusable_by_resource: dict[str, set[str]] = {name: set() for name in free}
        allocations = []
        for request in needed:
            plugin = plugins[request.resource]
            reusable = reusable_by_resource[request.resource]
            available = free[request.resource]
            # The plugin is asked which devices it prefers only if the reusable ones are too few.
            preferred: Sequence[str] = ()
            if len(reusable) < request.count:
                preferred = await plugin.preferred(request.count, reusable, available)
            ids = allocation.choose(request.count, reusable, preferred, available)
            available.difference_update(ids)
            if request.is_temporary:  # an init container gives its devices back when it exits
                reusable.update(ids)
            else:
                reusable.difference_update(ids)
            response = await plugin.allocate(ids)
            pre_start = plugin.options.pre_start_required
            allocations.append(
                Allocation(
                    container=request.container,
                    resource=request.resource,
                    ids=ids,
                    response=response,
                    needs_pre_start=pre_start,
                )
            )
        return tuple(allocations)

    def _free_devices(
        self, needed: Sequence[Request], is_ignored: Callable[[str], bool]
    ) -> dict[str, set[str]]:
        """Return, by resource, the healthy devices that belong to no pod or to an ignored one."""
        free = {request.resource: self._resources[request.resource].healthy() for request in needed}
        for uid, allocations in self._allocations.items():
            if is_ignored(uid):
                continue
            for assigned in allocations:
                if assigned.resource in free:
                    free[assigned.resource].difference_update(assigned.ids)
        return free

    async def _on_registered(self, plugin: Plugin) -> None:
        """Watch the newly registered plugin of a resource, replacing the previous plugin."""
        state = self._resources.setdefault(plugin.resource, _Resource())
        await self._save_checkpoint()
        if state.task is not None:
            state.task.cancel()
        state.plugin = None
        state.task = self._tasks.create_task(self._watch(state, plugin), name=plugin.resource)

    async def _watch(self, state: _Resource, plugin: Plugin) -> None:
        """Follow a plugin's device list; drop its devices some time after it disconnects."""
        try:
            async for devices in plugin.watch():
                if state.plugin is None or devices != state.devices:
                    state.plugin = plugin
                    state.devices = devices
                    self._on_resource_change(plugin.resource)
        finally:
            await plugin.close()
        state.plugin = None
        self._on_resource_change(plugin.resource)
        await asyncio.sleep(PLUGIN_GRACE_S)
        state.devices = {}
        self._on_resource_change(plugin.resource)

    def _pods_using(self, name: str) -> list[str]:
        return [
            uid
            for uid, allocations in self._allocations.items()
            if any(assigned.resource == name for assigned in allocations)
        ]

    def _on_resource_change(self, name: str) -> None:
        self._node.on_capacity()
        # Wake the pods that use the resource too, since their status shows the devices' health.
        self._waiting_uids.update(self._pods_using(name))
        self._wake_waiting_pods()

    def _wake_waiting_pods(self) -> None:
        waiting = self._waiting_uids
        self._waiting_uids = set()
        for uid in sorted(waiting):
            self._node.on_pod(uid)

    async def _save_checkpoint(self) -> None:
        async with self._saving:
            data = msgspec.json.encode(_Checkpoint(tuple(self._resources), self._allocations))
            await in_thread(replace_file, self._checkpoint_path, data, 0o600)


def _rejection_message(message: str) -> str:
    return f"Allocate failed due to {message}, which is unexpected"


def _add_edits(edits: cdi.Edits, response: pb.ContainerAllocateResponse) -> None:
    """Add what a plugin asks for to `edits`, the changes to make to a container's configuration."""
    edits.default_env.update(response.envs)
    edits.annotations.update(response.annotations)
    edits.devices.update({device.container_path: device.host_path for device in response.devices})
    edits.plugin_mounts += [
        cdi.HostPath(mount.host_path, mount.container_path, mount.read_only)
        for mount in response.mounts
    ]
    edits.names += [device.name for device in response.cdi_devices]
    edits.names += allocation.cdi_names(response.annotations)
