"""The arithmetic of a rollout: how many replicas each ReplicaSet of a Deployment should have.

Pure numbers over Deployments and ReplicaSets; `deployment.py` turns them into actions.
Source: Kubernetes pkg/controller/deployment/util/deployment_util.go, rolling.go, sync.go.
"""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Any

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.machinery import intstr, well_known

Sizes = dict[str, int]
"""The number of replicas that each ReplicaSet should have, by its name."""

_MIN_TIME = datetime.min.replace(tzinfo=UTC)


def replicas(owner: Deployment | ReplicaSet) -> int:
    """Return spec.replicas, which defaults to 1."""
    return 1 if owner.spec.replicas is None else owner.spec.replicas


def total_replicas(sets: Iterable[ReplicaSet]) -> int:
    """Return the sum of spec.replicas. Kubernetes: `GetReplicaCountForReplicaSets`."""
    return sum(replicas(rs) for rs in sets)


def total_available(sets: Iterable[ReplicaSet]) -> int:
    """Return the available replicas of all sets.

    Kubernetes: `GetAvailableReplicaCountForReplicaSets`.
    """
    return sum(rs.status.available_replicas for rs in sets)


def is_rolling(deployment: Deployment) -> bool:
    """Whether the strategy is RollingUpdate."""
    return deployment.spec.strategy.type != "Recreate"


def fenceposts(deployment: Deployment) -> tuple[int, int]:
    """Resolve (maxSurge, maxUnavailable) to pod counts.

    A maxSurge percentage rounds up, a maxUnavailable percentage down. If both are 0, maxUnavailable
    becomes 1 so that the rollout can progress.

    Kubernetes: `ResolveFenceposts`.
    """
    rolling = deployment.spec.strategy.rolling_update
    desired = replicas(deployment)
    surge = intstr.scaled(_or_default(rolling and rolling.max_surge), desired, round_up=True)
    unavailable = intstr.scaled(
        _or_default(rolling and rolling.max_unavailable), desired, round_up=False
    )
    return (surge, unavailable) if surge or unavailable else (0, 1)


def max_surge(deployment: Deployment) -> int:
    """Return how many pods may exist above spec.replicas. Kubernetes: `MaxSurge`."""
    if not is_rolling(deployment):
        return 0
    surge, _ = fenceposts(deployment)
    return surge


def max_unavailable(deployment: Deployment) -> int:
    """Return how many of the desired replicas may be unavailable. Kubernetes: `MaxUnavailable`."""
    desired = replicas(deployment)
    if not is_rolling(deployment) or desired == 0:
        return 0
    _, unavailable = fenceposts(deployment)
    return min(unavailable, desired)


def max_replicas(deployment: Deployment) -> int:
    """Return spec.replicas plus maxSurge."""
    return replicas(deployment) + max_surge(deployment)


def new_size(deployment: Deployment, all_sets: Sequence[ReplicaSet], current: int) -> int:
    """Return the next size of the new ReplicaSet, given its `current` size.

    Kubernetes: `NewRSNewReplicas`.
    """
    desired = replicas(deployment)
    if not is_rolling(deployment):
        return desired
    headroom = max_replicas(deployment) - total_replicas(all_sets)
    if headroom <= 0:
        return current
    return current + min(headroom, desired - current)


def shrunk_old_sizes(deployment: Deployment, old: Sequence[ReplicaSet], new: ReplicaSet) -> Sizes:
    """Return the new sizes of old ReplicaSets that can scale down, unhealthy replicas first.

    Differs: a ReplicaSet's available replicas are capped at its spec.replicas. Its status may still
    count pods that it is about to delete, which would be mistaken for spare ones.

    Kubernetes: `reconcileOldReplicaSets`.
    """
    available_min = replicas(deployment) - max_unavailable(deployment)
    new_unavailable = replicas(new) - new.status.available_replicas
    # Unavailable pods of the new set do not count towards the minimum. With 8 old pods, 5 new ones
    # of which 3 are unavailable, and a minimum of 8, we may remove 8 + 5 - 8 - 3 = 2.
    removable = total_replicas(old) + replicas(new) - available_min - new_unavailable
    if not old or total_replicas(old) == 0 or removable <= 0:
        return {}
    oldest_first = sorted(old, key=by_creation)
    sizes = {rs.metadata.name: replicas(rs) for rs in oldest_first}
    sizes = _without_unhealthy(oldest_first, sizes, removable)
    available_counts = [min(rs.status.available_replicas, replicas(rs)) for rs in (*old, new)]
    sizes = _without_spare(sizes, spare=sum(available_counts) - available_min)
    return {
        rs.metadata.name: sizes[rs.metadata.name]
        for rs in oldest_first
        if sizes[rs.metadata.name] != replicas(rs)
    }


