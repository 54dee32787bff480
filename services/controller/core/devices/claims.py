"""Deallocates an unused ResourceClaim, and deletes a generated one when its pod is done.

Source: Kubernetes pkg/controller/resourceclaim/controller.go (syncClaim).
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import ResourceClaim
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from .. import pods
from ..actions import Action, Delete, Patch, tree_of

FINALIZER = "resource.kubernetes.io/delete-protection"
"""Added on allocation, so that a ResourceClaim is not deleted while it holds devices."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    claim: ResourceClaim
    gone: frozenset[str]
    """The uids in reservedFor of pods that no longer need the ResourceClaim."""
    is_obsolete: bool
    """Whether the ResourceClaim was generated for a pod that no longer needs it."""
    is_freed: bool
    """Whether the ResourceClaim was just deallocated."""


def needs_claims(pod: Pod) -> bool:
    """Whether the pod's containers are running or may still run."""
    is_placed = bool(pod.spec.node_name)
    return not pods.is_terminal(pod) and (is_placed or pod.metadata.deletion_timestamp is None)


def reconcile(seen: Observed) -> Iterator[Action]:
    """Drop stale reservations, deallocate unused devices, then remove the finalizer."""
    claim, status = seen.claim, seen.claim.status
    is_deleted = claim.metadata.deletion_timestamp is not None
    is_held = FINALIZER in claim.metadata.finalizers
    kept = [consumer for consumer in status.reserved_for if consumer.uid not in seen.gone]
    is_left = len(kept) < len(status.reserved_for)
    is_returned = is_held and not kept and (is_left or is_deleted) and status.allocation is not None
    if is_left or is_returned:
        change: Json = {"reservedFor": [*map(tree_of, kept)] or None}
        if is_returned:
            change["allocation"] = None
        yield Patch(claim, {"status": change}, subresource="status")
    elif is_held and status.allocation is None and not kept and (is_deleted or seen.is_freed):
        others = [each for each in claim.metadata.finalizers if each != FINALIZER]
        yield Patch(claim, {"metadata": {"finalizers": others or None}})
    if seen.is_obsolete and not kept and not is_deleted:
        yield Delete(claim)
