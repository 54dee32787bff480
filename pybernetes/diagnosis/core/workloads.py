"""Deployments, ReplicaSets, StatefulSets and DaemonSets: refused pods and stuck rollouts."""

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
    condition,
    created,
    first_seen,
    last_seen,
    last_transition,
    message_of,
    waiting,
)

FAILED_POD_LIFETIME: Final = timedelta(minutes=1)
"""How long a rejected or evicted pod is reported as the cause of a missing replica."""


def check_deployment(inquiry: Inquiry, deployment: Deployment) -> Iterator[Cause]:
    """Yield the faults of a Deployment itself."""
    desired = _desired_replicas(deployment)
    status = deployment.status
    is_done = status.replicas == status.updated_replicas == status.available_replicas == desired
    yield from rollbacks.check(deployment, is_available=is_done)
    if is_done and _is_observed(deployment):
        return
    ref = Ref.of(deployment)
    progress = (
        None if rollbacks.is_rolled_back(deployment) else condition(deployment, "Progressing")
    )
    failure = condition(deployment, "ReplicaFailure")
    counts = _counts(desired, status.updated_replicas, status.available_replicas)
    if failure is not None and failure.status == "True" and failure.reason == "FailedCreate":
        yield admission.refusal(
            inquiry, deployment, failure.message, last_transition(failure)
        )._replace(unless=ref)
    elif progress is not None and progress.status == "False" and _is_observed(deployment):
        if progress.reason == "ReplicaSetCreateError":
            yield admission.refusal(
                inquiry, deployment, progress.message, last_transition(progress)
            )
            return
        summary = f"The rollout of {ref.title} has exceeded its progress deadline."
        step = steps.kubectl("Find out why the new pods are not ready", "describe", ref)
        if len(inquiry.snapshot.owned_by(deployment)) > 1 and not deployment.spec.paused:
            step += steps.kubectl("Roll back", "rollout undo", ref)
        yield Cause(progress.reason, summary, (ref,), [progress.message, counts], step, unless=ref)
    elif inquiry.is_explaining and deployment.spec.paused:
        step = steps.kubectl("Resume the rollout", "rollout resume", ref)
        yield waiting(ref, f"The rollout of {ref.title} is paused.", [counts], step)
    elif inquiry.is_explaining:
        yield _rolling(deployment, counts)


def check_replica_set(inquiry: Inquiry, replica_set: Any) -> Iterator[Cause]:
    """Yield the faults of a ReplicaSet or a ReplicationController."""
    desired = _desired_replicas(replica_set)
    status = replica_set.status
    if status.available_replicas >= desired:
        return
    failure = condition(replica_set, "ReplicaFailure")
    if failure is not None and failure.status == "True" and failure.reason == "FailedCreate":
        # The condition keeps its first message, even if a later attempt fails for another reason.
        events = inquiry.warnings(replica_set, "FailedCreate")[:1]
        newer = [message_of(each) for each in events if last_seen(each) > last_transition(failure)]
        message = newer[0].removeprefix("Error creating: ") if newer else failure.message
        yield admission.refusal(inquiry, replica_set, message, last_transition(failure))
    yield from _rejected_pods(inquiry, replica_set)
    if inquiry.is_explaining:
        yield _rolling(replica_set, f"{status.available_replicas} of {desired} pods are available.")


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
        yield from refused(inquiry, stateful_set)
    if inquiry.is_explaining:
        rolling = spec.update_strategy.rolling_update
        partition = (
            desired if spec.update_strategy.type == "OnDelete" else rolling and rolling.partition
        )
        is_updated = status.updated_replicas >= desired - (partition or 0)
        if not (is_updated and is_complete and _is_observed(stateful_set)):
            counts = _counts(desired, status.updated_replicas, status.available_replicas)
            yield _rolling(stateful_set, counts)


def check_daemon_set(inquiry: Inquiry, daemon_set: DaemonSet) -> Iterator[Cause]:
    """Yield the faults of a DaemonSet itself."""
    status = daemon_set.status
    desired = status.desired_number_scheduled
    updated = status.updated_number_scheduled
    yield from rollbacks.check(daemon_set, is_available=not status.number_unavailable)
    if status.current_number_scheduled < desired:
        yield from refused(inquiry, daemon_set)
    is_updated = updated >= desired or daemon_set.spec.update_strategy.type == "OnDelete"
    is_done = is_updated and status.number_available >= desired and _is_observed(daemon_set)
    if inquiry.is_explaining and not is_done:
        yield _rolling(daemon_set, _counts(desired, updated, status.number_available))


def refused(inquiry: Inquiry, owner: Object, succeeded: datetime | None = None) -> Iterator[Cause]:
    """Yield why a controller that lacks pods or Jobs cannot create them, from its events.

    `succeeded` is when it last created one, which may no longer exist.
    """
    events = inquiry.warnings(owner, "FailedCreate")
    if not events or (last := last_seen(events[0])) < inquiry.now - EVENT_LIFETIME:
        return
    newest = max([succeeded or created(owner), *map(created, inquiry.snapshot.owned_by(owner))])
    if newest <= last:
        since = max(newest, min(map(first_seen, events)))
        message = message_of(events[0]).removeprefix("Error creating: ")
        yield admission.refusal(inquiry, owner, message, since)


def _rejected_pods(inquiry: Inquiry, owner: Object) -> Iterator[Cause]:
    """Yield the pods that their nodes have just rejected or evicted."""

    def by_owner() -> dict[str, list[Pod]]:
        pods_by_group: dict[str, list[Pod]] = {}
        for pod in inquiry.snapshot.suspect_pods():
            if pod.status.phase == "Failed" and pod.metadata.deletion_timestamp is None:
                ended = max(created(pod), last_transition(condition(pod, "Ready")))
                if inquiry.now < ended + FAILED_POD_LIFETIME:
                    for each in pod.metadata.owner_references:
                        pods_by_group.setdefault(each.uid, []).append(pod)
        return pods_by_group

    for pod in inquiry.once("failed pods", by_owner).get(owner.metadata.uid, ()):
        step = steps.kubectl("Fix the cause, or the next pod may fail too", "describe", Ref.of(pod))
        yield pods.failure(inquiry, pod)._replace(severity=WARNING, next=step)


def _desired_replicas(workload: Any) -> int:
    return 1 if workload.spec.replicas is None else int(workload.spec.replicas)


def _is_observed(workload: Any) -> bool:
    return bool(workload.status.observed_generation >= workload.metadata.generation)


def _counts(desired: int, updated: int, available: int) -> str:
    return f"Pods: {desired} desired, {updated} up to date, {available} available."


def _rolling(workload: Any, counts: str) -> Cause:
    ref = Ref.of(workload)
    if not _is_observed(workload):
        summary = f"The controller has not yet seen the latest change to {ref.title}."
        step = steps.say("If this persists, check that the controller is running")
        return waiting(ref, summary, [counts], step)
    step = steps.kubectl("Watch its progress", "get", ref, "--watch")
    return waiting(ref, f"{ref.title} is waiting for its pods.", [counts], step)
