"""The VerticalPodAutoscaler (VPA) reconciler: recommends container requests and applies them.

Source: kubernetes/autoscaler, vertical-pod-autoscaler/pkg/recommender/routines/recommender.go.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta

import msgspec

from pybernetes.api.autoscaling_k8s_io_v1 import (
    RecommendedContainerResources,
    RecommendedPodResources,
    VerticalPodAutoscaler,
    VerticalPodAutoscalerCondition,
    VerticalPodAutoscalerStatus,
)
from pybernetes.api.core_v1 import LimitRange, Pod
from pybernetes.machinery import vertical_scaling
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from ..actions import Action, Patch, RecheckAt, tree_of, whole
from . import updater
from .checkpoints import StoredCheckpoints, keep
from .recommender import Usage, recommend


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    vpa: VerticalPodAutoscaler
    error: str
    """Why the target's pods cannot be found."""
    pods: Sequence[Pod]
    replicas: int
    """The target's desired replica count."""
    usage: Mapping[str, Usage]
    """By container name."""
    kept: StoredCheckpoints
    ranges: Sequence[LimitRange]
    """The LimitRanges of the namespace."""
    period_s: float
    now: datetime


def reconcile(seen: Observed) -> Iterator[Action]:
    """Publish the recommendation in the status, then apply it to the pods."""
    vpa = seen.vpa
    tree = tree_of(vpa)
    status = _status(seen, tree)
    if status != vpa.status:
        yield Patch(vpa, {"status": whole(status)}, subresource="status", is_versioned=False)
    yield from keep(vpa, seen.usage, seen.kept, seen.now)
    if status.recommendation is not None and not seen.error:
        ranges = [tree_of(found) for found in seen.ranges]
        advice = updater.Advice(vpa, {**tree, "status": tree_of(status)}, ranges)
        yield from updater.update(advice, seen.pods, seen.replicas, seen.now)
    yield RecheckAt(seen.now + timedelta(seconds=seen.period_s))


def _status(seen: Observed, tree: Json) -> VerticalPodAutoscalerStatus:
    old = {found.type: found for found in seen.vpa.status.conditions}
    recommendation = _recommendation(seen, tree) or seen.vpa.status.recommendation
    reason, message = "", ""
    said = []
    if seen.error:
        said.append(("ConfigUnsupported", True, "", seen.error))
    elif not seen.pods:
        reason, message = "NoPodsMatched", "No pods match this VPA object"
        said.append(("NoPodsMatched", True, reason, message))
    if recommendation is not None:
        reason, message = "", ""
    said.append(("RecommendationProvided", recommendation is not None, reason, message))
    return VerticalPodAutoscalerStatus(
        recommendation=recommendation,
        conditions=tuple(_condition(old.get(each[0]), *each, seen.now) for each in sorted(said)),
    )


def _condition(
    old: VerticalPodAutoscalerCondition | None,
    type_: str,
    is_true: bool,
    reason: str,
    message: str,
    now: datetime,
) -> VerticalPodAutoscalerCondition:
    new = VerticalPodAutoscalerCondition(
        type=type_, status=str(is_true), reason=reason, message=message
    )
    is_same = old is not None and old.status == new.status
    since = old.last_transition_time if old is not None and is_same else now.replace(microsecond=0)
    return msgspec.structs.replace(new, last_transition_time=since)


def _recommendation(seen: Observed, tree: Json) -> RecommendedPodResources | None:
    """Return the recommendation for each scaled container; None if there is no usage yet."""
    found = []
    for name in sorted(seen.usage):
        policy = vertical_scaling.policy_of(tree, name)
        if not vertical_scaling.is_scaled(policy):
            continue
        best = recommend(seen.usage[name], len(seen.usage))
        target, lower, upper = (
            vertical_scaling.within(amounts, policy)
            for amounts in (best.target, best.lower, best.upper)
        )
        found.append(
            RecommendedContainerResources(
                container_name=name,
                target=target,
                lower_bound=lower,
                upper_bound=upper,
                uncapped_target={key: best.target[key] for key in target},
            )
        )
    return RecommendedPodResources(container_recommendations=tuple(found)) if found else None
