"""Expands the volumes of this node's pods, and reports the result on their PVCs.

A new pod waits for a pending expansion, as the last step of its mount. A volume that is already
mounted is expanded in the background, so that no restart of a container waits for it.

What this module remembers about a volume is lost when the agent restarts, as in a kubelet.

Source: Kubernetes pkg/volume/util/operationexecutor (operation_generator.go, node_expander.go).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import field
from typing import Final

from pybernetes.api.core_v1 import PersistentVolumeClaim
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.component.clock import SystemClock
from pybernetes.component.workqueue import WorkQueue
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..boundaries import contain_errors
from ..core.pods.environment import NotMounted
from ..core.volumes import expansion
from ..core.volumes.expansion import Attempt, Cause, Expandable, ExpansionError
from . import background

POLL_S: Final = 1.0
"""How often a PVC is read while an expansion waits for it. A node may not watch PVCs."""

Plugin = Callable[[Expandable, str], Awaitable[None]]
"""Grows a mounted volume to a size. Raises ExpansionError."""

log = get_logger("volume-expander")


@dataclass(slots=True)
class _Volume:
    """What the node knows about one PV, for as long as a pod refers to it."""

    size: str
    """The size on this node. The PVC's status can show more, if another node has expanded it."""
    pods: set[str] = field(default_factory=set)
    mounts: dict[str, Expandable] = field(default_factory=dict)
    """By the UID of each pod that has finished mounting it; the latest information is last."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held during an expansion, so that no second one and no teardown begins."""
    is_queued: bool = False
    """Whether the background work has it, which may be waiting out a backoff."""
    failures: int = 0
    """How many expansions in the background have failed in a row."""
    had_final_error: bool = False
    needs_remount: bool = False
    """Whether the driver has refused to expand it while it is in use."""

    def mount_to_expand(self) -> Expandable | None:
        """Return a mount through which to expand it now. Kubernetes: `volumeNeedsExpansion`."""
        writable = (mount for mount in reversed(self.mounts.values()) if not mount.read_only)
        mount = next(writable, None)
        if mount is None or self.needs_remount or not mount.is_larger_than(self.size):
            return None
        return mount

    def delay_s(self) -> float:
        """Return how long to wait before the next try."""
        if not self.failures:
            return POLL_S
        return background.backoff_s(self.failures)


