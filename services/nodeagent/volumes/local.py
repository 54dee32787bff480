"""Manages the directories of this node's local PVs: copies them for clones, and removes them.

A PV that is to be a copy names its *source* PV in an annotation, until the copy is complete. Any
other PV's directory is created when a pod first mounts it (`paths.py`).

A finalizer keeps a PV until its directory is removed, so an agent that was down still sees the
deletion. A source is removed only after its copies are complete.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from pybernetes.api.core_v1 import PersistentVolume
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.workqueue import WorkQueue
from pybernetes.contracts import local_volumes
from pybernetes.engine.host import container_files
from pybernetes.linux.presence import exists
from pybernetes.linux.removal import require_no_mounts
from pybernetes.logs import get_logger
from pybernetes.machinery import errors, well_known
from pybernetes.uninterrupted import finish

from ..config import Config
from ..core.pods.environment import ConfigError
from ..core.volumes.kinds import Local
from . import paths, provisioned
from .freezer import Freezer

WORKERS = 4
"""How many directories are copied or removed at once."""
COPY_RETRY_S = 30.0

log = get_logger("local-volumes")


class LocalVolumes:
    """Watches this node's local PVs, fills those that are copies, and cleans up deleted ones."""

    name = "local-volumes"

    def __init__(
        self,
        client: ObjectsClient,
        informers: Informers,
        config: Config,
        freezer: Freezer,
        recorder: EventRecorder,
    ) -> None:
        self._freezer = freezer
        self._client = client
        self._recorder = recorder
        self._node_name = config.node_name
        self._data_dir = config.data_dir
        self._root = provisioned.root_of(config.data_dir)
        selector = f"{local_volumes.NODE}={config.node_name}"
        self._pv_cache = informers.of(PersistentVolume, label_selector=selector)
        self._queue: WorkQueue[str] = WorkQueue(moved=client.progress.moved)
        self._running_copies: dict[str, asyncio.StreamWriter] = {}
        """The standard input of each copying process, by PV name. Closing it aborts the copy."""
        self._pv_cache.add_index("source", lambda volume: (pending_source_of(volume),))
        self._pv_cache.add_handler(self._on_volume_event)
        client.progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the PVs whose directories are waiting to be copied or removed."""
        yield from self._queue.left()

    async def run(self) -> None:
        """Copy and remove directories until cancelled."""
        # Record which PV directories exist, so that a lost one is never recreated empty.
        with suppress(OSError):  # on a full disk; the next mount tries again
            provisioned.mark_used(self._data_dir)
        try:
            async with asyncio.TaskGroup() as tasks:
                for _ in range(WORKERS):
                    tasks.create_task(self._work())
        finally:
            self._queue.drop_timers()

    async def _work(self) -> None:
        while True:
            name = await self._queue.get()
            try:
                volume = self._pv_cache.get("", name)
                if volume is not None and awaits_cleanup(volume):
                    await self._remove(volume)
                elif volume is not None and pending_source_of(volume):
                    await self._copy_and_report(volume)
            except (errors.ApiError, OSError) as error:
                log.warning("cannot update the volume", volume=name, why=str(error))
                self._queue.retry(name, error)
            else:
                self._queue.forget(name)
            finally:
                self._queue.done(name)

    def _on_volume_event(self, old: PersistentVolume | None, new: PersistentVolume | None) -> None:
        old_source = pending_source_of(old) if old else ""
        new_source = pending_source_of(new) if new else ""
        if old is not None and old_source and not new_source:  # the copy is complete or deleted
            self._queue.add(old_source)  # its removal may have waited for this copy
            if (stdin := self._running_copies.get(old.metadata.name)) is not None:
                stdin.close()
        if new is not None and (awaits_cleanup(new) or (new_source and not old_source)):
            self._queue.add(new.metadata.name)

    async def _copy_and_report(self, volume: PersistentVolume) -> None:
        """Copy a PV's source, and report the result in its annotations."""
        name = volume.metadata.name
        failure = ""
        try:
            await self._copy(pending_source_of(volume), volume)
            provisioned.mark_used(self._data_dir)
        except (OSError, ConfigError) as error:
            subject = f'volume "{pending_source_of(volume)}" on node "{self._node_name}"'
            failure = f"failed to copy {subject}: {error}"
            log.warning("cannot copy the volume", volume=name, why=failure)
            self._queue.recheck_after(name, COPY_RETRY_S)
        await report_copy(self._client, volume, failure)

    async def _copy(self, source_name: str, volume: PersistentVolume) -> None:
        """Create a PV's directory as a copy, unless it exists. Raises OSError, ConfigError."""
        source = self._pv_cache.get("", source_name)
        target = self._root / volume.metadata.name
        if exists(target):
            return
        if source is None:
            raise OSError("it no longer exists")
        if not (provisioned.is_managed(source) and provisioned.is_managed(volume)):
            raise OSError(f"it is not in {self._root}")
        if exists(provisioned.locate(self._data_dir, source)):
            await self._run_copy(self._root / source_name, target)
            log.info("directory copied", volume=target.name, source=source_name)
        elif awaits_cleanup(source) or local_volumes.SNAPSHOTS in source.metadata.annotations:
            # A source that is being deleted, or that stores a snapshot, cannot be taken to be
            # empty.
            raise OSError("its directory no longer exists")
        else:  # no pod has mounted the source yet, so its copy is an empty directory
            paths.prepare_local_path(Local(target.name, str(target), may_create=True))

    async def _remove(self, volume: PersistentVolume) -> None:
        name = volume.metadata.name
        if self._pv_cache.by_index("source", name):  # it is still being copied
            return
        try:
            await self._remove_directory(volume)
        except OSError as error:  # the finalizer stays, and the removal is retried
            self._recorder.event(volume, "Warning", "VolumeFailedDelete", str(error))
            raise
        await remove_finalizer(self._client, volume)

    async def _remove_directory(self, volume: PersistentVolume) -> None:
        name = volume.metadata.name
        path = self._root / name
        partial_dir = _partial_path(path)
        should_delete_data = volume.spec.persistent_volume_reclaim_policy == "Delete"
        if should_delete_data and provisioned.is_managed(volume) and exists(path):
            require_no_mounts(path)  # the rename would move a mount from where its owner put it
            async with self._freezer.changing():
                path.rename(partial_dir)  # so that no copy starts from a half-removed directory
        if exists(partial_dir):
            await asyncio.to_thread(container_files.remove, partial_dir)
            log.info("directory removed", volume=name)
        provisioned.forget(self._data_dir, name)

    async def _run_copy(self, source: Path, target: Path) -> None:
        """Copy a directory in a child process, without a timeout. Raises OSError."""
        process = await asyncio.create_subprocess_exec(
            *container_files.PROGRAM,
            "copy",
            source,
            _partial_path(target),
            target,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )
        assert process.stdin is not None
        assert process.stderr is not None
        self._running_copies[target.name] = process.stdin
        try:
            output = (await process.stderr.read()).decode(errors="replace").strip()
            status = await process.wait()
        finally:
            del self._running_copies[target.name]
            process.stdin.close()
            await finish(process.wait())  # even if this task is cancelled
        if status:
            raise OSError(output.rpartition("\n")[2] or f"exit status {status}")


