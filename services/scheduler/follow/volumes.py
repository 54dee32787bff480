"""Watches PVCs, PVs, StorageClasses, attached volumes and the capacity of CSI drivers."""

from collections.abc import Callable

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.api.storage_v1 import (
    CSIDriver,
    CSINode,
    CSIStorageCapacity,
    StorageClass,
    VolumeAttachment,
)
from pybernetes.client.informer import Informers

from ..core.attachments import Attachments
from ..core.framework import Change, Wake
from ..core.storage_capacity import StorageCapacity
from ..core.volumes import Volumes, key_of

VOLUMES = (PersistentVolumeClaim, PersistentVolume, StorageClass)


def follow_volumes(
    informers: Informers, volumes: Volumes, on_change: Callable[[str], None], wake: Wake
) -> None:
    """Sync `volumes` with the informers.

    `on_change` gets the `namespace/name` of each changed PVC. For a changed PV, it gets the key of
    the PV's claim ("" without one), and the PV's name.
    """

    def on_claim(old: PersistentVolumeClaim | None, new: PersistentVolumeClaim | None) -> None:
        if new is not None:
            volumes.set_claim(new)
            wake(frozenset({Change.CLAIM}), claim=key_of(new))
        elif old is not None:
            volumes.remove_claim(old)
        if (pvc := new or old) is not None:
            on_change(key_of(pvc))

    def on_volume(old: PersistentVolume | None, new: PersistentVolume | None) -> None:
        if new is not None:
            volumes.set_volume(new)
            ref = new.spec.claim_ref
            claim_key = "" if ref is None else f"{ref.namespace}/{ref.name}"
            wake(frozenset({Change.VOLUME}), claim=claim_key)
            on_change(claim_key)
        elif old is not None:
            volumes.remove_volume(old)
        if (volume := new or old) is not None:
            on_change(volume.metadata.name)

    def on_class(old: StorageClass | None, new: StorageClass | None) -> None:
        if new is not None:
            volumes.classes[new.metadata.name] = new
            wake(frozenset({Change.STORAGE_CLASS}))
        elif old is not None:
            del volumes.classes[old.metadata.name]

    informers.of(PersistentVolumeClaim).add_handler(on_claim)
    informers.of(PersistentVolume).add_handler(on_volume)
    informers.of(StorageClass).add_handler(on_class)


ATTACHMENTS = (CSINode, VolumeAttachment)


def follow_attachments(informers: Informers, attachments: Attachments, wake: Wake) -> None:
    """Sync `attachments` with the informers; call `wake` when a node may have more capacity."""

    def on_node(old: CSINode | None, new: CSINode | None) -> None:
        if new is not None:
            has_changed = attachments.set_limits(new)
            if has_changed:
                wake(frozenset({Change.ATTACHMENTS}))
        elif old is not None:
            attachments.remove_limits(old.metadata.name)

    def on_attachment(old: VolumeAttachment | None, new: VolumeAttachment | None) -> None:
        if new is not None:
            attachments.attach(new)
        elif old is not None:
            attachments.detach(old)
            wake(frozenset({Change.ATTACHMENTS}))

    informers.of(CSINode).add_handler(on_node)
    informers.of(VolumeAttachment).add_handler(on_attachment)


def follow_required_drivers(informers: Informers, attachments: Attachments, wake: Wake) -> None:
    """Sync the CSIDrivers that a pod's node must have."""

    def on_driver(old: CSIDriver | None, new: CSIDriver | None) -> None:
        if new is not None and new.spec.prevent_pod_scheduling_if_missing:
            attachments.required.add(new.metadata.name)
        elif old is not None and old.spec.prevent_pod_scheduling_if_missing:
            attachments.required.discard(old.metadata.name)
            wake(frozenset({Change.ATTACHMENTS}))

    informers.of(CSIDriver).add_handler(on_driver)


STORAGE_CAPACITY = (CSIDriver, CSIStorageCapacity)


def follow_storage_capacity(informers: Informers, capacity: StorageCapacity, wake: Wake) -> None:
    """Sync `capacity` with the informers."""

    def on_driver(old: CSIDriver | None, new: CSIDriver | None) -> None:
        if new is not None and new.spec.storage_capacity:
            capacity.drivers.add(new.metadata.name)
        elif old is not None and old.spec.storage_capacity:
            capacity.drivers.discard(old.metadata.name)
            wake(frozenset({Change.STORAGE_CAPACITY}))

    def on_capacity(old: CSIStorageCapacity | None, new: CSIStorageCapacity | None) -> None:
        if old is not None:
            capacity.remove(old)
        if new is not None:
            capacity.add(new)
            wake(frozenset({Change.STORAGE_CAPACITY}))

    informers.of(CSIDriver).add_handler(on_driver)
    informers.of(CSIStorageCapacity).add_handler(on_capacity)
