"""The volume manager: sets up, mounts, updates and tears down the volumes of this node's pods.

Before each start of a container, `set_up` makes all volumes of its pod available on the node, and
`bind` returns that container's mounts. `refresh` updates the volumes of a running pod.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from functools import partial
from pathlib import Path

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.engine.host import container_files
from pybernetes.engine.host.privileges import is_root
from pybernetes.machinery import diagnosed_messages
from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import in_thread

from ..config import Config
from ..core.devices.cdi import Edits
from ..core.images.pull_secrets import logins_of
from ..core.pods.environment import ConfigError, NotMounted, References, secret_data
from ..core.pods.identity import fs_group, fs_group_policy
from ..core.volumes.contents import contents
from ..core.volumes.expansion import Expandable, expandable_volumes
from ..core.volumes.kinds import Content, Csi, Image, Local, Remote, Written, label
from ..core.volumes.mounts import devices, mounts, without_recursion
from ..core.volumes.pvc import setup_error, volume_error
from ..runtime.protocol import (
    BoundMount,
    ContainerConfig,
    ContainerRuntime,
    StartError,
    discard_event,
)
from . import disks, files, layers, ownership, paths, provisioned, remote
from .csi.driver import Driver
from .csi.mounter import CsiMounter
from .csi.registry import Registry
from .exclusive import ExclusiveVolumes
from .expander import Expander
from .metrics import VolumeMetrics
from .node_paths import NodePaths


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadyVolumes:
    """A pod's volumes, once they are set up on the node."""

    declared: Sequence[Content]
    """The volumes with the paths that the pod or the PV names."""
    resolved: Sequence[Content]
    """The same volumes, with the node's paths translated to the host's."""
    paths: Mapping[str, Path]
    """Where each volume is on the host, by its name."""


@dataclass(frozen=True, slots=True)
class ContainerVolumes:
    """The mounts and block devices of one container."""

    mounts: list[BoundMount] = field(default_factory=list)
    devices: Mapping[str, str] = field(default_factory=dict)


