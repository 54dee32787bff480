"""Deallocates an unused ResourceClaim, and deletes a generated one when its pod is done.

Source: Kubernetes pkg/controller/resourceclaim/controller.go (syncClaim).
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import ResourceClaim
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Action, Delete, Patch, tree_of


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    claim: ResourceClaim
    stale_consumers: frozenset[str]
    """The uids in reservedFor of pods that no longer need the ResourceClaim."""
    is_obsolete: bool
    """Whether the ResourceClaim was generated for a pod that no longer needs it."""
    was_deallocated: bool
    """Whether the ResourceClaim was just deallocated."""


def needs_claims(pod: Pod) -> bool:
    """Whether the pod's containers are running or may still run.

    Kubernetes: `isPodDone`, negated.
    """
    is_scheduled = bool(pod.spec.node_name)
    return not pods.is_terminal(pod) and (is_scheduled or pod.metadata.deletion_timestamp is None)


def reconcile(observed: Observed) -> Iterator[Action]:
    """Drop stale reservations, deallocate unused devices, then remove the finalizer.

    The finalizer is removed by a later reconcile than the one that deallocates.

    Kubernetes: `syncClaim`.
    """
    claim = observed.claim
    status = observed.claim.status
    is_deleted = claim.metadata.deletion_timestamp is not None
    has_finalizer = well_known.DRA_FINALIZER in claim.metadata.finalizers
    remaining = [
        consumer for consumer in status.reserved_for if consumer.uid not in observed.stale_consumers
    ]
    has_stale = len(remaining) < len(status.reserved_for)
    # The scheduler's finalizer marks the claims whose allocation this controller may clear.
    is_releasable = has_finalizer and not remaining
    is_allocated = status.allocation is not None
    should_deallocate = is_releasable and is_allocated and (has_stale or is_deleted)
    if has_stale or should_deallocate:
        change: Json = {"reservedFor": [*map(tree_of, remaining)] or None}
        if should_deallocate:
            change["allocation"] = None
        yield Patch(claim, {"status": change}, subresource="status")
    elif is_releasable and not is_allocated and (is_deleted or observed.was_deallocated):
        others = [name for name in claim.metadata.finalizers if name != well_known.DRA_FINALIZER]
        yield Patch(claim, {"metadata": {"finalizers": others or None}})
    if observed.is_obsolete and not remaining and not is_deleted:
        yield Delete(claim)
