"""The PVC, PV and VolumeAttributesClass protection controllers.

Each keeps a finalizer on its objects, so that none disappears while it is in use.
"""

from typing import Any

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import VolumeAttributesClass
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.machinery import well_known

from ...config import Config
from ...core.storage import consumers, protection
from ..parts import ControllerContext, Loop, LoopGroup


def claim_protection(context: ControllerContext, config: Config) -> Loop:
    """Remove the finalizer of a deleted PVC once no pod uses it."""
    caches = context.caches
    pvcs = caches.of(PersistentVolumeClaim)

    async def observe(key: Key) -> protection.Observed | None:
        pvc = pvcs.get(*key)
        if pvc is None:
            return None
        return protection.Observed(pvc, well_known.PVC_FINALIZER, await is_used(pvc))

    async def is_used(pvc: PersistentVolumeClaim) -> bool:
        """Whether a pod uses the PVC. A live list confirms a "no": the cache may miss a pod.

        Kubernetes: `isBeingUsed`, `askInformer`, `askAPIServer`.
        """
        if pvc.metadata.deletion_timestamp is None:
            return True  # the result matters only for a deleted PVC
        cached = caches.pods.by_index("claim", "/".join(key_of(pvc)))
        if any(protection.uses(pod, pvc) for pod in cached):
            return True
        live = await context.client.list(Pod, pvc.metadata.namespace)
        return any(protection.uses(pod, pvc) for pod in live.items)

    controller = context.controller(
        "persistentvolumeclaim-protection",
        observe=observe,
        reconcile=protection.reconcile,
        keys=lambda: map(key_of, pvcs.list()),
        needs=(pvcs, caches.pods),
    )

    def claim_changed(old: PersistentVolumeClaim | None, new: PersistentVolumeClaim | None) -> None:
        if new is not None and _needs_reconcile(new, well_known.PVC_FINALIZER):
            controller.queue.add(key_of(new))

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        """Enqueue the deleted PVCs of a pod that is terminating or gone."""
        if old is None or (new is not None and new.metadata.deletion_timestamp is None):
            return
        for key in consumers.claim_keys(old):
            namespace, _, name = key.partition("/")
            pvc = pvcs.get(namespace, name)
            if pvc is not None and pvc.metadata.deletion_timestamp is not None:
                controller.queue.add((namespace, name))

    pvcs.add_handler(claim_changed)
    caches.pods.add_handler(pod_changed)
    if config.release.disables("PersistentVolumeClaimUnusedSinceTime"):
        return controller
    from .unused import unused_claims

    return LoopGroup(controller, unused_claims(context))


def volume_protection(context: ControllerContext, _: Config) -> Loop:
    """Remove the finalizer of a deleted PV once it is not bound."""
    volumes = context.caches.of(PersistentVolume)

    async def observe(key: Key) -> protection.Observed | None:
        volume = volumes.get(*key)
        if volume is None:
            return None
        is_bound = volume.status.phase == "Bound"
        return protection.Observed(volume, well_known.PV_FINALIZER, is_bound)

    controller = context.controller(
        "persistentvolume-protection",
        observe=observe,
        reconcile=protection.reconcile,
        keys=lambda: map(key_of, volumes.list()),
        needs=(volumes,),
    )

    def volume_changed(old: PersistentVolume | None, new: PersistentVolume | None) -> None:
        if new is not None and _needs_reconcile(new, well_known.PV_FINALIZER):
            controller.queue.add(key_of(new))

    volumes.add_handler(volume_changed)
    return controller


def attributes_protection(context: ControllerContext, _: Config) -> Loop:
    """Remove the finalizer of a deleted VolumeAttributesClass once no PV or PVC references it."""
    caches = context.caches
    classes = caches.of(VolumeAttributesClass)
    users: tuple[Informer[Any], ...] = (
        caches.of(PersistentVolume),
        caches.of(PersistentVolumeClaim),
    )
    for informer in users:
        informer.add_index("attributes", protection.attributes_of)

    async def observe(key: Key) -> protection.Observed | None:
        attributes_class = classes.get(*key)
        if attributes_class is None:
            return None
        name = attributes_class.metadata.name
        is_used = any(informer.by_index("attributes", name) for informer in users)
        return protection.Observed(attributes_class, well_known.VAC_FINALIZER, is_used)

    controller = context.controller(
        "volumeattributesclass-protection",
        observe=observe,
        reconcile=protection.reconcile,
        keys=lambda: map(key_of, classes.list()),
        needs=(classes, *users),
    )

    def class_changed(old: VolumeAttributesClass | None, new: VolumeAttributesClass | None) -> None:
        if new is not None and _needs_reconcile(new, well_known.VAC_FINALIZER):
            controller.queue.add(key_of(new))

    def user_changed(old: Any, new: Any) -> None:
        """Enqueue the classes that a changed or deleted PV or PVC referred to until now."""
        if old is None:
            return
        for name in protection.attributes_of(old):
            controller.queue.add(("", name))  # a class has no namespace

    classes.add_handler(class_changed)
    for informer in users:
        informer.add_handler(user_changed)
    return controller


def _needs_reconcile(obj: Any, finalizer: str) -> bool:
    """Whether the finalizer must be added, or may have to be removed."""
    meta = obj.metadata
    has_finalizer = finalizer in meta.finalizers
    is_deleted = meta.deletion_timestamp is not None
    return has_finalizer if is_deleted else not has_finalizer
