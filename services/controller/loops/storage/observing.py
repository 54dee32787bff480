"""Gathers what the PV binder needs to reconcile a PVC or a PV."""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.client.kinds import Key, Kind, key_of
from pybernetes.contracts import local_volumes
from pybernetes.machinery import errors
from pybernetes.rules import volumes

from ...core.pods import is_terminal
from ...core.storage import claims, deleted_volumes, provisioning, reclaiming, sources
from ..parts import ControllerContext

Observation = claims.Observed | reclaiming.Observed | deleted_volumes.Returned
"""The inputs for reconciling a PVC, a PV, or the record of a deleted PV."""

NO_CLASS = "/"
"""The index key of pending PVCs without a storageClassName; not a valid StorageClass name."""


class Observer:
    """The PVC, PV and StorageClass caches, with the binder's indexes."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._caches = context.caches
        self._clock = context.clock
        self.pvc_cache = context.caches.of(PersistentVolumeClaim)
        self.pv_cache = context.caches.of(PersistentVolume)
        self.class_cache = context.caches.of(StorageClass)
        self.records_cache = context.caches.of(
            deleted_volumes.Records,
            field_selector=f"metadata.name={deleted_volumes.NAME}",
            namespace=deleted_volumes.NAMESPACE,
        )
        self._add_indexes()

    def _add_indexes(self) -> None:
        # Unbound PVCs, by the name of their StorageClass.
        self.pvc_cache.add_index("pending", _pending_keys)
        # PVCs, by the name of their PV.
        self.pvc_cache.add_index("volume", lambda pvc: (pvc.spec.volume_name,))
        # Unbound PVCs, by the "kind/namespace/name" of their data source.
        self.pvc_cache.add_index("source", sources.pending_source)
        # PVs, by the "namespace/name" of each snapshot that is stored with them.
        self.pv_cache.add_index("snapshot", sources.snapshots_in)
        # Unclaimed PVs, by the name of their StorageClass.
        self.pv_cache.add_index("free", _free_keys)
        # PVs, by the "namespace/name" of their PVC.
        self.pv_cache.add_index("claim", _claim_keys)
        # Local PVs, by the name of their node.
        self.pv_cache.add_index(
            "node", lambda pv: (pv.metadata.labels.get(local_volumes.NODE, ""),)
        )

    def keys(self) -> Iterator[Key]:
        """Yield the keys of all PVCs and PVs, and of the deleted PVs that have a record."""
        yield from map(key_of, self.pvc_cache.list())
        yield from map(key_of, self.pv_cache.list())
        yield from self.recorded_keys()

    def recorded_keys(self, node_name: str = "") -> list[Key]:
        """Return the keys of the deleted PVs that have a record: all, or those of one node."""
        records = self._records()
        nodes_by_pv = records.data if records else {}
        return [("", pv) for pv, node in nodes_by_pv.items() if node_name in ("", node)]

    def _records(self) -> deleted_volumes.Records | None:
        return self.records_cache.get(deleted_volumes.NAMESPACE, deleted_volumes.NAME)

    async def observe(self, key: Key) -> Observation | None:
        """Return the inputs of one reconcile; None if the object does not exist."""
        namespace, name = key
        if namespace:  # a PVC; PVs are cluster-scoped
            pvc = self.pvc_cache.get(*key)
            return None if pvc is None else await self._observe_claim(pvc)
        pv = self.pv_cache.get(*key)
        return await (self._observe_record(name) if pv is None else self._observe_volume(pv))

    async def _observe_record(self, name: str) -> deleted_volumes.Returned | None:
        """Return the inputs for a deleted PV, if it has a record and its node has returned."""
        records = self._records()
        node = self._caches.nodes.get("", records.data.get(name, "")) if records else None
        if node is None or local_volumes.ROOT not in node.metadata.annotations:
            return None
        records = await self._get_live(
            deleted_volumes.Records, deleted_volumes.NAME, deleted_volumes.NAMESPACE
        )
        if records is None:
            return None
        all_volumes = await self._client.list(PersistentVolume)
        return deleted_volumes.Returned(
            name=name, node=node, records=records, volumes=all_volumes.items
        )

    async def _observe_claim(self, pvc: PersistentVolumeClaim) -> claims.Observed:
        if pv_name := pvc.spec.volume_name:
            pv = self.pv_cache.get("", pv_name)
            if pv is None and volumes.BIND_COMPLETED in pvc.metadata.annotations:
                pv = await self._get_live(PersistentVolume, pv_name)
            return claims.Observed(pvc, pv)
        class_name = volumes.class_of(pvc)
        pvc_key = "/".join(key_of(pvc))
        storage_class = self.class_cache.get("", class_name)
        reserved = self.pv_cache.by_index("claim", pvc_key)  # PVs whose claimRef names this PVC
        source = (
            self._source_pv_or_unready_pvc(pvc)
            if volumes.is_local_copy(pvc, storage_class)
            else None
        )
        unscheduled_pods = (
            pod.metadata.name
            for pod in self._caches.pods.by_index("claim", pvc_key)
            if not pod.spec.node_name and not is_terminal(pod)
        )
        return claims.Observed(
            pvc,
            source=source,
            candidates=(*reserved, *self.pv_cache.by_index("free", class_name)),
            storage_class=storage_class,
            default_class=self._default_class_name(),
            nodes=tuple(self._candidate_nodes(pvc, storage_class, source)),
            waiting=tuple(sorted(unscheduled_pods)),
        )

    async def _observe_volume(self, pv: PersistentVolume) -> reclaiming.Observed:
        ref = pv.spec.claim_ref
        node_name = pv.metadata.labels.get(local_volumes.NODE)
        has_node = node_name is None or self._caches.nodes.get("", node_name) is not None
        if ref is None or not ref.uid:  # without a UID, the PV is only reserved, not bound
            return reclaiming.Observed(pv, has_node=has_node, records=self._records())
        pvc = self.pvc_cache.get(ref.namespace, ref.name)
        if pvc is None or pvc.metadata.uid != ref.uid:
            pvc = await self._get_live(PersistentVolumeClaim, ref.name, ref.namespace)
        return reclaiming.Observed(
            pv,
            pvc,
            users=tuple(
                "/".join(key_of(pod))
                for pod in self._caches.pods.by_index("claim", f"{ref.namespace}/{ref.name}")
                if not is_terminal(pod)
            ),
            recycler=self._caches.pods.get(*reclaiming.recycler_key(pv)),
            has_node=has_node,
            records=self._records(),
            now=self._clock.now(),
        )

    def _source_pv_or_unready_pvc(
        self, pvc: PersistentVolumeClaim
    ) -> PersistentVolumeClaim | PersistentVolume | None:
        """Return the PV that holds the data to copy, or None if the source does not exist.

        A source PVC is unready while it is unbound or being deleted.
        """
        ref = pvc.spec.data_source_ref
        namespace = pvc.metadata.namespace
        assert ref is not None
        if volumes.source_kind(pvc) == local_volumes.SNAPSHOT_SOURCE:
            return next(iter(self.pv_cache.by_index("snapshot", f"{namespace}/{ref.name}")), None)
        source_pvc = self.pvc_cache.get(namespace, ref.name)
        pv = self.pv_cache.get("", source_pvc.spec.volume_name) if source_pvc else None
        return sources.stored_in(source_pvc, pv)

    async def _get_live[T: Kind](self, kind: type[T], name: str, namespace: str = "") -> T | None:
        """Read from the API server: acting on a stale cache miss could lose data."""
        try:
            return await self._client.get(kind, name, namespace)
        except errors.NotFound:
            return None

    def _default_class_name(self) -> str:
        return volumes.default_class(
            (meta.name, meta.creation_timestamp.timestamp(), meta.annotations)
            for meta in (storage_class.metadata for storage_class in self.class_cache.list())
            if meta.creation_timestamp is not None
        )

    def _candidate_nodes(
        self,
        pvc: PersistentVolumeClaim,
        storage_class: StorageClass | None,
        source: PersistentVolumeClaim | PersistentVolume | None,
    ) -> Iterator[Node]:
        """Yield the candidate nodes for provisioning a local directory."""
        if storage_class is None or storage_class.provisioner != local_volumes.PROVISIONER:
            return
        if source is not None:  # a copy must be made on the node of its source
            node_name = source.metadata.labels.get(local_volumes.NODE, "")
            yield from self._node_if_exists(node_name)
        elif volumes.SELECTED_NODE in pvc.metadata.annotations:
            yield from self._node_if_exists(pvc.metadata.annotations[volumes.SELECTED_NODE])
        elif not volumes.waits_for_consumer(pvc, storage_class):
            yield from filter(provisioning.is_usable, self._caches.nodes.list())

    def _node_if_exists(self, name: str) -> Iterator[Node]:
        if name and (node := self._caches.nodes.get("", name)) is not None:
            yield node


def _pending_keys(pvc: PersistentVolumeClaim) -> Iterator[str]:
    """Index an unbound PVC by its class, and also by NO_CLASS if it names none.

    The second key finds the PVCs that a new default StorageClass applies to.
    """
    if not pvc.spec.volume_name:
        yield volumes.class_of(pvc)
        if not volumes.has_explicit_class(pvc):
            yield NO_CLASS


def _free_keys(pv: PersistentVolume) -> Iterator[str]:
    if pv.spec.claim_ref is None:
        yield volumes.class_of(pv)


def _claim_keys(pv: PersistentVolume) -> Iterator[str]:
    if (ref := pv.spec.claim_ref) is not None:
        yield f"{ref.namespace}/{ref.name}"
