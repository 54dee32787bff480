"""The ReplicaSet reconciler: keeps exactly `spec.replicas` active pods that match the selector.

It also reconciles ReplicationControllers, which differ only in their equality-based selector.

Source: Kubernetes pkg/controller/replicaset (deletion order, burst limit, status), replication.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime

import msgspec

from pybernetes.api.apps_v1 import ReplicaSet, ReplicaSetCondition, ReplicaSetStatus
from pybernetes.api.core_v1 import (
    Pod,
    PodTemplateSpec,
    ReplicationController,
    ReplicationControllerCondition,
    ReplicationControllerStatus,
)
from pybernetes.api.meta_v1 import LabelSelector
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import (
    Action,
    Batch,
    Create,
    Delete,
    Patch,
    RecheckAt,
    pod_create_events,
    pod_delete_events,
    replacement_patch,
    tree_of,
)
from ..ownership import claim, controller_reference, controls

BURST_REPLICAS = 500
"""The most creates or deletes in one reconcile. Source: BurstReplicas."""

FAILURE = "ReplicaFailure"
"""The condition that is set when creating or deleting pods fails."""

type Owner = ReplicaSet | ReplicationController


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    owner: Owner
    pods: tuple[Pod, ...]
    """Owned pods, and orphans in the namespace whose labels may match."""
    related: tuple[Pod, ...]
    """The pods of all ReplicaSets of the same Deployment; scale-down prefers co-located pods."""
    now: datetime
    last_error: str = ""
    """The API server's error for the previous reconcile's writes; empty if there was none."""
    reports_terminating: bool = True
    """Whether the API has `status.terminatingReplicas`."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Claim pods, update the status, then create or delete pods.

    The status comes first, because a rejected create or delete aborts the reconcile.

    Kubernetes: `syncReplicaSet`.
    """
    owner = observed.owner
    # A finished pod is neither adopted nor released, so it is deleted with its own ReplicaSet.
    active = yield from claim(owner, selector_of(owner), filter(pods.is_active, observed.pods))
    terminating_count = sum(
        pods.is_terminating(pod) and controls(owner, pod) for pod in observed.pods
    )
    yield from write_status(observed, active, terminating_count)
    if owner.metadata.deletion_timestamp is None:
        yield from scale(owner, active, observed.related)


def scale(owner: Owner, active: list[Pod], related: tuple[Pod, ...]) -> Iterator[Action]:
    """Create the missing pods, or delete the surplus by deletion rank.

    Kubernetes: `manageReplicas`.
    """
    missing = desired_replicas(owner) - len(active)
    if missing > 0:
        create = Create(Pod, new_pod(owner), pod_create_events(owner))
        yield Batch((create,) * min(missing, BURST_REPLICAS))
    elif missing < 0:
        surplus = _pods_to_delete(active, related, count=min(-missing, BURST_REPLICAS))
        yield Batch(tuple(Delete(pod, events=pod_delete_events(owner)) for pod in surplus))


def _pods_to_delete(active: list[Pod], related: tuple[Pod, ...], count: int) -> list[Pod]:
    """Return the `count` pods whose loss matters least. Kubernetes: `getPodsToDelete`."""
    pods_per_node = pods.neighbours(related or tuple(active))
    ranked = sorted(active, key=lambda pod: pods.deletion_rank(pod, pods_per_node))
    return ranked[:count]


def desired_replicas(owner: Owner) -> int:
    """Return spec.replicas, which defaults to 1."""
    return 1 if owner.spec.replicas is None else owner.spec.replicas


def selector_of(owner: Owner) -> LabelSelector | None:
    """Return the owner's selector as a LabelSelector."""
    selector = owner.spec.selector
    return LabelSelector(match_labels=selector) if isinstance(selector, dict) else selector


def new_pod(owner: Owner) -> Json:
    """Build a pod from the template, controlled by `owner`. Kubernetes: `GetPodFromTemplate`."""
    template = owner.spec.template or PodTemplateSpec()
    meta: Json = {
        "generateName": f"{owner.metadata.name}-",
        "namespace": owner.metadata.namespace,
        "labels": dict(template.metadata.labels),
        "annotations": dict(template.metadata.annotations),
        "finalizers": list(template.metadata.finalizers),
        "ownerReferences": [controller_reference(owner)],
    }
    return {
        "metadata": {key: value for key, value in meta.items() if value},
        "spec": tree_of(template.spec),
    }


def write_status(
    observed: Observed, active: Sequence[Pod], terminating_count: int
) -> Iterator[Action]:
    """Update the status; requeue for when the next pod becomes available.

    Kubernetes: `calculateStatus`, `updateReplicaSetStatus`.
    """
    owner = observed.owner
    template = owner.spec.template or PodTemplateSpec()
    # For each ready pod, the time at which it has been ready for minReadySeconds.
    available_times = [
        when
        for pod in active
        if (when := pods.available_at(pod, owner.spec.min_ready_seconds)) is not None
    ]
    status: ReplicaSetStatus | ReplicationControllerStatus = msgspec.structs.replace(
        owner.status,
        replicas=len(active),
        fully_labeled_replicas=sum(
            template.metadata.labels.items() <= pod.metadata.labels.items() for pod in active
        ),
        ready_replicas=len(available_times),
        available_replicas=sum(when <= observed.now for when in available_times),
        observed_generation=owner.metadata.generation,
        conditions=_conditions(observed, desired_replicas(owner) - len(active)),
    )
    if isinstance(status, ReplicaSetStatus) and observed.reports_terminating:
        status = msgspec.structs.replace(status, terminating_replicas=terminating_count)
    if status != owner.status:
        yield Patch(
            owner, {"status": _status_patch(status)}, subresource="status", is_versioned=False
        )
    if future_times := [when for when in available_times if when > observed.now]:
        yield RecheckAt(min(future_times))


def _conditions(
    observed: Observed, missing: int
) -> tuple[ReplicaSetCondition | ReplicationControllerCondition, ...]:
    """Return the conditions, with ReplicaFailure while pod writes are rejected.

    `missing` is the number of pods to create; it is negative for a surplus. An existing failure
    keeps its message, which would otherwise change with each error, as each names a different pod.
    """
    existing = observed.owner.status.conditions
    if not observed.last_error or missing == 0:
        return tuple(condition for condition in existing if condition.type != FAILURE)
    if any(condition.type == FAILURE for condition in existing):
        return existing
    is_replicaset = isinstance(observed.owner, ReplicaSet)
    condition_class = ReplicaSetCondition if is_replicaset else ReplicationControllerCondition
    failure = condition_class(
        type=FAILURE,
        status="True",
        last_transition_time=observed.now.replace(microsecond=0),
        reason="FailedCreate" if missing > 0 else "FailedDelete",
        message=observed.last_error,
    )
    return (*existing, failure)


def _status_patch(status: ReplicaSetStatus | ReplicationControllerStatus) -> Json:
    """Return the status patch; `replicas` is written even when it is zero."""
    return replacement_patch(status) | {"replicas": status.replicas}
