"""A Deployment's status: replica counts, and the Available and Progressing conditions.

`kubectl rollout status` reads these conditions: `Progressing` with reason
`ProgressDeadlineExceeded` is a failed rollout.

Throughout, `new_set` is the ReplicaSet with the Deployment's current template, or None if there is
none yet. `all_sets` are all of the Deployment's ReplicaSets.

Source: Kubernetes pkg/controller/deployment/progress.go, sync.go (calculateStatus).
"""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

import msgspec

from pybernetes.api.apps_v1 import (
    Deployment,
    DeploymentCondition,
    DeploymentStatus,
    ReplicaSet,
)
from pybernetes.contracts.auto_rollback import ROLLED_BACK
from pybernetes.primitives.dataclass import dataclass

from ..actions import Patch, replacement_patch
from . import rollout
from .replicaset import FAILURE

UNLIMITED = 2**31 - 1
"""The value of `progressDeadlineSeconds` or `revisionHistoryLimit` that means no limit."""

RECHECK_AFTER = timedelta(seconds=1)
"""Requeue this long after the progress deadline, so that it has certainly passed."""

CREATE_ERROR = "ReplicaSetCreateError"

Conditions = tuple[DeploymentCondition, ...]


@dataclass(frozen=True, slots=True)
class ConditionUpdate:
    """A new reason, message and status for a Deployment condition."""

    reason: str
    message: str
    status: str = "True"


def created_update(name: str) -> ConditionUpdate:
    """Return the Progressing update for a newly created ReplicaSet."""
    return ConditionUpdate("NewReplicaSetCreated", f'Created new replica set "{name}"')


def found_update(new_set: ReplicaSet) -> ConditionUpdate:
    """Return the Progressing update for an existing ReplicaSet with the current template."""
    return ConditionUpdate("FoundNewReplicaSet", f'Found new replica set "{new_set.metadata.name}"')


def has_progressing_condition(deployment: Deployment) -> bool:
    """Whether the Deployment has a Progressing condition."""
    return _find_condition(deployment.status.conditions, "Progressing") is not None


def compute_status(
    deployment: Deployment,
    all_sets: Sequence[ReplicaSet],
    new_set: ReplicaSet | None,
    update: ConditionUpdate | None,
    now: datetime,
) -> DeploymentStatus:
    """Compute the Deployment's status.

    `update` is for the Progressing condition if this reconcile created or found the new ReplicaSet.

    Kubernetes: `syncRolloutStatus`.
    """
    new_status = _with_counts(deployment, all_sets, new_set)
    timestamp = now.replace(microsecond=0)
    conditions = new_status.conditions
    if update is not None and _has_deadline(deployment):
        conditions = _set_condition(conditions, "Progressing", update, timestamp)
    conditions = _set_condition(
        conditions, "Available", _availability(deployment, new_status), timestamp
    )
    is_terminating = deployment.metadata.deletion_timestamp is not None
    is_rolling_out = not (deployment.spec.paused or is_terminating)
    if is_rolling_out:
        # The new ReplicaSet is put first, so that its failure takes precedence.
        conditions = _copy_replica_failure(
            conditions, (new_set, *all_sets) if new_set else all_sets
        )
    conditions = _with_rollout_state(deployment, new_status, conditions, new_set, timestamp)
    return msgspec.structs.replace(new_status, conditions=conditions)


def _with_rollout_state(
    deployment: Deployment,
    new_status: DeploymentStatus,
    conditions: Conditions,
    new_set: ReplicaSet | None,
    now: datetime,
) -> Conditions:
    """Return the conditions with Progressing set, or removed, for the state of the rollout."""
    rollback = _find_condition(conditions, ROLLED_BACK)
    if rollback is not None and rollback.status == "True":
        # Pybernetes' automatic rollback has undone the rollout. Report ProgressDeadlineExceeded,
        # because no other reason makes `kubectl rollout status` fail.
        failed = ConditionUpdate("ProgressDeadlineExceeded", rollback.message, status="False")
        return _set_condition(conditions, "Progressing", failed, now)
    if deployment.metadata.deletion_timestamp is not None:
        return conditions
    is_paused = deployment.spec.paused
    if not _has_deadline(deployment):
        if is_paused:
            return conditions
        return tuple(condition for condition in conditions if condition.type != "Progressing")
    if is_paused or _was_paused(conditions):
        update = _pause_update(deployment, conditions)
        conditions = _set_condition(conditions, "Progressing", update, now)
    if is_paused:
        return conditions
    return _update_progressing(deployment, new_status, conditions, new_set, now)


