"""In-use protection finalizers for PVCs, PVs and VolumeAttributesClasses.

Source: Kubernetes pkg/controller/volume/pvcprotection, pvprotection and vacprotection.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Object, Patch
from ..ownership import controller_of


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    obj: Object
    finalizer: str
    is_used: bool


def reconcile(observed: Observed) -> Iterator[Action]:
    """Keep the protection finalizer until the object is deleted and no longer in use.

    Kubernetes: `processPVC`, `processPV`, `processVAC`.
    """
    meta = observed.obj.metadata
    has_finalizer = observed.finalizer in meta.finalizers
    if meta.deletion_timestamp is None:
        if not has_finalizer:
            finalizers = [*meta.finalizers, observed.finalizer]
            yield Patch(observed.obj, {"metadata": {"finalizers": finalizers}})
    elif has_finalizer and not observed.is_used:
        remaining = [name for name in meta.finalizers if name != observed.finalizer]
        yield Patch(observed.obj, {"metadata": {"finalizers": remaining or None}})


def uses(pod: Pod, claim: PersistentVolumeClaim) -> bool:
    """Whether a scheduled pod that still exists uses the PVC.

    An ephemeral volume's PVC counts as unused once the pod is deleted with a grace period of 0.
    Only finalizers keep such a pod, and they may be waiting for the PVC to go away.

    Kubernetes: `podIsShutDown`, `podUsesPVCForDeletion`.
    """
    meta = pod.metadata
    if not pod.spec.node_name or meta.namespace != claim.metadata.namespace:
        return False
    name = claim.metadata.name
    for volume in pod.spec.volumes:
        source = volume.persistent_volume_claim
        if source is not None and source.claim_name == name:
            return True
        if volume.ephemeral is not None and f"{meta.name}-{volume.name}" == name:
            owner = controller_of(claim.metadata)
            is_deleted = meta.deletion_timestamp is not None
            is_shut_down = is_deleted and meta.deletion_grace_period_seconds == 0
            return owner is not None and owner.uid == meta.uid and not is_shut_down
    return False


def attributes_of(obj: PersistentVolume | PersistentVolumeClaim) -> Iterator[str]:
    """Yield the current and pending VolumeAttributesClass names of a PV or PVC."""
    class_names = {obj.spec.volume_attributes_class_name}
    if isinstance(obj, PersistentVolumeClaim):
        status = obj.status
        class_names.add(status.current_volume_attributes_class_name)
        if status.modify_volume_status is not None:
            class_names.add(status.modify_volume_status.target_volume_attributes_class_name)
    yield from sorted(name for name in class_names if name)