class PodVolumes:
    """Manages pod volumes from the state on disk; its in-memory state is only a cache."""

    def __init__(
        self,
        config: Config,
        client: ObjectsClient,
        runtime: ContainerRuntime,
        recorder: EventRecorder,
    ) -> None:
        self._config = config
        self._runtime = runtime
        self._recorder = recorder
        self._node_paths = NodePaths(config, runtime.name)
        self.drivers = Registry(client, config)
        self._csi = CsiMounter(client, config, self.drivers, runtime.owners)
        self.staging = self._csi.staging
        self._disks = disks.Disks(runtime.owners)
        self._exclusive = ExclusiveVolumes(config.data_dir)
        self.expander = Expander(client, recorder, config.node_name, self._expand)
        self._agent_started_at = SystemClock().now().replace(microsecond=0)
        self.metrics = VolumeMetrics(lambda name: self.driver(name) is not None)
        self.on_change: Callable[[str], None] = lambda _uid: None
        """Called with the UID of a pod whose volumes have become available or need an update."""
        self._uids_awaiting_driver: dict[str, set[str]] = {}
        """By the name of a CSI driver that has not registered yet."""
        self.drivers.on_driver = self._on_driver_registered
        self._last_written: dict[str, list[Written]] = {}
        """The files last written, by pod UID."""
        self._pinned_images: dict[str, set[str]] = {}
        """The image volumes whose layers the runtime keeps from being removed, by pod UID."""
        self._fs_group_applied: set[str] = set()
        """Pods whose `fsGroup` has been applied once; later syncs use OnRootMismatch."""
        self._mounted_pods: set[str] = set()
        """Pods whose volumes have all been mounted, apart from image volumes."""

    def driver(self, name: str) -> Driver | None:
        """Return a CSI driver of this node; None if it is not registered."""
        return self.drivers.find(name)

    def are_pending(self, pod: Pod) -> bool:
        """Whether the pod has volumes that this process has not mounted yet.

        The pull of an image volume does not count: a kubelet has created the sandbox by then.
        """
        return bool(pod.spec.volumes) and pod.metadata.uid not in self._mounted_pods

    async def set_up(
        self, pod: Pod, references: References, ip: str, container: Container | None = None
    ) -> ReadyVolumes:
        """Create, write and mount a pod's volumes on the node. Raises ConfigError or StartError.

        If this is for the start of a `container`, only its own image volumes are pulled.

        Kubernetes: `WaitForAttachAndMount`.
        """
        uid = pod.metadata.uid
        declared = self._resolve_contents(pod, references, ip, is_mounted=uid in self._last_written)
        is_new_pod = not _has_run(pod)
        self._acquire_exclusive(pod, declared, is_new_pod=is_new_pod)
        declared = [await self._ensure_pv_directory(pod, volume, references) for volume in declared]
        resolved = declared
        if self._node_paths.applies_to(declared):
            resolved = await in_thread(lambda: [*map(self._node_paths.locate, declared)])
            if self.are_pending(pod):
                await self._warn_of_hidden_paths(pod, declared)
        volume_paths = await self._prepare_on_host(pod, resolved)
        for volume in resolved:
            if isinstance(volume, Csi | Remote):
                with self.metrics.track_mount(uid, volume.name):
                    volume_paths[volume.name] = await self._mount_csi_or_nfs(pod, volume)
        for mount in expandable_volumes(pod, declared, references):
            await self.expander.follow(mount, is_new_pod=is_new_pod)
        if self.are_pending(pod):
            self._mounted_pods.add(uid)
            self.on_change(uid)  # the status shows the pod IP during the pulls that follow
        for volume in resolved:
            if isinstance(volume, Image) and (container is None or _mounts(container, volume)):
                with self.metrics.track_mount(uid, volume.name):
                    volume_paths[volume.name] = await self._mount_image(pod, volume, references)
        self.metrics.record_in_use(uid)
        return ReadyVolumes(declared=declared, resolved=resolved, paths=volume_paths)

    def _acquire_exclusive(
        self, pod: Pod, declared: Sequence[Content], *, is_new_pod: bool
    ) -> None:
        """Let a pod hold its ReadWriteOncePod volumes. Raises NotMounted."""
        for volume in declared:
            if isinstance(volume, Csi | Local) and volume.is_exclusive:
                try:
                    self._exclusive.acquire(pod.metadata.uid, volume, is_new_pod=is_new_pod)
                except (ConfigError, OSError) as error:
                    raise volume_error(volume, error) from error

    async def _warn_of_hidden_paths(self, pod: Pod, declared: Sequence[Content]) -> None:
        for path in await in_thread(self._node_paths.missed_paths, declared):
            text = diagnosed_messages.format_host_path_not_mounted(path)
            self._recorder.event(pod, "Warning", diagnosed_messages.HOST_PATH_NOT_MOUNTED, text)
        for path in await in_thread(self._node_paths.forbidden_paths, declared):
            text = (
                f"The node's user may not look up {path} on the host, so the pod gets the node's"
                " own path instead"
            )
            self._recorder.event(pod, "Warning", "HostPathReplaced", text)

    async def bind(
        self, pod: Pod, container: Container, variables: Mapping[str, str], volumes: ReadyVolumes
    ) -> ContainerVolumes:
        """Return a container's mounts of its pod's volumes. Raises ConfigError."""
        container_mounts = mounts(container, variables, volumes.resolved)
        if self._config.runtime == "fake":
            return ContainerVolumes()
        # Root makes submounts read-only itself; any other user needs the runtime for that.
        handlers = self._runtime.handlers
        if not (is_root() or any(handler.recursive_read_only_mounts for handler in handlers)):
            container_mounts = [*map(without_recursion, container_mounts)]
        pod_dir = self._pod_dir(pod)
        warnings: list[str] = []
        bound = await in_thread(
            files.bind,
            pod_dir,
            container.name,
            container_mounts,
            volumes.paths,
            warn=warnings.append,
            contents=volumes.resolved,
            owners=self._runtime.owners,
        )
        for text in warnings:
            self._recorder.event(pod, "Warning", "NoMountPropagation", text)
        # If the node has extra mounts below a volume's path, the container gets them too.
        if self._node_paths.applies_to(volumes.declared):
            bound = await in_thread(
                self._node_paths.add_nested, bound, container_mounts, volumes.declared
            )
        return ContainerVolumes(bound, devices(container, volumes.paths))

    async def bind_for_devices(self, edits: Edits) -> list[BoundMount]:
        """Return the mounts that a container's devices add. Raises OSError or ConfigError."""
        of_plugins = [
            await in_thread(self._node_paths.bind_for_plugin, mount)
            for mount in edits.plugin_mounts
        ]
        of_cdi = [BoundMount(mount.source, mount.target, mount.read_only) for mount in edits.mounts]
        return [*of_plugins, *of_cdi]

    async def refresh(self, pod: Pod, references: References, ip: str) -> None:
        """Bring the files of ConfigMaps and Secrets up to date. Raises ConfigError."""
        uid = pod.metadata.uid
        resolved = self._resolve_contents(pod, references, ip, is_mounted=True)
        self.metrics.record_in_use(uid)  # its containers are running
        self._acquire_exclusive(pod, resolved, is_new_pod=False)
        for mount in expandable_volumes(pod, resolved, references):
            await self.expander.follow(mount, is_new_pod=False)
        written = [
            volume for volume in resolved if isinstance(volume, Written) and not volume.error
        ]
        if self._last_written.get(uid) != written:
            await self._prepare_on_host(pod, written)
        for volume in resolved:
            if isinstance(volume, Csi):
                await self._mount_csi_or_nfs(pod, volume, again=True)
            elif isinstance(volume, Image) and volume.name not in self._pinned_images.get(uid, ()):
                target = self._pod_dir(pod) / volume.name
                if await in_thread(layers.is_mounted, target, self._runtime.owners):
                    await self._mount_image(pod, volume, references)  # pins it for a new agent

    async def clear_memory(self, pod: Pod) -> None:
        """Empty the memory-backed emptyDirs of a node that cannot mount them."""
        if is_root():
            return
        for volume in pod.spec.volumes:
            if volume.empty_dir is not None and volume.empty_dir.medium:
                await in_thread(container_files.remove, self._pod_dir(pod) / volume.name)

    def pods(self) -> set[str]:
        """Return the UIDs of all pods that have volumes on this node."""
        return files.pods(self._config.data_dir)

    async def release(self, uid: str) -> None:
        """Tear down the volumes of a terminated pod. Raises OSError.

        Unlike `remove`, this keeps the termination messages of the pod's containers.
        """
        await self._tear_down(uid, files.release)

    async def remove(self, uid: str) -> None:
        """Remove all volumes of a pod; persistent data is kept. Raises OSError."""
        await self._tear_down(uid, files.remove)
        self._fs_group_applied.discard(uid)
        self._mounted_pods.discard(uid)
        self._last_written.pop(uid, None)
        self._pinned_images.pop(uid, None)

    async def _tear_down(self, uid: str, remove_files: Callable[[Path], None]) -> None:
        pod_dir = files.root_of(self._config.data_dir, uid)
        await self.expander.forget(uid)
        await self._csi.unmount_all(pod_dir)
        await in_thread(remove_files, pod_dir)
        self.metrics.forget(uid)
        for waiter in self._exclusive.forget(uid):
            self.on_change(waiter)

    def _resolve_contents(
        self, pod: Pod, references: References, ip: str, *, is_mounted: bool
    ) -> list[Content]:
        """Describe each volume of a pod, using the objects that it references.

        Raises NotMounted if a volume is not available. But if the volumes are mounted already, a
        `Written` volume is returned with its `error` set, and keeps its old files.
        """
        resolved: list[Content] = []
        try:
            for content in contents(
                pod, references, self._config.node_ip, ip, is_mounted=is_mounted
            ):
                if isinstance(content, Written) and content.error:
                    self.metrics.record_unresolved(pod, index=len(resolved))
                    text = str(setup_error(content.name, ConfigError(content.error)))
                    self._recorder.event(pod, "Warning", "FailedMount", text)
                resolved.append(content)
        except NotMounted:
            self.metrics.record_unresolved(pod, index=len(resolved))
            raise
        finally:
            self.metrics.record_resolved(pod, resolved)
        return resolved

    async def _ensure_pv_directory(
        self, pod: Pod, content: Content, references: References
    ) -> Content:
        """Give a provisioned PV its directory, which the first mount creates. Raises NotMounted."""
        if not isinstance(content, Local):
            return content
        pv = references.persistent_volumes[content.volume]
        data_dir = self._config.data_dir
        if pv is None or not provisioned.is_managed(pv):
            return content

        def create(local: Local) -> tuple[Local, bool]:
            path = provisioned.locate(data_dir, pv)
            is_new = not path.exists()
            local = replace(local, path=str(path))
            paths.prepare_local_path(local)
            with suppress(OSError):  # on a full disk; the next mount tries again
                provisioned.mark_used(data_dir)
            return local, is_new

        try:
            content, is_new = await in_thread(create, content)
        except (ConfigError, OSError) as error:
            raise volume_error(content, error) from error
        # A PV that is older than this agent may have had data, for example before the cluster was
        # restored from a backup. So warn if its directory was missing.
        created_at = pv.metadata.creation_timestamp
        predates_agent = created_at is not None and created_at < self._agent_started_at
        if is_new and predates_agent:
            text = f'Volume "{label(content)}" starts empty: this node has never had its directory'
            self._recorder.event(pod, "Warning", "EmptyVolume", text)
        return content

    async def _prepare_on_host(self, pod: Pod, resolved: Sequence[Content]) -> dict[str, Path]:
        """Set up the volumes that are the host's directories, files or disks; return the paths."""
        uid = pod.metadata.uid
        group = fs_group(pod)
        policy = (
            ownership.ON_ROOT_MISMATCH if uid in self._fs_group_applied else fs_group_policy(pod)
        )
        written = [volume for volume in resolved if isinstance(volume, Written)]
        if self._config.runtime == "fake":  # fake containers read no files
            resolved = [volume for volume in resolved if volume not in written]
        pod_dir = self._pod_dir(pod)
        track_mount = partial(self.metrics.track_mount, uid)
        volume_paths = await in_thread(
            files.prepare,
            pod_dir,
            resolved,
            group,
            owners=self._runtime.owners,
            policy=policy,
            track_mount=track_mount,
        )
        for volume in resolved:
            if isinstance(volume, Local) and await in_thread(_is_disk, volume):
                try:
                    path = await self._disks.mount(volume, pod_dir / volume.name, group, policy)
                except (ConfigError, OSError) as error:
                    raise volume_error(volume, error) from error
                volume_paths[volume.name] = path
        self._last_written[uid] = written
        if group is not None:
            self._fs_group_applied.add(uid)
        return volume_paths

    async def _mount_image(self, pod: Pod, volume: Image, references: References) -> Path:
        """Mount an image volume and return its path. Raises StartError or NotMounted."""
        uid = pod.metadata.uid
        target = self._pod_dir(pod) / volume.name
        is_new = not await in_thread(layers.is_mounted, target, self._runtime.owners)
        names = [secret.name for secret in pod.spec.image_pull_secrets]
        logins = logins_of(secret_data(references, name, optional=True) for name in names)
        # No container is started: this config only tells the runtime which image to pull, and how.
        config = ContainerConfig(
            name=volume.name,
            attempt=0,
            image=volume.reference,
            pull_policy=volume.pull_policy if is_new else "IfNotPresent",
            logins=logins,
        )

        def emit(reason: str, message: str) -> None:
            type_ = "Normal" if reason in ("Pulling", "Pulled") else "Warning"
            self._recorder.event(pod, type_, reason, message)

        try:
            layer_dirs = await self._runtime.image_layers(
                uid, config, emit if is_new else discard_event
            )
        except StartError as error:
            error.image = volume.reference
            raise
        self._pinned_images.setdefault(uid, set()).add(volume.name)
        try:
            with self.metrics.count_image_mount():
                return await in_thread(layers.mount, layer_dirs, target, self._runtime.owners)
        except OSError as error:
            raise setup_error(volume.name, error) from error

    async def _mount_csi_or_nfs(
        self, pod: Pod, volume: Csi | Remote, *, again: bool = False
    ) -> Path:
        """Mount a CSI or NFS volume and return its path. Raises NotMounted or ApiError.

        With `again`, a mounted CSI volume is republished if its driver has `requiresRepublish`.
        """
        pod_dir = self._pod_dir(pod)
        try:
            if isinstance(volume, Remote):
                return await remote.mount(volume, pod_dir / volume.name)
            if self.driver(volume.driver) is None:
                # The pod is tried again as soon as the driver registers.
                self._uids_awaiting_driver.setdefault(volume.driver, set()).add(pod.metadata.uid)
            return await self._csi.mount(pod, volume, pod_dir, again=again)
        except NotMounted:
            raise
        except (ConfigError, OSError) as error:
            raise volume_error(volume, error) from error

    async def _expand(self, mount: Expandable, size: str) -> None:
        """Grow a mounted volume. Raises ExpansionError. Kubernetes: a plugin's `NodeExpand`."""
        pod_dir = self._pod_dir(mount.pod)
        if isinstance(mount.content, Csi):
            await self._csi.expand(mount.content, pod_dir, size)
            return
        volume = await in_thread(self._node_paths.locate, mount.content)
        assert isinstance(volume, Local)
        if await in_thread(_is_disk, volume):  # a directory or a raw device needs nothing
            await disks.expand(volume.path, pod_dir / volume.name)

    def _on_driver_registered(self, name: str) -> None:
        self.staging.retry_now(name)
        for uid in sorted(self._uids_awaiting_driver.pop(name, ())):
            self.on_change(uid)

    def _pod_dir(self, pod: Pod) -> Path:
        return files.root_of(self._config.data_dir, pod.metadata.uid)


def _has_run(pod: Pod) -> bool:
    """Return whether any container of a pod has been created, so that its volumes were mounted."""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    return any(status.container_id or status.restart_count for status in statuses)


def _mounts(container: Container, volume: Image) -> bool:
    return any(mount.name == volume.name for mount in container.volume_mounts)


def _is_disk(volume: Local) -> bool:
    """Return whether a local PV is a block device whose file system the pod wants."""
    return not volume.is_device and Path(volume.path).is_block_device()
