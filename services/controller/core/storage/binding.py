"""Binds a PV and a PVC to each other, in an order that survives a crash between the writes.

The PV is written first. Once its claimRef is set, any later reconcile completes the binding.

Source: Kubernetes pkg/controller/volume/persistentvolume/pv_controller.go (bind, unbindVolume).
"""

from collections.abc import Iterator
from contextlib import suppress

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.contracts import local_volumes
from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json
from pybernetes.rules import volumes

from ..actions import Action, Patch, RecordEvent

_PRE_RESIZE_CAPACITY = "volume.alpha.kubernetes.io/pre-resize-capacity"
"""PV annotation: the size of the file system, which a node has yet to expand."""


def bind(volume: PersistentVolume, claim: PersistentVolumeClaim) -> Iterator[Action]:
    """Write the missing parts of a PV-PVC binding; nothing if it is complete.

    A PV is not bound while its node is copying data into it.

    Kubernetes: `bind`.
    """
    if local_volumes.COPY_FROM in volume.metadata.annotations:
        if error := volume.metadata.annotations.get(local_volumes.COPY_ERROR):
            yield RecordEvent(claim, "Warning", "ProvisioningFailed", error)
        return
    yield from _bind_volume_to_claim(volume, claim)
    yield from set_phase(volume, "Bound")
    yield from _bind_claim_to_volume(volume, claim)
    yield from _write_claim_status(volume, claim)


def _bind_volume_to_claim(
    volume: PersistentVolume, claim: PersistentVolumeClaim
) -> Iterator[Action]:
    """Set the PV's claimRef. Kubernetes: `bindVolumeToClaim`."""
    ref = volume.spec.claim_ref
    if ref is None or ref.uid != claim.metadata.uid:
        change: Json = {"spec": {"claimRef": reference(claim)}}
        if not volumes.is_for(volume, claim):  # the PV was not pre-bound to this PVC
            change["metadata"] = {"annotations": {volumes.BOUND_BY_CONTROLLER: "yes"}}
        yield Patch(volume, change)


def _bind_claim_to_volume(
    volume: PersistentVolume, claim: PersistentVolumeClaim
) -> Iterator[Action]:
    """Set the PVC's volumeName and annotations. Kubernetes: `bindClaimToVolume`."""
    annotations = {}
    if claim.spec.volume_name != volume.metadata.name:
        annotations[volumes.BOUND_BY_CONTROLLER] = "yes"
    if volumes.BIND_COMPLETED not in claim.metadata.annotations:
        annotations[volumes.BIND_COMPLETED] = "yes"
    if annotations:
        change = {"metadata": {"annotations": annotations}}
        yield Patch(claim, {**change, "spec": {"volumeName": volume.metadata.name}})


def unbind(volume: PersistentVolume) -> Iterator[Action]:
    """Undo an incomplete binding; a user's pre-binding to a PVC name is kept.

    Kubernetes: `unbindVolume`.
    """
    if volumes.BOUND_BY_CONTROLLER in volume.metadata.annotations:
        annotations = {volumes.BOUND_BY_CONTROLLER: None}
        yield Patch(volume, {"metadata": {"annotations": annotations}, "spec": {"claimRef": None}})
    else:
        yield Patch(volume, {"spec": {"claimRef": {"uid": None}}})
    yield from set_phase(volume, "Available")


def reference(claim: PersistentVolumeClaim) -> Json:
    """Return the claimRef for a PVC."""
    meta = claim.metadata
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "namespace": meta.namespace,
        "name": meta.name,
        "uid": meta.uid,
        "resourceVersion": meta.resource_version,
    }


def set_phase(
    volume: PersistentVolume, phase: str, message: str = "", *, is_versioned: bool = False
) -> Iterator[Patch]:
    """Set the PV's phase, unless it is already set. Kubernetes: `updateVolumePhase`."""
    if volume.status.phase != phase:
        status = {"phase": phase, "message": message or None}
        yield Patch(volume, {"status": status}, subresource="status", is_versioned=is_versioned)


def _write_claim_status(volume: PersistentVolume, claim: PersistentVolumeClaim) -> Iterator[Action]:
    """Update the PVC's status. Capacity is set only on binding; resizes are the expander's job.

    Kubernetes: `updateClaimStatus`.
    """
    spec = volume.spec
    change: Json = {}
    if claim.status.phase != "Bound":
        change["phase"] = "Bound"
        change["capacity"] = dict(spec.capacity)
        with suppress(KeyError, ValueError):  # the annotation is missing or invalid
            size = volume.metadata.annotations[_PRE_RESIZE_CAPACITY]
            change["capacity"]["storage"] = quantity.canonical(size)
    if claim.status.phase == "Pending":
        change["currentVolumeAttributesClassName"] = spec.volume_attributes_class_name
    if claim.status.access_modes != spec.access_modes:
        change["accessModes"] = list(spec.access_modes)
    if change:
        yield Patch(claim, {"status": change}, subresource="status", is_versioned=False)
