"""The rules of `pybernetes why` for Deployments, ReplicaSets, StatefulSets and DaemonSets.

They report pods that cannot be created, and stuck rollouts. Existing pods are examined separately.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Any, Final

from pybernetes.api.apps_v1 import DaemonSet, Deployment, StatefulSet
from pybernetes.api.core_v1 import Pod

from . import admission, pods, rollbacks, steps
from .findings import WARNING, Object, Ref
from .inquiry import (
    EVENT_LIFETIME,
    Cause,
    Inquiry,
    creation_time,
    find_condition,
    first_seen,
    last_seen,
    last_transition,
    message_of,
    waiting_cause,
)

FAILED_POD_LIFETIME: Final = timedelta(minutes=1)
"""How long a rejected or evicted pod is reported as the cause of a missing replica."""


def check_deployment(inquiry: Inquiry, deployment: Deployment) -> Iterator[Cause]:
    """Yield the faults of a Deployment itself."""
    desired = _desired_replicas(deployment)
    status = deployment.status
    is_done = status.replicas == status.updated_replicas == status.available_replicas == desired
    yield from rollbacks.check(deployment, is_available=is_done)
    if is_done and _is_status_current(deployment):
        return
    ref = Ref.of(deployment)
    progressing = (
        None if rollbacks.is_rolled_back(deployment) else find_condition(deployment, "Progressing")
    )
    failure = find_condition(deployment, "ReplicaFailure")
    counts = _format_counts(desired, status.updated_replicas, status.available_replicas)
    if failure is not None and failure.status == "True" and failure.reason == "FailedCreate":
        cause = admission.explain_refusal(
            inquiry, deployment, failure.message, last_transition(failure)
        )
        yield cause._replace(fallback_for=ref)  # its ReplicaSet may have a newer message
    elif (
        progressing is not None and progressing.status == "False" and _is_status_current(deployment)
    ):
        if progressing.reason == "ReplicaSetCreateError":
            yield admission.explain_refusal(
                inquiry, deployment, progressing.message, last_transition(progressing)
            )
            return
        summary = f"The rollout of {ref.title} has exceeded its progress deadline."
        next_steps = steps.kubectl("Find out why the new pods are not ready", "describe", ref)
        has_older_revision = len(inquiry.snapshot.owned_by(deployment)) > 1
        if has_older_revision and not deployment.spec.paused:
            next_steps += steps.kubectl("Roll back", "rollout undo", ref)
        yield Cause(
            reason=progressing.reason,
            summary=summary,
            chain=(ref,),
            evidence=[progressing.message, counts],
            next_steps=next_steps,
            fallback_for=ref,
        )
    elif inquiry.wants_details and deployment.spec.paused:
        next_steps = steps.kubectl("Resume the rollout", "rollout resume", ref)
        yield waiting_cause(ref, f"The rollout of {ref.title} is paused.", [counts], next_steps)
    elif inquiry.wants_details:
        yield _rollout_in_progress(deployment, counts)


def check_replica_set(inquiry: Inquiry, replica_set: Any) -> Iterator[Cause]:
    """Yield the faults of a ReplicaSet or a ReplicationController."""
    desired = _desired_replicas(replica_set)
    status = replica_set.status
    if status.available_replicas >= desired:
        return
    failure = find_condition(replica_set, "ReplicaFailure")
    if failure is not None and failure.status == "True" and failure.reason == "FailedCreate":
        # The condition keeps its first message, even if a later attempt fails for another reason.
        message = failure.message
        events = inquiry.warning_events(replica_set, "FailedCreate")
        refusals = [event for event in events if admission.is_refusal(message_of(event))]
        if refusals and last_seen(refusals[0]) > last_transition(failure):
            message = message_of(refusals[0]).removeprefix("Error creating: ")
        yield admission.explain_refusal(inquiry, replica_set, message, last_transition(failure))
    yield from _check_rejected_pods(inquiry, replica_set)
    if inquiry.wants_details:
        yield _rollout_in_progress(
            replica_set, f"{status.available_replicas} of {desired} pods are available."
        )


def check_stateful_set(inquiry: Inquiry, stateful_set: StatefulSet) -> Iterator[Cause]:
    """Yield the faults of a StatefulSet itself."""
    desired = _desired_replicas(stateful_set)
    spec = stateful_set.spec
    status = stateful_set.status
    is_complete = status.replicas == status.available_replicas == desired
    yield from rollbacks.check(stateful_set, is_available=is_complete)
    can_create_next = (
        spec.pod_management_policy == "Parallel" or status.ready_replicas >= status.replicas
    )
    if status.replicas < desired and can_create_next:
        yield from check_failed_create(inquiry, stateful_set)
    if inquiry.wants_details:
        rolling = spec.update_strategy.rolling_update
        partition = (rolling.partition or 0) if rolling else 0
        is_on_delete = spec.update_strategy.type == "OnDelete"
        replicas_to_update = 0 if is_on_delete else desired - partition
        is_updated = status.updated_replicas >= replicas_to_update
        if not (is_updated and is_complete and _is_status_current(stateful_set)):
            counts = _format_counts(desired, status.updated_replicas, status.available_replicas)
            yield _rollout_in_progress(stateful_set, counts)


def check_daemon_set(inquiry: Inquiry, daemon_set: DaemonSet) -> Iterator[Cause]:
    """Yield the faults of a DaemonSet itself."""
    status = daemon_set.status
    desired = status.desired_number_scheduled
    updated = status.updated_number_scheduled
    yield from rollbacks.check(daemon_set, is_available=not status.number_unavailable)
    if status.current_number_scheduled < desired:
        yield from check_failed_create(inquiry, daemon_set)
    is_updated = updated >= desired or daemon_set.spec.update_strategy.type == "OnDelete"
    is_done = is_updated and status.number_available >= desired and _is_status_current(daemon_set)
    if inquiry.wants_details and not is_done:
        yield _rollout_in_progress(
            daemon_set, _format_counts(desired, updated, status.number_available)
        )


def check_failed_create(
    inquiry: Inquiry, owner: Object, last_success: datetime | None = None
) -> Iterator[Cause]:
    """Yield why a controller that lacks pods or Jobs cannot create them, from its events.

    `last_success` is when the controller last created a pod or Job, which may since be deleted.
    """
    events = inquiry.warning_events(owner, "FailedCreate")  # the newest first
    if not events:
        return
    last_failure = last_seen(events[0])
    if last_failure < inquiry.now - EVENT_LIFETIME:
        return
    creation_times = map(creation_time, inquiry.snapshot.owned_by(owner))
    last_creation = max([last_success or creation_time(owner), *creation_times])
    has_created_since = last_creation > last_failure
    if not has_created_since:
        since = max(last_creation, min(map(first_seen, events)))
        message = message_of(events[0]).removeprefix("Error creating: ")
        yield admission.explain_refusal(inquiry, owner, message, since)


def _check_rejected_pods(inquiry: Inquiry, owner: Object) -> Iterator[Cause]:
    """Yield the pods that their nodes have just rejected or evicted."""

    def recently_failed_pods_by_owner() -> dict[str, list[Pod]]:
        pods_by_owner_uid: dict[str, list[Pod]] = {}
        for pod in inquiry.snapshot.suspect_pods():
            if pod.status.phase == "Failed" and pod.metadata.deletion_timestamp is None:
                ended = max(creation_time(pod), last_transition(find_condition(pod, "Ready")))
                if inquiry.now < ended + FAILED_POD_LIFETIME:
                    for reference in pod.metadata.owner_references:
                        pods_by_owner_uid.setdefault(reference.uid, []).append(pod)
        return pods_by_owner_uid

    failed_pods = inquiry.cached("failed pods", recently_failed_pods_by_owner)
    for pod in failed_pods.get(owner.metadata.uid, ()):
        next_steps = steps.kubectl(
            "Fix the cause, or the next pod may fail too", "describe", Ref.of(pod)
        )
        yield pods.explain_failure(inquiry, pod)._replace(severity=WARNING, next_steps=next_steps)


def _desired_replicas(workload: Any) -> int:
    return 1 if workload.spec.replicas is None else int(workload.spec.replicas)


def _is_status_current(workload: Any) -> bool:
    """Return whether a workload's status describes its latest spec."""
    return bool(workload.status.observed_generation >= workload.metadata.generation)


def _format_counts(desired: int, updated: int, available: int) -> str:
    return f"Pods: {desired} desired, {updated} up to date, {available} available."


def _rollout_in_progress(workload: Any, counts: str) -> Cause:
    """Return the Waiting cause of a workload whose rollout is in progress."""
    ref = Ref.of(workload)
    if not _is_status_current(workload):
        summary = f"The controller has not yet seen the latest change to {ref.title}."
        next_steps = steps.advise("If this persists, check that the controller is running")
        return waiting_cause(ref, summary, [counts], next_steps)
    next_steps = steps.kubectl("Watch its progress", "get", ref, "--watch")
    return waiting_cause(ref, f"{ref.title} is waiting for its pods.", [counts], next_steps)
