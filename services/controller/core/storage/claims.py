"""Finds a PV for a PVC: the one that it names, one that matches, or a newly provisioned one.

Source: Kubernetes pkg/controller/volume/persistentvolume/pv_controller.go (syncClaim).
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import volumes

from ..actions import Action, Patch, RecordEvent
from .binding import bind
from .provisioning import provision


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one PVC's reconcile."""

    claim: PersistentVolumeClaim
    volume: PersistentVolume | None = None
    """The PV in the PVC's spec.volumeName."""
    candidates: tuple[PersistentVolume, ...] = ()
    """Unbound PVs of the PVC's StorageClass, and PVs whose claimRef is this PVC."""
    storage_class: StorageClass | None = None
    """The PVC's StorageClass."""
    default_class: str = ""
    """The name of the default StorageClass; empty if there is none."""
    nodes: tuple[Node, ...] = ()
    """Candidate nodes for provisioning: the source's node, the selected node, or all."""
    waiting: tuple[str, ...] = ()
    """The names of unscheduled pods that use the PVC."""
    source: PersistentVolumeClaim | PersistentVolume | None = None
    """The PVC's data source: the PV that stores it, or else a source PVC that has no usable PV."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Find or provision a PV for the PVC, or complete a partial binding.

    Kubernetes: `syncClaim`.
    """
    if volumes.BIND_COMPLETED in observed.claim.metadata.annotations:
        yield from _sync_bound(observed)
    elif observed.claim.metadata.deletion_timestamp is not None:
        # Differs from Kubernetes: a PVC that is being deleted is not bound, because its PV would
        # be released at once, and perhaps deleted.
        return
    elif observed.claim.spec.volume_name:
        yield from _bind_requested_pv(observed)
    else:
        yield from _sync_unbound(observed)


def _sync_bound(observed: Observed) -> Iterator[Action]:
    """Sync a bound PVC; mark it Lost if its PV is missing or bound to another PVC.

    Kubernetes: `syncBoundClaim`.
    """
    pvc = observed.claim
    pv = observed.volume
    if not pvc.spec.volume_name:
        text = "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!"
        yield from _mark_lost(pvc, "ClaimLost", text)
    elif pv is None:
        text = "Bound claim has lost its PersistentVolume. Data on the volume is lost!"
        yield from _mark_lost(pvc, "ClaimLost", text)
    elif pv.spec.claim_ref is None or pv.spec.claim_ref.uid == pvc.metadata.uid:
        yield from bind(pv, pvc)
    else:
        text = "Two claims are bound to the same volume, this one is bound incorrectly"
        yield from _mark_lost(pvc, "ClaimMisbound", text)


def _bind_requested_pv(observed: Observed) -> Iterator[Action]:
    """Bind the PV in spec.volumeName, if it is available and compatible.

    Kubernetes: `syncUnboundClaim`, `checkVolumeSatisfyClaim`.
    """
    pvc = observed.claim
    pv = observed.volume
    if pv is None:
        yield from _set_phase_without_pv(pvc, "Pending")  # the PV may be created later
        return
    name = pv.metadata.name
    if volumes.is_for(pv, pvc):
        yield from bind(pv, pvc)
    elif pv.spec.claim_ref is not None:
        text = f'volume "{name}" already bound to a different claim.'
        yield RecordEvent(pvc, "Warning", "FailedBinding", text)
        if volumes.BOUND_BY_CONTROLLER not in pvc.metadata.annotations:
            yield from _set_phase_without_pv(pvc, "Pending")
    elif mismatch := volumes.mismatch_reason(pv, pvc):
        text = f'Cannot bind to requested volume "{name}": {mismatch}'
        yield RecordEvent(pvc, "Warning", "VolumeMismatch", text)
        yield from _set_phase_without_pv(pvc, "Pending")
    else:
        yield from bind(pv, pvc)


def _sync_unbound(observed: Observed) -> Iterator[Action]:
    """Bind the best matching PV; without one, set the default class, wait or provision.

    Kubernetes: `syncUnboundClaim`, `findBestMatchForClaim`, `assignDefaultStorageClass`.
    """
    pvc = observed.claim
    is_delayed = volumes.waits_for_consumer(pvc, observed.storage_class)
    is_copy = volumes.is_local_copy(pvc, observed.storage_class)
    # Unlike the scheduler, this controller checks the access modes even of a pre-bound PV.
    candidates = (volume for volume in observed.candidates if volumes.has_access_modes(volume, pvc))
    pv = volumes.best_match(pvc, candidates, only_reserved=is_delayed or is_copy)
    if pv is not None:
        yield from bind(pv, pvc)
    elif observed.default_class and not volumes.has_explicit_class(pvc):
        yield Patch(pvc, {"spec": {"storageClassName": observed.default_class}})
    elif is_delayed and volumes.SELECTED_NODE not in pvc.metadata.annotations:
        yield _wait_for_consumer(observed)
        yield from _set_phase_without_pv(pvc, "Pending")
    elif volumes.class_of(pvc):
        yield from provision(pvc, observed.storage_class, observed.nodes, observed.source)
    else:
        text = "no persistent volumes available for this claim and no storage class is set"
        yield RecordEvent(pvc, "Normal", "FailedBinding", text)
        yield from _set_phase_without_pv(pvc, "Pending")


def _set_phase_without_pv(pvc: PersistentVolumeClaim, phase: str) -> Iterator[Action]:
    """Set the phase, and remove what the status says about a PV."""
    if pvc.status.phase != phase:
        cleared_fields = dict.fromkeys(
            ("accessModes", "capacity", "currentVolumeAttributesClassName")
        )
        yield Patch(pvc, {"status": {"phase": phase, **cleared_fields}}, subresource="status")


def _mark_lost(pvc: PersistentVolumeClaim, reason: str, message: str) -> Iterator[Action]:
    if pvc.status.phase != "Lost":
        yield from _set_phase_without_pv(pvc, "Lost")
        yield RecordEvent(pvc, "Warning", reason, message)


def _wait_for_consumer(observed: Observed) -> RecordEvent:
    """Return the Event that says why a WaitForFirstConsumer PVC is pending.

    Kubernetes: `emitEventForUnboundDelayBindingClaim`.
    """
    reason = "WaitForFirstConsumer"
    text = "waiting for first consumer to be created before binding"
    if observed.waiting:
        names = ",".join(observed.waiting)
        plural = "s" if len(observed.waiting) > 1 else ""
        reason = "WaitForPodScheduled"
        text = f"waiting for pod{plural} {names} to be scheduled"
    return RecordEvent(observed.claim, "Normal", reason, text)
