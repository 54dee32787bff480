"""Gathers what the binder, the controller that binds PVCs to PVs, needs to reconcile either.

The binder also provisions "local" volumes, which are directories on a node. One may start as a copy
of its "source": another PVC, or a snapshot that is stored with a PV.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.client.kinds import Key, T, key_of
from pybernetes.contracts import local_volumes
from pybernetes.machinery import errors
from pybernetes.rules import volumes

from ...core import pods
from ...core.storage import claims, provisioning, reclaiming, sources
from ..parts import ControllerContext

Observation = claims.Observed | reclaiming.Observed
"""The inputs for reconciling a PVC, or a PV."""

NO_CLASS = "/"
"""The index key of pending PVCs without a storageClassName; not a valid StorageClass name."""


class Observer:
    """The PVC, PV and StorageClass caches, with the binder's indexes."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._caches = context.caches
        self._clock = context.clock
        self.claims = context.caches.of(PersistentVolumeClaim)
        self.volumes = context.caches.of(PersistentVolume)
        self.classes = context.caches.of(StorageClass)
        # The cache `self.claims` is indexed by: the class of an unbound PVC, the name of a PVC's
        # PV, and the data source of an unbound PVC.
        self.claims.add_index("pending", _pending_keys)
        self.claims.add_index("volume", lambda pvc: (pvc.spec.volume_name,))
        self.claims.add_index("source", sources.pending_source)
        # The cache `self.volumes` is indexed by: the snapshots stored with a PV, the class of an
        # unclaimed PV, the "namespace/name" of a PV's PVC, and the node of a local PV.
        self.volumes.add_index("snapshot", sources.snapshots_in)
        self.volumes.add_index("free", _free_keys)
        self.volumes.add_index("claim", _claim_keys)
        self.volumes.add_index("node", lambda pv: (pv.metadata.labels.get(local_volumes.NODE, ""),))

    def keys(self) -> Iterator[Key]:
        """Yield the keys of all PVCs and PVs."""
        yield from map(key_of, self.claims.list())
        yield from map(key_of, self.volumes.list())

    async def observe(self, key: Key) -> Observation | None:
        """Return the inputs of one reconcile; None if the object does not exist."""
        namespace, _ = key
        if namespace:  # a PVC; PVs are cluster-scoped
            pvc = self.claims.get(*key)
            return None if pvc is None else await self._observe_claim(pvc)
        volume = self.volumes.get(*key)
        return None if volume is None else await self._observe_volume(volume)

    async def _observe_claim(self, pvc: PersistentVolumeClaim) -> claims.Observed:
        if name := pvc.spec.volume_name:
            volume = self.volumes.get("", name)
            if volume is None and volumes.BIND_COMPLETED in pvc.metadata.annotations:
                volume = await self._get_live(PersistentVolume, name)
            return claims.Observed(pvc, volume)
        class_name = volumes.class_of(pvc)
        key = "/".join(key_of(pvc))
        storage_class = self.classes.get("", class_name)
        reserved = self.volumes.by_index("claim", key)  # PVs whose claimRef names this PVC
        source = self._source(pvc) if volumes.is_local_copy(pvc, storage_class) else None
        unscheduled_pods = (
            pod.metadata.name
            for pod in self._caches.pods.by_index("claim", key)
            if not pod.spec.node_name and not pods.is_terminal(pod)
        )
        return claims.Observed(
            pvc,
            source=source,
            candidates=(*reserved, *self.volumes.by_index("free", class_name)),
            storage_class=storage_class,
            default_class=self._default_class(),
            nodes=tuple(self._nodes(pvc, storage_class, source)),
            waiting=tuple(sorted(unscheduled_pods)),
        )

    async def _observe_volume(self, volume: PersistentVolume) -> reclaiming.Observed:
        ref = volume.spec.claim_ref
        node = volume.metadata.labels.get(local_volumes.NODE)
        has_node = node is None or self._caches.nodes.get("", node) is not None
        if ref is None or not ref.uid:  # without a UID, the PV is only reserved, not bound
            return reclaiming.Observed(volume, has_node=has_node)
        pvc = self.claims.get(ref.namespace, ref.name)
        if pvc is None or pvc.metadata.uid != ref.uid:
            pvc = await self._get_live(PersistentVolumeClaim, ref.name, ref.namespace)
        return reclaiming.Observed(
            volume,
            pvc,
            users=tuple(
                "/".join(key_of(pod))
                for pod in self._caches.pods.by_index("claim", f"{ref.namespace}/{ref.name}")
                if not pods.is_terminal(pod)
            ),
            recycler=self._caches.pods.get(*reclaiming.recycler_key(volume)),
            has_node=has_node,
            now=self._clock.now(),
        )

    def _source(
        self, pvc: PersistentVolumeClaim
    ) -> PersistentVolumeClaim | PersistentVolume | None:
        """Return the PV that holds the data to copy, or None if the source does not exist.

        If the source is a PVC that is unbound or being deleted, that PVC is returned instead.
        """
        ref = pvc.spec.data_source_ref
        namespace = pvc.metadata.namespace
        assert ref is not None
        if volumes.source_kind(pvc) == local_volumes.SNAPSHOT_SOURCE:
            return next(iter(self.volumes.by_index("snapshot", f"{namespace}/{ref.name}")), None)
        source = self.claims.get(namespace, ref.name)
        volume = self.volumes.get("", source.spec.volume_name) if source else None
        return sources.stored_in(source, volume)

    async def _get_live(self, kind: type[T], name: str, namespace: str = "") -> T | None:
        """Read from the API server: acting on a stale cache miss could lose data."""
        try:
            return await self._client.get(kind, name, namespace)
        except errors.NotFound:
            return None

    def _default_class(self) -> str:
        return volumes.default_class(
            (meta.name, meta.creation_timestamp.timestamp(), meta.annotations)
            for meta in (storage_class.metadata for storage_class in self.classes.list())
            if meta.creation_timestamp is not None
        )

    def _nodes(
        self,
        pvc: PersistentVolumeClaim,
        storage_class: StorageClass | None,
        source: PersistentVolumeClaim | PersistentVolume | None,
    ) -> Iterator[Node]:
        """Yield the candidate nodes for provisioning a local directory."""
        if storage_class is None or storage_class.provisioner != local_volumes.PROVISIONER:
            return
        selected = pvc.metadata.annotations.get(volumes.SELECTED_NODE)
        if source is not None:  # a copy must be made on the node of its source
            selected = source.metadata.labels.get(local_volumes.NODE, "")
        if selected is None and not volumes.waits_for_consumer(pvc, storage_class):
            yield from filter(provisioning.is_usable, self._caches.nodes.list())
        elif selected and (node := self._caches.nodes.get("", selected)) is not None:
            yield node


def _pending_keys(pvc: PersistentVolumeClaim) -> Iterator[str]:
    """Index an unbound PVC by its class, and also by NO_CLASS if it names none."""
    if not pvc.spec.volume_name:
        yield volumes.class_of(pvc)
        if not volumes.has_explicit_class(pvc):
            yield NO_CLASS


def _free_keys(volume: PersistentVolume) -> Iterator[str]:
    """Index an unclaimed PV by its class."""
    if volume.spec.claim_ref is None:
        yield volumes.class_of(volume)


def _claim_keys(volume: PersistentVolume) -> Iterator[str]:
    if (ref := volume.spec.claim_ref) is not None:
        yield f"{ref.namespace}/{ref.name}"
