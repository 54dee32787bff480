"""PVC expansion: local directories grow at once, other volumes through their CSI drivers.

Source: Kubernetes pkg/controller/volume/expand.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.contracts import local_volumes
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import volumes

from ..actions import Action, Patch, RecordEvent


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    claim: PersistentVolumeClaim
    volume: PersistentVolume


def needs_expansion(pvc: PersistentVolumeClaim) -> bool:
    """Whether a bound PVC requests more than its current capacity."""
    current = quantity.parse(pvc.status.capacity.get("storage", "0"))
    return pvc.status.phase == "Bound" and volumes.requested(pvc) > current


def reconcile(observed: Observed) -> Iterator[Action]:
    """Set the new capacity on the PV and PVC; a local directory is limited only by its disk.

    Kubernetes: `expandController.syncHandler`, `expand`.
    """
    pvc = observed.claim
    volume = observed.volume
    if not needs_expansion(pvc) or not volumes.is_for(volume, pvc):
        return
    if volume.metadata.annotations.get(volumes.PROVISIONED_BY) != local_volumes.PROVISIONER:
        text = "waiting for an external controller to expand this PVC"
        yield RecordEvent(pvc, "Normal", "ExternalExpanding", text)
        return
    size = pvc.spec.resources.requests["storage"]
    if volumes.capacity(volume) < volumes.requested(pvc):
        yield Patch(volume, {"spec": {"capacity": {"storage": size}}})
    status = {"capacity": {"storage": size}, "allocatedResources": {"storage": size}}
    yield Patch(pvc, {"status": status}, subresource="status")
    key = f"{pvc.metadata.namespace}/{pvc.metadata.name}"
    text = f"ExpandVolume succeeded for volume {key}"
    yield RecordEvent(pvc, "Normal", "VolumeResizeSuccessful", text)