class Expander:
    """Expands the PVs that this node's pods have mounted."""

    name = "volume-expander"

    def __init__(
        self, client: ObjectsClient, recorder: EventRecorder, node_name: str, plugin: Plugin
    ) -> None:
        self._client = client
        self._recorder = recorder
        self._node_name = node_name
        self._plugin = plugin
        self._volumes: dict[str, _Volume] = {}
        """By the PV's name."""
        self._queue: WorkQueue[str] = WorkQueue(moved=client.progress.moved)
        client.progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the PVs that are being expanded."""
        yield from self._queue.left()

    async def follow(self, mount: Expandable, *, is_new_pod: bool) -> None:
        """Take note of a mounted volume and its PV's size. Raises NotMounted for a new pod."""
        uid = mount.pod.metadata.uid
        name = mount.content.volume
        volume = self._volumes.setdefault(name, _Volume(expansion.size_of(mount.pvc)))
        volume.pods.add(uid)
        if is_new_pod and uid not in volume.mounts:
            await self._expand_during_mount(volume, mount)
        volume.mounts.pop(uid, None)
        volume.mounts[uid] = mount
        if volume.mount_to_expand() is not None and not volume.is_queued:
            volume.is_queued = True
            self._queue.add(name)

    async def forget(self, uid: str) -> None:
        """Stop using a pod's mounts, once the expansions of its volumes have ended."""
        for name, volume in [*self._volumes.items()]:
            if uid in volume.pods:
                async with volume.lock:
                    volume.mounts.pop(uid, None)
                    volume.pods.discard(uid)
                    if not volume.pods:
                        self._volumes.pop(name, None)

    async def run(self) -> None:
        """Expand mounted volumes until cancelled."""
        await background.work_on(self._queue, self._work)

    async def _work(self, name: str) -> None:
        volume = self._volumes.get(name)
        if volume is not None:
            is_done = False
            with contain_errors("volume expansion", volume=name):
                is_done = await self._expand_in_use(volume)
            volume.is_queued = not is_done and volume.mount_to_expand() is not None
            if volume.is_queued:
                self._queue.recheck_after(name, volume.delay_s())
        self._queue.done(name)

    async def _expand_in_use(self, volume: _Volume) -> bool:
        """Try once to expand a mounted volume; return whether it needs no further try.

        Kubernetes: `GenerateExpandInUseVolumeFunc`, which never stops if a driver has rounded up.
        """
        async with volume.lock:
            mount = volume.mount_to_expand()
            if mount is None:
                return True
            volume.failures += 1  # until it has succeeded, so that every error backs off
            try:
                pvc = await self._read_pvc(mount)
                if expansion.is_complete(pvc, pv_size=mount.pv_size, node_size=volume.size):
                    new_size = volume.size
                else:
                    new_size = await self._expand(volume, mount, pvc)
            except ExpansionError as error:
                name = mount.content.volume
                text = f'NodeExpandVolume.NodeExpandVolume failed for volume "{name}" : {error}'
                self._recorder.event(mount.pod, "Warning", "VolumeResizeFailed", text)
                return False
            volume.failures = 0
            volume.size = new_size or volume.size
            # If a sync has seen the PV grow again meanwhile, the next try follows that.
            latest = volume.mount_to_expand() or mount
            return bool(new_size) and latest.pv_size == mount.pv_size

    async def _expand_during_mount(self, volume: _Volume, mount: Expandable) -> None:
        """Finish a pending expansion. Raises NotMounted. Kubernetes: `expandVolumeDuringMount`."""
        name = mount.content.volume
        if not mount.is_larger_than(expansion.size_of(mount.pvc)):
            return
        if mount.read_only:
            prefix = f'MountVolume.NodeExpandVolume failed for volume "{name}"'
            text = f"{prefix} requested read-only file system"
            for subject in (mount.pod, mount.pvc):
                self._recorder.event(subject, "Warning", "FileSystemResizeFailed", text)
            return
        try:
            async with volume.lock:
                pvc = await self._read_pvc(mount)
                if mount.is_larger_than(expansion.size_of(pvc)):
                    await self._expand(volume, mount, pvc)
        except ExpansionError as error:
            prefix = f'MountVolume.Setup failed while expanding volume for volume "{name}"'
            raise NotMounted(f"{prefix} : {error}") from error

    async def _expand(self, volume: _Volume, mount: Expandable, pvc: PersistentVolumeClaim) -> str:
        """Return the volume's new size, or "" if it has to wait. Raises ExpansionError.

        Kubernetes: `expandOnPlugin`, `legacyCallNodeExpandOnPlugin`.
        """
        attempt = expansion.plan_attempt(pvc, mount.pv_size)
        if not attempt.calls_plugin:
            return attempt.size if attempt.is_recorded else ""
        is_required = attempt.tracks_progress and not attempt.is_recorded
        if is_required:
            pvc = await self._patch_status(pvc, expansion.in_progress_patch(pvc))
        try:
            await self._plugin(mount, attempt.size)
        except ExpansionError as error:
            if error.cause is Cause.UNSUPPORTED and not is_required:
                return attempt.size
            if attempt.tracks_progress and error.cause is not Cause.TRANSIENT:
                await self._report_final_error(volume, pvc, attempt, error)
            if error.cause is not Cause.IN_USE:
                raise
            volume.needs_remount = True
            return ""
        prefix = f'MountVolume.NodeExpandVolume succeeded for volume "{mount.content.volume}"'
        text = f"{prefix} {self._node_name}"
        for subject in (mount.pod, pvc):
            self._recorder.event(subject, "Normal", "FileSystemResizeSuccessful", text)
        if not attempt.is_recorded:
            await self._patch_status(pvc, expansion.finished_patch(pvc, attempt.size))
        return attempt.size

    async def _report_final_error(
        self, volume: _Volume, pvc: PersistentVolumeClaim, attempt: Attempt, error: ExpansionError
    ) -> None:
        # A resizer adopts a changed request only once the attempted size is marked infeasible.
        gives_up = volume.had_final_error and expansion.is_abandoned(pvc, attempt)
        volume.had_final_error = True
        is_infeasible = gives_up or error.cause is Cause.INFEASIBLE
        now = SystemClock().now()
        patch = expansion.failed_patch(pvc, str(error), now, is_infeasible=is_infeasible)
        try:
            await self._patch_status(pvc, patch)
        except ExpansionError as patch_error:  # the plugin's error is the one to report
            log.warning("cannot mark the expansion as failed", why=str(patch_error))

    async def _read_pvc(self, mount: Expandable) -> PersistentVolumeClaim:
        meta = mount.pvc.metadata
        try:
            return await self._client.get(PersistentVolumeClaim, meta.name, meta.namespace)
        except ApiError as error:
            text = f"mountVolume.NodeExpandVolume get PVC failed : {error.message}"
            raise ExpansionError(text, Cause.TRANSIENT) from error

    async def _patch_status(self, pvc: PersistentVolumeClaim, patch: Json) -> PersistentVolumeClaim:
        meta = pvc.metadata
        try:
            return await self._client.patch(
                PersistentVolumeClaim,
                meta.name,
                patch,
                meta.namespace,
                patch_type=PatchType.STRATEGIC,
                subresource="status",
            )
        except ApiError as error:
            text = f'patchPVCStatus failed to patch PVC "{meta.name}": {error.message}'
            raise ExpansionError(text, Cause.TRANSIENT) from error
