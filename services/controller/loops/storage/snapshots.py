"""Wires up the snapshot controller for local PVs; its decisions are in `core/storage/snapshots/`.

VolumeSnapshots, their contents and their PVs share one queue, and a change of one enqueues the
others through `_related_keys`.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.kinds import Kind, key_of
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
_SNAPSHOT_KINDS: Final = (VolumeSnapshot, VolumeSnapshotContent, VolumeSnapshotClass)

QueueKey = tuple[str, str, str]
"""SNAPSHOT, CONTENT or VOLUME, then namespace and name."""
Observation = snapshots.Observed | contents.Observed | contents.ObservedVolume


class Snapshots:
    """The snapshot controller. It treats a snapshot resource whose CRD is missing as empty."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        self._pvc_cache = context.caches.of(PersistentVolumeClaim)
        self._pv_cache = context.caches.of(PersistentVolume)
        self._storage_classes = context.caches.of(StorageClass)
        self._snapshot_informers = Informers(context.client, context.tasks, managed_fields=False)
        self._snapshot_informers.start()
        self._informer_by_kind: dict[type, Informer[Any]] = {}
        self.controller: Controller[QueueKey, Observation] = context.controller(
            "local-snapshot",
            observe=self._observe,
            reconcile=_reconcile,
            keys=lambda: (),  # the handlers enqueue every object
            needs=(self._pvc_cache, self._pv_cache, self._storage_classes),
        )
        self._enqueue = self.controller.queue.add
        # Unbound PVCs, by the `KIND/NAMESPACE/NAME` of their data source.
        self._pvc_cache.add_index("restore", sources.pending_source)
        # PVs, by the `NAMESPACE/NAME` of each snapshot that their annotation lists.
        self._pv_cache.add_index("listed", sources.snapshots_in)
        self._pvc_cache.add_handler(self._claim_changed)
        self._pv_cache.add_handler(self._volume_changed)

    def watch(self, plural: str, *, exists: bool) -> None:
        """Start or stop watching a snapshot resource. `exists` says whether its CRD does."""
        kind: Any = next(
            (candidate for candidate in _SNAPSHOT_KINDS if candidate.resource.plural == plural),
            None,
        )
        if kind is None:
            return
        if not exists:
            dropped = self._informer_by_kind.pop(kind)
            self._snapshot_informers.drop(dropped)
            for obj in dropped.list():
                self._snapshot_object_changed(obj, None)
            return
        informer = self._snapshot_informers.of(kind)
        self._informer_by_kind[kind] = informer
        informer.add_index("related", _related_keys)
        informer.add_handler(self._snapshot_object_changed)

    def _get[T: Kind](self, kind: type[T], namespace: str, name: str) -> T | None:
        informer = self._informer_by_kind.get(kind)
        return None if informer is None else informer.get(namespace, name)

    def _find_related[T: Kind](self, kind: type[T], index_key: str) -> list[T]:
        """Return the objects of a kind for which `_related_keys` yields `index_key`."""
        informer = self._informer_by_kind.get(kind)
        return [] if informer is None else informer.by_index("related", index_key)

    def _snapshot_object_changed(self, old: object, new: object) -> None:
        match new or old:
            case VolumeSnapshot() as snapshot:
                self._enqueue_snapshot(snapshot)
            case VolumeSnapshotContent() as content:
                self._enqueue_content(content)
            case VolumeSnapshotClass():
                for snapshot in self._find_related(VolumeSnapshot, "unbound"):
                    self._enqueue_snapshot(snapshot)

    def _claim_changed(
        self, old: PersistentVolumeClaim | None, new: PersistentVolumeClaim | None
    ) -> None:
        pvc = new or old
        assert pvc is not None
        for snapshot in self._find_related(VolumeSnapshot, "/".join(("claim", *key_of(pvc)))):
            self._enqueue_snapshot(snapshot)
        ref = pvc.spec.data_source_ref
        if ref and (restored := self._get(VolumeSnapshot, pvc.metadata.namespace, ref.name)):
            self._enqueue_snapshot(restored)

    def _volume_changed(self, old: PersistentVolume | None, new: PersistentVolume | None) -> None:
        volume = new or old
        assert volume is not None
        if contents.stores_snapshot(volume):
            self._enqueue((VOLUME, *key_of(volume)))
        if old is not None:
            for snapshot_key in sources.snapshots_in(old):
                namespace, _, name = snapshot_key.partition("/")
                self._enqueue((SNAPSHOT, namespace, name))
        for content in self._find_related(VolumeSnapshotContent, volume.metadata.name):
            self._enqueue_content(content)
        if (ref := volume.spec.claim_ref) is not None:
            for snapshot in self._find_related(VolumeSnapshot, f"claim/{ref.namespace}/{ref.name}"):
                self._enqueue_snapshot(snapshot)

    def _enqueue_snapshot(self, snapshot: VolumeSnapshot) -> None:
        self._enqueue((SNAPSHOT, *key_of(snapshot)))
        if content := self._get(VolumeSnapshotContent, "", snapshot.content_name):
            self._enqueue_content(content)

    def _enqueue_content(self, content: VolumeSnapshotContent) -> None:
        self._enqueue((CONTENT, *key_of(content)))
        self._enqueue((VOLUME, "", content.handle))
        for snapshot in self._find_related(VolumeSnapshot, f"content/{content.metadata.name}"):
            self._enqueue((SNAPSHOT, *key_of(snapshot)))

    async def _observe(self, key: QueueKey) -> Observation | None:
        if not all(informer.synced.is_set() for informer in self._informer_by_kind.values()):
            self.controller.queue.add_after(key, UNSYNCED_RECHECK_S)
            return None
        key_type, namespace, name = key
        if key_type == SNAPSHOT and (snapshot := self._get(VolumeSnapshot, namespace, name)):
            return await self._observe_snapshot(snapshot)
        if key_type == CONTENT and (content := self._get(VolumeSnapshotContent, "", name)):
            return self._observe_content(content)
        volume = self._pv_cache.get("", name)
        if key_type == VOLUME and volume is not None and contents.stores_snapshot(volume):
            return await self._observe_volume(volume)
        return None

    def _observe_content(self, content: VolumeSnapshotContent) -> contents.Observed:
        return contents.Observed(
            content=content,
            now=self._clock.now(),
            snapshot=self._bound_snapshot(content),
            volume=self._pv_cache.get("", content.handle),
            source=self._pv_cache.get("", content.spec.source.volume_handle),
        )

    async def _observe_volume(self, volume: PersistentVolume) -> contents.ObservedVolume:
        name = volume.metadata.name
        stored_snapshots = []
        for content in self._find_related(VolumeSnapshotContent, name):
            snapshot = self._bound_snapshot(content) if content.handle == name else None
            if snapshot is not None:
                is_needed = bool(await self._pending_restores(snapshot))
                stored_snapshots.append((snapshot, is_needed))
        return contents.ObservedVolume(volume, tuple(stored_snapshots))

    async def _observe_snapshot(self, snapshot: VolumeSnapshot) -> snapshots.Observed:
        content = self._get(VolumeSnapshotContent, "", snapshot.content_name)
        if content is None and snapshots.FINALIZER in snapshot.metadata.finalizers:
            with suppress(errors.NotFound):  # acting on a stale cache miss could leak the content
                content = await self._client.get(VolumeSnapshotContent, snapshot.content_name)
        pvc_name = snapshot.spec.source.persistent_volume_claim_name
        pvc = self._pvc_cache.get(snapshot.metadata.namespace, pvc_name)
        storage_class = pvc and self._storage_classes.get("", volumes.class_of(pvc))
        return snapshots.Observed(
            snapshot,
            self._clock.now(),
            content=content,
            classes=tuple(self._find_related(VolumeSnapshotClass, "all")),
            source=sources.stored_in(
                pvc, self._pv_cache.get("", pvc.spec.volume_name if pvc else "")
            ),
            provisioner=storage_class.provisioner if storage_class else "",
            restores=await self._pending_restores(snapshot),
            is_listed=bool(self._pv_cache.by_index("listed", snapshot.key)),
        )

    def _bound_snapshot(self, content: VolumeSnapshotContent) -> VolumeSnapshot | None:
        ref = content.spec.volume_snapshot_ref
        snapshot = self._get(VolumeSnapshot, ref.namespace, ref.name)
        return snapshot if snapshot is not None and content.is_for(snapshot) else None

    async def _pending_restores(self, snapshot: VolumeSnapshot) -> tuple[str, ...]:
        """Return the names of the PVCs that still have to be restored from a deleted snapshot.

        These PVCs delay the snapshot's removal. If the cache has none, the API server is asked,
        because the cache may lack a PVC that was just created.
        """
        meta = snapshot.metadata
        source_key = f"VolumeSnapshot/{snapshot.key}"
        if meta.deletion_timestamp is None or not self._pv_cache.by_index("listed", snapshot.key):
            return ()
        pvcs = self._pvc_cache.by_index("restore", source_key)
        if not pvcs:
            live = await self._client.list(PersistentVolumeClaim, meta.namespace)
            pvcs = [pvc for pvc in live.items if source_key in sources.pending_source(pvc)]
        return tuple(sorted(pvc.metadata.name for pvc in pvcs))


def _related_keys(obj: object) -> Iterator[str]:
    """Yield the keys of an object in the index "related", which `_find_related` searches.

    - A snapshot has `content/NAME`. Until it is bound, it also has `unbound`, and
      `claim/NAMESPACE/NAME` for its source PVC.
    - A content has the name of the PV that stores it, and until it is ready, that of its source PV.
    - A class has `all`.
    """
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
