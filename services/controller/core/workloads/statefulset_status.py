"""Computes a StatefulSet's status: replica counts and revisions.

Source: Kubernetes pkg/controller/statefulset (updateStatus, completeRollingUpdate).
"""

from collections.abc import Iterator

import msgspec

from pybernetes.api.apps_v1 import StatefulSet, StatefulSetStatus
from pybernetes.contracts import auto_rollback
from pybernetes.machinery.releases import Release

from ..actions import Patch, RecheckAt, replacement_patch
from .statefulset_identity import available_at, desired_ordinals, is_terminating, version_of
from .statefulset_order import Replicas


def write_status(replicas: Replicas) -> Iterator[Patch | RecheckAt]:
    """Yield a status patch if needed, and a requeue for when the next pod becomes available.

    Kubernetes: `updateStatefulSetStatus`.
    """
    owner = replicas.owner
    status = _compute_status(replicas)
    if _is_complete(owner, status, replicas.release):
        status = msgspec.structs.replace(
            status,
            current_revision=status.update_revision,
            current_replicas=status.updated_replicas,
        )
    # After an automatic rollback, no pod will get the spec's template.
    if auto_rollback.is_rejected(status.conditions):
        status = msgspec.structs.replace(status, updated_replicas=0)
    if status != owner.status:
        yield Patch(
            owner, {"status": _status_patch(status)}, subresource="status", is_versioned=False
        )
    available_times = [available_at(owner, pod) for pod in replicas.pods.values()]
    if pending := [when for when in available_times if when is not None and when > replicas.now]:
        yield RecheckAt(min(pending))


def _compute_status(replicas: Replicas) -> StatefulSetStatus:
    """Count the pods by readiness and by revision.

    Kubernetes: `computeReplicaStatus`, `updateStatus`.
    """
    owner = replicas.owner
    all_pods = replicas.pods.values()
    available_times = [when for pod in all_pods if (when := available_at(owner, pod)) is not None]
    revision_names = [version_of(pod) for pod in all_pods if not is_terminating(pod)]
    return msgspec.structs.replace(
        owner.status,
        observed_generation=owner.metadata.generation,
        replicas=len(all_pods),
        ready_replicas=len(available_times),
        available_replicas=sum(when <= replicas.now for when in available_times),
        current_replicas=revision_names.count(replicas.current.name),
        updated_replicas=revision_names.count(replicas.update.name),
        current_revision=replicas.current.name,
        update_revision=replicas.update.name,
        collision_count=owner.status.collision_count or 0,
    )


def _is_complete(owner: StatefulSet, status: StatefulSetStatus, release: Release) -> bool:
    """Whether all desired pods are updated and ready.

    When a Kubernetes release before 1.37 is emulated, an OnDelete update never counts as complete.

    Kubernetes: `completeRollingUpdate`.
    """
    if owner.spec.update_strategy.type == "OnDelete" and release.predates("1.37"):
        return False
    counts = (status.replicas, status.ready_replicas, status.updated_replicas)
    desired = len(desired_ordinals(owner))
    return all(count == desired for count in counts)


def _status_patch(status: StatefulSetStatus) -> dict[str, object]:
    """Return the status patch without conditions; required counts are written even when zero."""
    counts = {"replicas": status.replicas, "availableReplicas": status.available_replicas}
    patch = replacement_patch(status) | counts
    del patch["conditions"]
    return patch
