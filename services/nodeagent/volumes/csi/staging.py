"""Stages each CSI volume once for all pods of a node, and unstages it after the last one.

Unstaging runs in the background, so no deletion of a pod waits for it.

A volume *may be staged* while its staging path, `csi/DRIVER/HASH/globalmount` in the node's data
directory, exists. Only this process's own successful call makes that certain. So the next pod
stages the volume again after a restart of the agent, or after a failed call.

Source: Kubernetes pkg/volume/csi/csi_attacher.go, pkg/kubelet/volumemanager/reconciler.
"""

import asyncio
import hashlib
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

from pybernetes.client.objects import ObjectsClient
from pybernetes.component.workqueue import WorkQueue
from pybernetes.linux import mounting
from pybernetes.linux.presence import exists
from pybernetes.rpc.csi import v1_pb2 as pb
from pybernetes.uninterrupted import in_thread

from ...boundaries import contain_errors
from .. import background, files
from . import records
from .driver import Driver, FinalError
from .records import Record, VolumeKey
from .registry import Registry

_TOPS: Final = (files.STAGED, files.KUBELET_STAGED)


class Staging:
    """The staged volumes of one node. Hold a volume's `lock` to stage or release it."""

    name = "volume-unstager"

    def __init__(self, client: ObjectsClient, data_dir: Path, registry: Registry) -> None:
        self._data_dir = data_dir.absolute()
        self._registry = registry
        self._locks: WeakValueDictionary[VolumeKey, asyncio.Lock] = WeakValueDictionary()
        self._certainly_staged: set[VolumeKey] = set()
        self._failures: Counter[VolumeKey] = Counter()
        """How many tries to unstage each volume have failed in a row."""
        self._queue: WorkQueue[VolumeKey] = WorkQueue(moved=client.progress.moved)
        self.on_use_changed: Callable[[], None] = lambda: None
        """Called when the Node's `volumesInUse` may have changed."""
        client.progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the volumes that are being unstaged."""
        yield from map(VolumeKey.unique_name, self._queue.left())

    def lock(self, key: VolumeKey) -> asyncio.Lock:
        """Return the lock that lets a driver get one call at a time for a volume."""
        return self._locks.setdefault(key, asyncio.Lock())

    def path(self, driver: Driver, handle: str) -> Path:
        """Return a volume's staging path on the host."""
        top = files.KUBELET_STAGED if driver.uses_kubelet_dir else files.STAGED
        return self._path_below(top, VolumeKey(driver.name, handle))

    def is_certainly_staged(self, key: VolumeKey) -> bool:
        return key in self._certainly_staged

    async def stage(self, driver: Driver, request: pb.NodeStageVolumeRequest) -> None:
        """Stage a volume. Raises ConfigError or OSError. Kubernetes: `MountDevice`."""
        path = self.path(driver, request.volume_id)
        may_be_staged = exists(path)
        await in_thread(partial(path.mkdir, parents=True, exist_ok=True, mode=0o750))
        try:
            await driver.stage(request)
        except FinalError:
            # Differs: a kubelet also forgets an earlier call whose result is unknown.
            if not may_be_staged:
                with contain_errors("removal of a staging path", path=str(path)):
                    await in_thread(_remove, path)
            raise
        self._certainly_staged.add(VolumeKey(driver.name, request.volume_id))

    def release(self, record: Record) -> None:
        """Have a pod's volume unstaged if no other pod uses it. Raises OSError.

        The caller then removes the pod's record, before it gives up the lock.
        """
        released = records.path_of_released(self._data_dir, record.key)
        may_be_staged = any(exists(self._path_below(top, record.key)) for top in _TOPS)
        if may_be_staged or exists(released):
            records.write(released, record)
            self._queue.add(record.key)

    def retry_now(self, driver: str) -> None:
        """End the backoff of the volumes of a driver that has just registered."""
        for key in self._failures:
            if key.driver == driver:
                self._queue.add(key)

    async def run(self) -> None:
        """Unstage released volumes until cancelled."""
        with contain_errors("listing of the released CSI volumes"):
            for record in await in_thread(records.of_released, self._data_dir):
                self._queue.add(record.key)
        await background.work_on(self._queue, self._work)

    async def _work(self, key: VolumeKey) -> None:
        self._failures[key] += 1  # until it has succeeded, so that every error backs off
        with contain_errors("UnmountDevice", volume=key.unique_name()):
            async with self.lock(key):
                await self._unstage_if_unused(key)
            del self._failures[key]
        if failures := self._failures[key]:
            self._queue.recheck_after(key, background.backoff_s(failures))
        self._queue.done(key)

    async def _unstage_if_unused(self, key: VolumeKey) -> None:
        """Raises ConfigError or OSError. Kubernetes: `unmountDetachDevices`, `UnmountDevice`."""
        pod_records = await in_thread(records.of_all_pods, self._data_dir)
        if any(record.key == key for record in pod_records):
            return  # that pod will release it again
        self._certainly_staged.discard(key)
        driver = self._registry.require(key.driver)
        path = self.path(driver, key.handle)
        if exists(path):
            await driver.unstage(key.handle, driver.sees(path, self._data_dir))
        await in_thread(_remove, path)
        records.path_of_released(self._data_dir, key).unlink(missing_ok=True)
        self.on_use_changed()

    def _path_below(self, top: str, key: VolumeKey) -> Path:
        digest = hashlib.sha256(key.handle.encode()).hexdigest()
        return self._data_dir / top / key.driver / digest / "globalmount"


def _remove(staging_path: Path) -> None:
    mounting.unmount_below(staging_path)
    for directory in (staging_path, staging_path.parent):
        with suppress(FileNotFoundError):  # some drivers remove the staging path themselves
            directory.rmdir()