def _without_unhealthy(oldest_first: Sequence[ReplicaSet], sizes: Sizes, removable: int) -> Sizes:
    """Subtract up to `removable` unavailable replicas. Kubernetes: `cleanupUnhealthyReplicas`."""
    remaining: Sizes = {}
    for rs in oldest_first:
        name = rs.metadata.name
        unhealthy = max(0, sizes[name] - rs.status.available_replicas)
        count = min(removable, unhealthy)
        remaining[name] = sizes[name] - count
        removable -= count
    return remaining


def _without_spare(sizes: Sizes, spare: int) -> Sizes:
    """Subtract the `spare` replicas that availability does not need, in the order of `sizes`.

    Kubernetes: `scaleDownOldReplicaSetsForRollingUpdate`.
    """
    remaining: Sizes = {}
    for name, size in sizes.items():
        count = max(0, min(spare, size))
        remaining[name] = size - count
        spare -= count
    return remaining


def proportional_sizes(deployment: Deployment, sets: Sequence[ReplicaSet]) -> Sizes:
    """Return the ReplicaSet sizes for proportional scaling.

    The rounding remainder is assigned to the largest ReplicaSet; on a tie, to the newest when
    scaling up and to the oldest when scaling down.

    Kubernetes: `scale`, `GetReplicaSetProportion`.
    """
    active = [rs for rs in sets if replicas(rs) > 0]
    allowed = max_replicas(deployment) if replicas(deployment) > 0 else 0
    to_add = allowed - total_replicas(active)  # negative when scaling down
    sizes = {rs.metadata.name: replicas(rs) for rs in active}
    if to_add == 0 or not active:
        return sizes
    ranked = sorted(active, key=by_creation, reverse=to_add > 0)
    ranked.sort(key=replicas, reverse=True)  # the sort is stable, so age breaks ties
    added = 0
    for rs in ranked:
        change = _proportional_change(rs, deployment)
        left_to_add = to_add - added
        change = min(change, left_to_add) if to_add > 0 else max(change, left_to_add)
        sizes[rs.metadata.name] += change
        added += change
    largest = ranked[0].metadata.name
    sizes[largest] = max(0, sizes[largest] + to_add - added)
    return sizes


def is_saturated(deployment: Deployment, new: ReplicaSet | None) -> bool:
    """Whether the new ReplicaSet has all desired replicas, and they are available.

    Kubernetes: `IsSaturated`.
    """
    desired = replicas(deployment)
    return (
        new is not None
        and replicas(new) == desired
        and int_annotation(new, well_known.DESIRED_REPLICAS) == desired
        and new.status.available_replicas == desired
    )


def by_creation(rs: ReplicaSet) -> tuple[datetime, str]:
    """Return a key that sorts the oldest first."""
    return (rs.metadata.creation_timestamp or _MIN_TIME, rs.metadata.name)


def int_annotation(rs: ReplicaSet, key: str) -> int | None:
    """Return an annotation as an integer; None if it is missing or invalid."""
    try:
        return int(rs.metadata.annotations[key])
    except KeyError, ValueError:
        return None


def size_annotations(deployment: Deployment) -> dict[str, str]:
    """Return the desired-replicas and max-replicas annotations for a ReplicaSet.

    Kubernetes: `SetReplicasAnnotations`.
    """
    return {
        well_known.DESIRED_REPLICAS: str(replicas(deployment)),
        well_known.MAX_REPLICAS: str(max_replicas(deployment)),
    }


def _proportional_change(rs: ReplicaSet, deployment: Deployment) -> int:
    """Return how many replicas a set gains or loses in proportion to its size.

    The set's annotation holds the Deployment's `max_replicas` at the last scaling. If that was 10
    and has become 15, a set of 4 grows to 6, and the result is 2.

    Kubernetes: `getReplicaSetFraction`.
    """
    if replicas(deployment) == 0:
        return -replicas(rs)
    previous_max = int_annotation(rs, well_known.MAX_REPLICAS) or deployment.status.replicas
    if previous_max == 0:
        return 0
    exact = replicas(rs) * max_replicas(deployment) / previous_max
    return int(exact + 0.5) - replicas(rs)


def _or_default(value: Any) -> int | str:
    """Return maxSurge or maxUnavailable, with the API server's default of 25%."""
    return "25%" if value is None else value