def status_patch(deployment: Deployment, status: DeploymentStatus) -> Patch:
    """Return the patch that replaces the status, without a resourceVersion precondition."""
    return Patch(
        deployment, {"status": replacement_patch(status)}, subresource="status", is_versioned=False
    )


def write_create_error(deployment: Deployment, error: str, now: datetime) -> Iterator[Patch]:
    """Report that the API server refuses the new ReplicaSet, unless that is reported already."""
    update = ConditionUpdate(CREATE_ERROR, error, status="False")
    old = deployment.status
    conditions = _set_condition(old.conditions, "Progressing", update, now.replace(microsecond=0))
    if _has_deadline(deployment) and conditions != old.conditions:
        yield status_patch(deployment, msgspec.structs.replace(old, conditions=conditions))


def collision_patch(deployment: Deployment) -> Patch:
    """Return the patch that increments collisionCount, so that the next name differs."""
    count = (deployment.status.collision_count or 0) + 1
    return Patch(deployment, {"status": {"collisionCount": count}}, subresource="status")


def is_complete(deployment: Deployment, status: DeploymentStatus) -> bool:
    """Return whether all replicas are of the current template, and available.

    Kubernetes: `DeploymentComplete`.
    """
    desired = rollout.replicas(deployment)
    return (
        status.updated_replicas == desired
        and status.replicas == desired
        and status.available_replicas == desired
        and status.observed_generation >= deployment.metadata.generation
    )


def deadline(deployment: Deployment) -> datetime | None:
    """Return the progress deadline of an ongoing rollout; None if there is none.

    Kubernetes: `requeueStuckDeployment`.
    """
    progressing = _find_condition(deployment.status.conditions, "Progressing")
    if (
        not _has_deadline(deployment)
        or deployment.spec.paused
        or progressing is None
        or progressing.last_update_time is None
        or progressing.reason in ("ProgressDeadlineExceeded", "NewReplicaSetAvailable")
        or is_complete(deployment, deployment.status)
    ):
        return None
    limit = timedelta(seconds=deployment.spec.progress_deadline_seconds or 0)
    return progressing.last_update_time + limit + RECHECK_AFTER


def _with_counts(
    deployment: Deployment, all_sets: Sequence[ReplicaSet], new_set: ReplicaSet | None
) -> DeploymentStatus:
    """Return the status with the ReplicaSets' counts summed up. Kubernetes: `calculateStatus`."""
    available = rollout.total_available(all_sets)
    return msgspec.structs.replace(
        deployment.status,
        observed_generation=deployment.metadata.generation,
        replicas=sum(rs.status.replicas for rs in all_sets),
        updated_replicas=new_set.status.replicas if new_set else 0,
        ready_replicas=sum(rs.status.ready_replicas for rs in all_sets),
        available_replicas=available,
        unavailable_replicas=max(0, rollout.total_replicas(all_sets) - available),
        terminating_replicas=_count_terminating(all_sets),
    )


def _count_terminating(all_sets: Sequence[ReplicaSet]) -> int | None:
    """Return the number of terminating pods; None if a ReplicaSet does not report it.

    Kubernetes: `GetTerminatingReplicaCountForReplicaSets`.
    """
    # A ReplicaSet without an observedGeneration has never been synced, and is left out.
    counts = [rs.status.terminating_replicas for rs in all_sets if rs.status.observed_generation]
    reported = [count for count in counts if count is not None]
    return sum(reported) if len(reported) == len(counts) else None


def _availability(deployment: Deployment, status: DeploymentStatus) -> ConditionUpdate:
    minimum = rollout.replicas(deployment) - rollout.max_unavailable(deployment)
    if status.available_replicas >= minimum:
        return ConditionUpdate("MinimumReplicasAvailable", "Deployment has minimum availability.")
    return ConditionUpdate(
        "MinimumReplicasUnavailable",
        "Deployment does not have minimum availability.",
        status="False",
    )


def _copy_replica_failure(conditions: Conditions, sets: Sequence[ReplicaSet]) -> Conditions:
    """Copy the ReplicaFailure condition from the first ReplicaSet that has one.

    Kubernetes: `getReplicaFailures`.
    """
    failures = [
        condition for rs in sets for condition in rs.status.conditions if condition.type == FAILURE
    ]
    if not failures:
        return tuple(condition for condition in conditions if condition.type != FAILURE)
    first = failures[0]
    update = ConditionUpdate(first.reason, first.message, first.status)
    return _set_condition(conditions, FAILURE, update, first.last_transition_time)


