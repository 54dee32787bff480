"""Finds a PV for a PVC: the one that it names, one that matches, or a newly provisioned one.

Source: Kubernetes pkg/controller/volume/persistentvolume/pv_controller.go (syncClaim).
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.machinery import volumes
from pybernetes.machinery.dataclass import dataclass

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
    """Candidate nodes for provisioning: the selected node, or all if none is to be selected."""
    waiting: tuple[str, ...] = ()
    """The names of unscheduled pods that use the PVC."""


def reconcile(seen: Observed) -> Iterator[Action]:
    """Find or provision a PV for the PVC, or complete a partial binding."""
    if volumes.BIND_COMPLETED in seen.claim.metadata.annotations:
        yield from _keep(seen)
    elif seen.claim.spec.volume_name:
        yield from _take_named(seen)
    elif seen.claim.metadata.deletion_timestamp is None:
        yield from _find(seen)


def _keep(seen: Observed) -> Iterator[Action]:
    """Sync a bound PVC; mark it Lost if its PV is missing or bound to another PVC."""
    claim, volume = seen.claim, seen.volume
    if not claim.spec.volume_name:
        text = "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!"
        yield from _lose(claim, "ClaimLost", text)
    elif volume is None:
        text = "Bound claim has lost its PersistentVolume. Data on the volume is lost!"
        yield from _lose(claim, "ClaimLost", text)
    elif volume.spec.claim_ref is None or volume.spec.claim_ref.uid == claim.metadata.uid:
        yield from bind(volume, claim)
    else:
        text = "Two claims are bound to the same volume, this one is bound incorrectly"
        yield from _lose(claim, "ClaimMisbound", text)


def _take_named(seen: Observed) -> Iterator[Action]:
    """Bind the PV in spec.volumeName, if it is available and compatible."""
    claim, volume = seen.claim, seen.volume
    if volume is None:
        return  # the PV may be created later
    name = volume.metadata.name
    if volumes.is_for(volume, claim):
        yield from bind(volume, claim)
    elif volume.spec.claim_ref is not None:
        text = f'volume "{name}" already bound to a different claim.'
        yield RecordEvent(claim, "Warning", "FailedBinding", text)
    elif why := volumes.mismatch_reason(volume, claim):
        text = f'Cannot bind to requested volume "{name}": {why}'
        yield RecordEvent(claim, "Warning", "VolumeMismatch", text)
    else:
        yield from bind(volume, claim)


def _find(seen: Observed) -> Iterator[Action]:
    claim = seen.claim
    is_delayed = (
        seen.storage_class is not None and seen.storage_class.volume_binding_mode == volumes.DELAYED
    )
    found = volumes.best(claim, seen.candidates, only_reserved=is_delayed)
    if found is not None:
        yield from bind(found, claim)
    elif seen.default_class and not volumes.names_class(claim):
        yield Patch(claim, {"spec": {"storageClassName": seen.default_class}})
    elif is_delayed and volumes.SELECTED_NODE not in claim.metadata.annotations:
        yield _wait_for_consumer(seen)
    elif volumes.class_of(claim):
        yield from provision(claim, seen.storage_class, seen.nodes)
    else:
        text = "no persistent volumes available for this claim and no storage class is set"
        yield RecordEvent(claim, "Normal", "FailedBinding", text)


def _lose(claim: PersistentVolumeClaim, reason: str, message: str) -> Iterator[Action]:
    if claim.status.phase != "Lost":
        status = {"phase": "Lost", "accessModes": None, "capacity": None}
        yield Patch(claim, {"status": status}, subresource="status", is_versioned=False)
        yield RecordEvent(claim, "Warning", reason, message)


def _wait_for_consumer(seen: Observed) -> RecordEvent:
    reason = "WaitForFirstConsumer"
    text = "waiting for first consumer to be created before binding"
    if seen.waiting:
        names = ",".join(seen.waiting)
        plural = "s" if len(seen.waiting) > 1 else ""
        reason, text = "WaitForPodScheduled", f"waiting for pod{plural} {names} to be scheduled"
    return RecordEvent(seen.claim, "Normal", reason, text)
