"""Pod states for controllers: active, ready, available, and the order of deletion.

Source: Kubernetes pkg/api/v1/pod/util.go, pkg/controller/controller_utils.go.
"""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta

from pybernetes.api.core_v1 import Pod, PodCondition
from pybernetes.machinery import well_known

_PHASE_RANK = {"": 0, "Pending": 0, "Unknown": 1, "Running": 2}
_MAX_TIME = datetime.max.replace(tzinfo=UTC)
_MIN_TIME = datetime.min.replace(tzinfo=UTC)


def is_terminal(pod: Pod) -> bool:
    """Whether the pod's phase is Succeeded or Failed."""
    return pod.status.phase in ("Succeeded", "Failed")


def is_active(pod: Pod) -> bool:
    """Whether the pod counts as a replica: neither terminal nor being deleted.

    Kubernetes: `IsPodActive`.
    """
    return not is_terminal(pod) and pod.metadata.deletion_timestamp is None


def condition(pod: Pod, type_: str) -> PodCondition | None:
    """Return the condition of that type."""
    for entry in pod.status.conditions:
        if entry.type == type_:
            return entry
    return None


def ready_since(pod: Pod) -> datetime | None:
    """Return since when the pod has been ready: `_MIN_TIME` if unknown, None if it is not ready."""
    ready = condition(pod, "Ready")
    if ready is None or ready.status != "True":
        return None
    return ready.last_transition_time or _MIN_TIME


def ready_transition_time(pod: Pod) -> datetime | None:
    """Return the lastTransitionTime of the pod's Ready condition, if any."""
    ready = condition(pod, "Ready")
    return None if ready is None else ready.last_transition_time


def is_ready(pod: Pod) -> bool:
    return ready_since(pod) is not None


def available_at(pod: Pod, min_ready_s: int) -> datetime | None:
    """Return when the pod counts as available, if it stays ready; None if it is not ready.

    Kubernetes: `IsPodAvailable`.
    """
    since = ready_since(pod)
    if since is None or since == _MIN_TIME:
        return since
    return since + timedelta(seconds=min_ready_s)


def restarts(pod: Pod) -> int:
    """Return the highest restart count among the pod's containers.

    Kubernetes: `maxContainerRestarts`.
    """
    return max((status.restart_count for status in pod.status.container_statuses), default=0)


def deletion_rank(
    pod: Pod, neighbours: Mapping[str, int]
) -> tuple[bool, int, bool, int, int, float, int, float]:
    """Return a sort key that puts the pods to delete first at the front.

    In order: unscheduled, not running, not ready, low deletion cost, many `neighbours` (active pods
    of the same application on its node), recently ready, often restarted, newest.

    Kubernetes: `ActivePodsWithRanks.Less`.
    """
    since = ready_since(pod)
    created = pod.metadata.creation_timestamp or _MAX_TIME
    return (
        bool(pod.spec.node_name),
        _PHASE_RANK.get(pod.status.phase, _PHASE_RANK["Running"]),
        since is not None,
        deletion_cost(pod),
        -neighbours.get(pod.spec.node_name, 0),
        -(since or _MAX_TIME).timestamp(),
        -restarts(pod),
        -created.timestamp(),
    )


def deletion_cost(pod: Pod) -> int:
    """Return the pod-deletion-cost annotation; 0 if it is missing or invalid."""
    try:
        return int(pod.metadata.annotations.get(well_known.DELETION_COST, "0"))
    except ValueError:
        return 0


def neighbours(related: tuple[Pod, ...]) -> dict[str, int]:
    """Return how many of the related pods are active, for each node.

    Kubernetes: `getPodsRankedByRelatedPodsOnSameNode`.
    """
    counts: dict[str, int] = {}
    for pod in related:
        if is_active(pod):
            counts[pod.spec.node_name] = counts.get(pod.spec.node_name, 0) + 1
    return counts


def is_terminating(pod: Pod) -> bool:
    """Whether the pod is being deleted but has not reached a terminal phase.

    Kubernetes: `IsPodTerminating`.
    """
    return pod.metadata.deletion_timestamp is not None and not is_terminal(pod)