def _update_progressing(
    deployment: Deployment,
    status: DeploymentStatus,
    conditions: Conditions,
    new_set: ReplicaSet | None,
    now: datetime,
) -> Conditions:
    """Update the Progressing condition: complete, progressing or timed out."""
    progressing = _find_condition(conditions, "Progressing")
    if (
        status.replicas == status.updated_replicas
        and progressing is not None
        and progressing.reason == "NewReplicaSetAvailable"
    ):
        return conditions  # the rollout has completed, and no new one has begun
    subject = (
        f'ReplicaSet "{new_set.metadata.name}"'
        if new_set
        else f'Deployment "{deployment.metadata.name}"'
    )
    if is_complete(deployment, status):
        update = ConditionUpdate(
            "NewReplicaSetAvailable", f"{subject} has successfully progressed."
        )
        return _set_condition(conditions, "Progressing", update, now)
    if _has_progressed(deployment.status, status):
        update = ConditionUpdate("ReplicaSetUpdated", f"{subject} is progressing.")
        return _set_condition(conditions, "Progressing", update, now, force_refresh=True)
    if _has_timed_out(deployment, progressing, now):
        update = ConditionUpdate(
            "ProgressDeadlineExceeded", f"{subject} has timed out progressing.", status="False"
        )
        return _set_condition(conditions, "Progressing", update, now)
    return conditions


def _has_progressed(before: DeploymentStatus, after: DeploymentStatus) -> bool:
    """Whether there are more new, ready or available pods, or fewer old ones.

    Kubernetes: `DeploymentProgressing`.
    """
    return (
        after.updated_replicas > before.updated_replicas
        or after.replicas - after.updated_replicas < before.replicas - before.updated_replicas
        or after.ready_replicas > before.ready_replicas
        or after.available_replicas > before.available_replicas
    )


def _has_timed_out(
    deployment: Deployment, progressing: DeploymentCondition | None, now: datetime
) -> bool:
    """Whether the Progressing condition is older than the deadline.

    Kubernetes: `DeploymentTimedOut`.
    """
    if progressing is None or progressing.reason == "NewReplicaSetAvailable":
        return False
    if progressing.reason == "ProgressDeadlineExceeded":
        return True
    limit = timedelta(seconds=deployment.spec.progress_deadline_seconds or 0)
    return progressing.last_update_time is not None and progressing.last_update_time + limit < now


def _was_paused(conditions: Conditions) -> bool:
    progressing = _find_condition(conditions, "Progressing")
    return progressing is not None and progressing.reason == "DeploymentPaused"


def _pause_update(deployment: Deployment, conditions: Conditions) -> ConditionUpdate:
    """Return the paused or resumed update; ProgressDeadlineExceeded is kept.

    Kubernetes: `checkPausedConditions`.
    """
    progressing = _find_condition(conditions, "Progressing")
    if progressing is not None and progressing.reason == "ProgressDeadlineExceeded":
        return ConditionUpdate(progressing.reason, progressing.message, progressing.status)
    if deployment.spec.paused:
        return ConditionUpdate("DeploymentPaused", "Deployment is paused", status="Unknown")
    return ConditionUpdate("DeploymentResumed", "Deployment is resumed", status="Unknown")


def _set_condition(
    conditions: Conditions,
    type_: str,
    update: ConditionUpdate,
    now: datetime | None,
    *,
    force_refresh: bool = False,
) -> Conditions:
    """Set a condition. One with the same status and reason is kept, unless `force_refresh`.

    Kubernetes: `SetDeploymentCondition`.
    """
    old = _find_condition(conditions, type_)
    same_status = old is not None and old.status == update.status
    if old is not None and same_status and old.reason == update.reason and not force_refresh:
        return conditions
    since = old.last_transition_time if old is not None and same_status else now
    condition = DeploymentCondition(
        type=type_,
        status=update.status,
        last_update_time=now,
        last_transition_time=since,
        reason=update.reason,
        message=update.message,
    )
    return (*(other for other in conditions if other.type != type_), condition)


def _find_condition(conditions: Conditions, type_: str) -> DeploymentCondition | None:
    return next((condition for condition in conditions if condition.type == type_), None)


def _has_deadline(deployment: Deployment) -> bool:
    """Whether progressDeadlineSeconds sets a limit. Kubernetes: `HasProgressDeadline`."""
    limit = deployment.spec.progress_deadline_seconds
    return limit is not None and limit != UNLIMITED
