"""Maintains the Unused condition of a bound PVC, which says whether any live pod refers to it.

Source: Kubernetes pkg/controller/volume/pvcprotection. Unlike there, the pod cache decides alone,
without listing the namespace's pods. A pod that reaches the cache late corrects the condition.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime

from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.machinery import conditions
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Action, Patch, tree_of
from ..ownership import controller_of

UNUSED = "Unused"
_REASON_AND_MESSAGE = {
    "True": ("NoPodsUsingPVC", "No pods are currently referencing this PVC"),
    "False": ("PodUsingPVC", "A pod is currently referencing this PVC"),
}


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    claim: PersistentVolumeClaim
    pods: Sequence[Pod]
    """The pods with a volume that refers to a PVC of this name, even an ephemeral volume."""
    now: datetime


def reconcile(observed: Observed) -> Iterator[Action]:
    """Set the condition; an unbound PVC gets none, since that would conflict with its binding.

    Kubernetes: `setUnusedCondition`.
    """
    claim = observed.claim
    if claim.status.phase != "Bound" or claim.metadata.deletion_timestamp is not None:
        return
    is_used = any(_uses(pod, claim) for pod in observed.pods)
    status = "False" if is_used else "True"
    if not any(
        (condition.type, condition.status) == (UNUSED, status)
        for condition in claim.status.conditions
    ):
        reason, message = _REASON_AND_MESSAGE[status]
        old = map(tree_of, claim.status.conditions)
        new = conditions.put(old, UNUSED, status, now=observed.now, reason=reason, message=message)
        yield Patch(claim, {"status": {"conditions": new}}, subresource="status")


def has_ended(pod: Pod) -> bool:
    """Whether a pod has finished, or is deleted and runs no container."""
    if pods.is_terminal(pod):
        return True
    if pod.metadata.deletion_timestamp is None:
        return False
    status = pod.status
    return all(
        container.state.terminated is not None or container.state.waiting is not None
        for container in (
            *status.init_container_statuses,
            *status.container_statuses,
            *status.ephemeral_container_statuses,
        )
    )


def _uses(pod: Pod, claim: PersistentVolumeClaim) -> bool:
    """Whether a pod, even an unscheduled one, uses the PVC.

    An ephemeral volume uses only a PVC that its pod owns.

    Kubernetes: `podUsesPVCForUnusedSince`.
    """
    owner = controller_of(claim.metadata)
    sources = (volume.persistent_volume_claim for volume in pod.spec.volumes)
    is_named = any(source and source.claim_name == claim.metadata.name for source in sources)
    is_owned = owner is not None and owner.uid == pod.metadata.uid
    return (is_named or is_owned) and not has_ended(pod)
