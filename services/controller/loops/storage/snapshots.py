"""The snapshot controller for local PVs.

VolumeSnapshots, their contents and the PVs that store them share one queue.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.kinds import T, key_of
from pybernetes.machinery import errors
from pybernetes.rules import volumes

from ...core.actions import Action
from ...core.storage import sources
from ...core.storage.snapshots import contents, snapshots
from ...core.storage.snapshots.objects import (
    VolumeSnapshot,
    VolumeSnapshotClass,
    VolumeSnapshotContent,
)
from ...shell import Controller
from ..parts import ControllerContext

SNAPSHOT = "snapshot"
CONTENT = "content"
VOLUME = "volume"
UNSYNCED_RECHECK_S = 0.2
"""The requeue delay while the cache of a new CRD has not synced."""
_KINDS: Final = (VolumeSnapshot, VolumeSnapshotContent, VolumeSnapshotClass)

Key = tuple[str, str, str]
"""SNAPSHOT, CONTENT or VOLUME, then namespace and name."""
Observation = snapshots.Observed | contents.Observed | contents.ObservedVolume


class Snapshots:
    """Watches each snapshot resource while its CRD exists; without one it has no objects."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        self._claims = context.caches.of(PersistentVolumeClaim)
        self._volumes = context.caches.of(PersistentVolume)
        self._storage_classes = context.caches.of(StorageClass)
        self._informers = Informers(context.client, context.tasks, managed_fields=False)
        self._informers.start()
        self._watched: dict[type, Informer[Any]] = {}
        self.controller: Controller[Key, Observation] = context.controller(
            "local-snapshot",
            observe=self._observe,
            reconcile=_reconcile,
            keys=tuple,  # the handlers enqueue every object
            needs=(self._claims, self._volumes, self._storage_classes),
        )
        self._enqueue = self.controller.queue.add
        self._claims.add_index("restore", sources.pending_source)
        self._volumes.add_index("listed", sources.snapshots_in)
        self._claims.add_handler(self._claim_changed)
        self._volumes.add_handler(self._volume_changed)

    def watch(self, plural: str, *, exists: bool) -> None:
        """Start or stop watching a resource of the snapshot API group."""
        kind: Any = next((each for each in _KINDS if each.resource.plural == plural), None)
        if kind is None:
            return
        if not exists:
            self._informers.drop(dropped := self._watched.pop(kind))
            for obj in dropped.list():
                self._changed(obj, None)
            return
        informer = self._watched[kind] = self._informers.of(kind)
        informer.add_index("related", _related_keys)
        informer.add_handler(self._changed)

    def _get(self, kind: type[T], namespace: str, name: str) -> T | None:
        return self._watched[kind].get(namespace, name) if kind in self._watched else None

    def _related(self, kind: type[T], key: str) -> list[T]:
        return self._watched[kind].by_index("related", key) if kind in self._watched else []

    def _changed(self, old: object, new: object) -> None:
        match new or old:
            case VolumeSnapshot() as snapshot:
                self._enqueue_snapshot(snapshot)
            case VolumeSnapshotContent() as content:
                self._enqueue_content(content)
            case VolumeSnapshotClass():
                for snapshot in self._related(VolumeSnapshot, "unbound"):
                    self._enqueue_snapshot(snapshot)

    def _claim_changed(
        self, old: PersistentVolumeClaim | None, new: PersistentVolumeClaim | None
    ) -> None:
        pvc = new or old
        assert pvc is not None
        for snapshot in self._related(VolumeSnapshot, "/".join(("claim", *key_of(pvc)))):
            self._enqueue_snapshot(snapshot)
        ref = pvc.spec.data_source_ref
        if ref and (restored := self._get(VolumeSnapshot, pvc.metadata.namespace, ref.name)):
            self._enqueue_snapshot(restored)

    def _volume_changed(self, old: PersistentVolume | None, new: PersistentVolume | None) -> None:
        volume = new or old
        assert volume is not None
        if contents.stores_snapshot(volume):
            self._enqueue((VOLUME, *key_of(volume)))
        for key in sources.snapshots_in(old) if old else ():
            namespace, _, name = key.partition("/")
            self._enqueue((SNAPSHOT, namespace, name))
        for content in self._related(VolumeSnapshotContent, volume.metadata.name):
            self._enqueue_content(content)
        if (ref := volume.spec.claim_ref) is not None:
            for snapshot in self._related(VolumeSnapshot, f"claim/{ref.namespace}/{ref.name}"):
                self._enqueue_snapshot(snapshot)

    def _enqueue_snapshot(self, snapshot: VolumeSnapshot) -> None:
        self._enqueue((SNAPSHOT, *key_of(snapshot)))
        if content := self._get(VolumeSnapshotContent, "", snapshot.content_name):
            self._enqueue_content(content)

    def _enqueue_content(self, content: VolumeSnapshotContent) -> None:
        self._enqueue((CONTENT, *key_of(content)))
        self._enqueue((VOLUME, "", content.handle))
        for snapshot in self._related(VolumeSnapshot, f"content/{content.metadata.name}"):
            self._enqueue((SNAPSHOT, *key_of(snapshot)))

    async def _observe(self, key: Key) -> Observation | None:
        if not all(each.synced.is_set() for each in self._watched.values()):
            self.controller.queue.add_after(key, UNSYNCED_RECHECK_S)
            return None
        kind, namespace, name = key
        if kind == SNAPSHOT and (snapshot := self._get(VolumeSnapshot, namespace, name)):
            return await self._observe_snapshot(snapshot)
        if kind == CONTENT and (content := self._get(VolumeSnapshotContent, "", name)):
            source = self._volumes.get("", content.spec.source.volume_handle)
            volume = self._volumes.get("", content.handle)
            now = self._clock.now()
            return contents.Observed(content, now, self._bound_to(content), volume, source)
        volume = self._volumes.get("", name)
        if kind == VOLUME and volume is not None and contents.stores_snapshot(volume):
            stored = self._related(VolumeSnapshotContent, name)
            bound = filter(None, (self._bound_to(each) for each in stored if each.handle == name))
            needs = tuple([(each, bool(await self._restores(each))) for each in bound])
            return contents.ObservedVolume(volume, needs)
        return None

    async def _observe_snapshot(self, snapshot: VolumeSnapshot) -> snapshots.Observed:
        content = self._get(VolumeSnapshotContent, "", snapshot.content_name)
        if content is None and snapshots.FINALIZER in snapshot.metadata.finalizers:
            with suppress(errors.NotFound):  # acting on a stale cache miss could leak the content
                content = await self._client.get(VolumeSnapshotContent, snapshot.content_name)
        name = snapshot.spec.source.persistent_volume_claim_name
        pvc = self._claims.get(snapshot.metadata.namespace, name)
        storage_class = pvc and self._storage_classes.get("", volumes.class_of(pvc))
        return snapshots.Observed(
            snapshot,
            self._clock.now(),
            content=content,
            classes=tuple(self._related(VolumeSnapshotClass, "all")),
            source=sources.stored_in(
                pvc, self._volumes.get("", pvc.spec.volume_name if pvc else "")
            ),
            provisioner=storage_class.provisioner if storage_class else "",
            restores=await self._restores(snapshot),
            is_listed=bool(self._volumes.by_index("listed", snapshot.key)),
        )

    def _bound_to(self, content: VolumeSnapshotContent) -> VolumeSnapshot | None:
        ref = content.spec.volume_snapshot_ref
        snapshot = self._get(VolumeSnapshot, ref.namespace, ref.name)
        return snapshot if snapshot is not None and content.is_for(snapshot) else None

    async def _restores(self, snapshot: VolumeSnapshot) -> tuple[str, ...]:
        """Return the PVCs that delay a snapshot's deletion; the cache may miss a new one."""
        meta = snapshot.metadata
        key = f"VolumeSnapshot/{snapshot.key}"
        if meta.deletion_timestamp is None or not self._volumes.by_index("listed", snapshot.key):
            return ()
        pvcs = self._claims.by_index("restore", key)
        if not pvcs:
            live = await self._client.list(PersistentVolumeClaim, meta.namespace)
            pvcs = [each for each in live.items if key in sources.pending_source(each)]
        return tuple(sorted(each.metadata.name for each in pvcs))


def _related_keys(obj: object) -> Iterator[str]:
    """Index snapshots by their content and source, and contents by their PVs' names."""
    match obj:
        case VolumeSnapshot(metadata=meta, spec=spec, status=status):
            yield f"content/{obj.content_name}"
            if not status.bound_volume_snapshot_content_name:
                yield "unbound"
                yield f"claim/{meta.namespace}/{spec.source.persistent_volume_claim_name}"
        case VolumeSnapshotContent():
            yield obj.handle
            if not obj.status.ready_to_use:
                yield obj.spec.source.volume_handle
        case _:
            yield "all"


def _reconcile(observed: Observation) -> Iterator[Action]:
    if isinstance(observed, snapshots.Observed):
        return snapshots.reconcile(observed)
    if isinstance(observed, contents.Observed):
        return contents.reconcile(observed)
    return contents.reconcile_volume(observed)