def _partial_path(path: Path) -> Path:
    """Return where a PV's directory is while it is being filled or emptied."""
    return path.with_name(f".{path.name}")


def pending_source_of(volume: PersistentVolume) -> str:
    """Return the name of the PV that must still be copied into this one; empty if none."""
    source = volume.metadata.annotations.get(local_volumes.COPY_FROM, "")
    return "" if awaits_cleanup(volume) else source


async def report_copy(client: ObjectsClient, volume: PersistentVolume, failure: str = "") -> None:
    """Record on a PV that its copy is complete, or why it failed. Raises ApiError."""
    annotations = {local_volumes.COPY_ERROR: failure or None}
    if not failure:
        annotations[local_volumes.COPY_FROM] = None
    patch = {"metadata": {"uid": volume.metadata.uid, "annotations": annotations}}
    await client.patch(PersistentVolume, volume.metadata.name, patch)


async def remove_finalizer(client: ObjectsClient, volume: PersistentVolume) -> None:
    """Remove the finalizer of a PV whose directory is gone. Raises ApiError."""
    meta = volume.metadata
    remaining = [name for name in meta.finalizers if name != local_volumes.FINALIZER]
    preconditions = {"uid": meta.uid, "resourceVersion": meta.resource_version}
    patch = {"metadata": {**preconditions, "finalizers": remaining or None}}
    try:
        await client.patch(PersistentVolume, meta.name, patch)
    except errors.NotFound:
        log.debug("volume already removed", volume=meta.name)


def awaits_cleanup(volume: PersistentVolume) -> bool:
    """Return whether a PV is being deleted and waits only for this agent's cleanup.

    Kubernetes' own PV_FINALIZER protects the PV for as long as it is bound.
    """
    meta = volume.metadata
    return (
        meta.deletion_timestamp is not None
        and local_volumes.FINALIZER in meta.finalizers
        and well_known.PV_FINALIZER not in meta.finalizers
    )
