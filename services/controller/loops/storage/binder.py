"""The PersistentVolume binder controller: binds PVCs to PVs, provisions and reclaims PVs.

PVCs and PVs share one queue: a PV's key has no namespace, a PVC's always has one.

This module decides which keys a change enqueues. `observing` gathers the inputs, and defines the
indexes that are used here.
"""

from collections.abc import Callable, Iterator

from pybernetes.api.core_v1 import ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.contracts import local_volumes
from pybernetes.rules import volumes

from ...config import Config
from ...core.actions import Action
from ...core.pods import is_terminal
from ...core.storage import claims, consumers, deleted_volumes, provisioning, reclaiming, sources
from ...shell import Controller
from ..parts import ControllerContext, Loop
from .observing import NO_CLASS, Observation, Observer


def binder(context: ControllerContext, _: Config) -> Loop:
    """Keep the PV and PVC of every binding consistent. Kubernetes: `PersistentVolumeController`."""
    caches = context.caches
    observer = Observer(context)
    storage_caches = (observer.pvc_cache, observer.pv_cache, observer.class_cache)
    controller: Controller[Key, Observation] = context.controller(
        "persistentvolume-binder",
        observe=observer.observe,
        reconcile=_reconcile,
        keys=observer.keys,
        needs=(*storage_caches, observer.records_cache, caches.pods, caches.nodes),
        component="persistentvolume-controller",
    )

    def claim_changed(old: PersistentVolumeClaim | None, new: PersistentVolumeClaim | None) -> None:
        pvc = new or old
        if pvc is not None:
            controller.queue.add(key_of(pvc))
            for pv in observer.pv_cache.by_index("claim", "/".join(key_of(pvc))):
                controller.queue.add(key_of(pv))

    def volume_changed(old: PersistentVolume | None, new: PersistentVolume | None) -> None:
        for pv in (old, new):
            if pv is None:
                continue
            controller.queue.add(key_of(pv))
            for pvc in observer.pvc_cache.by_index("volume", pv.metadata.name):
                controller.queue.add(key_of(pvc))
            if (ref := pv.spec.claim_ref) is not None:
                controller.queue.add((ref.namespace, ref.name))
        if new is not None and new.spec.claim_ref is None and new.status.phase == "Available":
            enqueue_pending(volumes.class_of(new))

    def class_changed(old: StorageClass | None, new: StorageClass | None) -> None:
        if new is not None:
            enqueue_pending(new.metadata.name)
            if volumes.is_default(new.metadata.annotations):
                enqueue_pending(NO_CLASS)

    def enqueue_pending(class_name: str) -> None:
        for pvc in observer.pvc_cache.by_index("pending", class_name):
            controller.queue.add(key_of(pvc))

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        """When a pod finishes or is deleted, enqueue the PVs that it recycled or used."""
        pod = new or old
        if pod is None or (new is not None and not is_terminal(new)):
            return
        if recycled := reclaiming.recycled_by(pod):
            controller.queue.add(("", recycled))
        for key in consumers.claim_keys(pod):
            for pv in observer.pv_cache.by_index("claim", key):
                controller.queue.add(key_of(pv))

    def node_changed(old: Node | None, new: Node | None) -> None:
        if old is not None and new is None:
            for pv in observer.pv_cache.by_index("node", old.metadata.name):
                controller.queue.add(key_of(pv))
        elif new is not None and provisioning.may_offer_more(old, new):
            for storage_class in observer.class_cache.list():
                enqueue_pending(storage_class.metadata.name)

    _follow_sources(observer, controller.queue.add)
    _follow_records(observer, caches.nodes, controller.queue.add)
    observer.pvc_cache.add_handler(claim_changed)
    observer.pv_cache.add_handler(volume_changed)
    observer.class_cache.add_handler(class_changed)
    caches.pods.add_handler(pod_changed)
    caches.nodes.add_handler(node_changed)
    return controller


def _follow_sources(observer: Observer, enqueue: Callable[[Key], None]) -> None:
    """Enqueue the PVCs whose data source has changed."""

    def source_changed(key: str) -> None:
        for pvc in observer.pvc_cache.by_index("source", key):
            enqueue(key_of(pvc))

    def claim_changed(_: PersistentVolumeClaim | None, new: PersistentVolumeClaim | None) -> None:
        if new is not None:
            source_changed("/".join(("PersistentVolumeClaim", *key_of(new))))

    def volume_changed(_: PersistentVolume | None, new: PersistentVolume | None) -> None:
        if new is not None and (ref := new.spec.claim_ref) is not None:
            source_changed(f"PersistentVolumeClaim/{ref.namespace}/{ref.name}")
            for key in sources.snapshots_in(new):
                source_changed(f"VolumeSnapshot/{key}")

    observer.pvc_cache.add_handler(claim_changed)
    observer.pv_cache.add_handler(volume_changed)


def _follow_records(
    observer: Observer, nodes: Informer[Node], enqueue: Callable[[Key], None]
) -> None:
    """Enqueue a deleted PV when its record appears, and when its node returns."""

    def records_changed(old: ConfigMap | None, new: ConfigMap | None) -> None:
        if new is None:
            return
        known = old.data if old else {}
        for name in new.data:
            if name not in known:
                enqueue(("", name))

    def node_changed(old: Node | None, new: Node | None) -> None:
        had_root = old is not None and local_volumes.ROOT in old.metadata.annotations
        if new is not None and not had_root:
            for key in observer.recorded_keys(new.metadata.name):
                enqueue(key)

    observer.records_cache.add_handler(records_changed)
    nodes.add_handler(node_changed)


def _reconcile(observed: Observation) -> Iterator[Action]:
    if isinstance(observed, claims.Observed):
        return claims.reconcile(observed)
    if isinstance(observed, deleted_volumes.Returned):
        return deleted_volumes.reconcile_returned(observed)
    return reclaiming.reconcile(observed)
