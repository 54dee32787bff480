"""Local PVs, which are directories on this node: removed if their reclaim policy is Delete.

A directory is created when a pod first mounts it (`paths.py`). A finalizer keeps the PV until its
directory is removed, so an agent that was down still sees the deletion.
"""

import asyncio
import shutil
from collections.abc import Iterator
from pathlib import Path

from pybernetes.api.core_v1 import PersistentVolume
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.workqueue import WorkQueue
from pybernetes.component.logs import get_logger
from pybernetes.machinery import errors, local_volumes

from ..config import Config

log = get_logger("local-volumes")


def root_of(data_dir: Path) -> Path:
    """Return the parent directory of local PVs, which outlive pods and the agent."""
    return data_dir.absolute() / "local-volumes"


class LocalVolumes:
    """Watches this node's local PVs and cleans up deleted ones."""

    name = "local-volumes"

    def __init__(self, client: ObjectsClient, informers: Informers, config: Config) -> None:
        self._client = client
        self._root = root_of(config.data_dir)
        selector = f"{local_volumes.NODE}={config.node_name}"
        self._volumes = informers.of(PersistentVolume, label_selector=selector)
        self._queue: WorkQueue[str] = WorkQueue(moved=client.progress.moved)
        self._volumes.add_handler(self._changed)
        client.progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the PVs whose directories are waiting for removal."""
        yield from self._queue.left()

    async def run(self) -> None:
        """Remove the directories of deleted PVs until cancelled."""
        try:
            while True:
                name = await self._queue.get()
                try:
                    await self._remove(name)
                except (errors.ApiError, OSError) as error:
                    log.warning("cannot remove the volume", volume=name, why=str(error))
                    self._queue.retry(name, error)
                else:
                    self._queue.forget(name)
                finally:
                    self._queue.done(name)
        finally:
            self._queue.drop_timers()

    def _changed(self, old: PersistentVolume | None, new: PersistentVolume | None) -> None:
        if new is not None and awaits_cleanup(new):
            self._queue.add(new.metadata.name)

    async def _remove(self, name: str) -> None:
        volume = self._volumes.get("", name)
        if volume is None or not awaits_cleanup(volume):
            return
        source = volume.spec.local
        path = self._root / name
        is_managed = source is not None and Path(source.path) == path
        if (
            is_managed
            and volume.spec.persistent_volume_reclaim_policy == "Delete"
            and path.exists()
        ):
            await asyncio.to_thread(shutil.rmtree, path)
            log.info("directory removed", volume=name)
        await remove_finalizer(self._client, volume)


async def remove_finalizer(client: ObjectsClient, volume: PersistentVolume) -> None:
    """Remove the finalizer of a PV whose directory is gone. Raises ApiError."""
    meta = volume.metadata
    remaining = [each for each in meta.finalizers if each != local_volumes.FINALIZER]
    preconditions = {"uid": meta.uid, "resourceVersion": meta.resource_version}
    patch = {"metadata": {**preconditions, "finalizers": remaining or None}}
    try:
        await client.patch(PersistentVolume, meta.name, patch)
    except errors.NotFound:
        log.debug("volume already removed", volume=meta.name)


def awaits_cleanup(volume: PersistentVolume) -> bool:
    """Return whether a PV is being deleted and waits only for this agent's cleanup."""
    meta = volume.metadata
    return (
        meta.deletion_timestamp is not None
        and local_volumes.FINALIZER in meta.finalizers
        and local_volumes.PROTECTION not in meta.finalizers
    )
