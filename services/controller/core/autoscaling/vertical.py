"""The VerticalPodAutoscaler (VPA) reconciler: recommends container requests and applies them.

Source: kubernetes/autoscaler, vertical-pod-autoscaler/pkg/recommender/routines/recommender.go.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from pybernetes.api.autoscaling_k8s_io_v1 import (
    RecommendedContainerResources,
    RecommendedPodResources,
    VerticalPodAutoscaler,
    VerticalPodAutoscalerCondition,
    VerticalPodAutoscalerStatus,
)
from pybernetes.api.core_v1 import LimitRange, Pod
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import vertical_scaling

from ..actions import Action, Patch, RecheckAt, replacement_patch, tree_of
from . import updater
from .checkpoints import StoredCheckpoints, save_checkpoints
from .recommender import Usage, recommend


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    vpa: VerticalPodAutoscaler
    error: str
    """Why the pods of the VPA's target workload cannot be found; empty if they can."""
    pods: Sequence[Pod]
    replicas: int
    """The target's desired replica count."""
    usage: Mapping[str, Usage]
    """The aggregated usage by container name."""
    checkpoints: StoredCheckpoints
    """The existing VerticalPodAutoscalerCheckpoints, which preserve the usage across restarts."""
    ranges: Sequence[LimitRange]
    """The LimitRanges of the namespace."""
    period_s: float
    """The time between two reconciles of a VPA."""
    now: datetime
    can_resize: bool = True
    """Whether the API has pods/resize."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Publish the recommendation in the status, then apply it to the pods."""
    vpa = observed.vpa
    vpa_json = tree_of(vpa)
    status = _status(observed, vpa_json)
    if status != vpa.status:
        # Only this controller writes the status, so the patch does not check the resourceVersion.
        yield Patch(
            vpa, {"status": replacement_patch(status)}, subresource="status", is_versioned=False
        )
    yield from save_checkpoints(vpa, observed.usage, observed.checkpoints, observed.now)
    if status.recommendation is not None and not observed.error:
        ranges = [tree_of(limit_range) for limit_range in observed.ranges]
        vpa_json = {**vpa_json, "status": tree_of(status)}
        context = updater.UpdateContext(vpa, vpa_json, ranges, observed.can_resize)
        yield from updater.update(context, observed.pods, observed.replicas, observed.now)
    yield RecheckAt(observed.now + timedelta(seconds=observed.period_s))


def _status(observed: Observed, vpa_json: Json) -> VerticalPodAutoscalerStatus:
    """Return the new status; without new usage, the last recommendation stays."""
    recommendation = _recommendation(observed, vpa_json) or observed.vpa.status.recommendation
    reason = ""
    message = ""
    conditions = []
    if observed.error:
        conditions.append(_condition(observed, "ConfigUnsupported", "True", message=observed.error))
    elif not observed.pods:
        reason = "NoPodsMatched"
        message = "No pods match this VPA object"
        conditions.append(_condition(observed, "NoPodsMatched", "True", reason, message))
    if recommendation is None:
        conditions.append(_condition(observed, "RecommendationProvided", "False", reason, message))
    else:
        conditions.append(_condition(observed, "RecommendationProvided", "True"))
    return VerticalPodAutoscalerStatus(recommendation=recommendation, conditions=tuple(conditions))


def _condition(
    observed: Observed, type_: str, status: str, reason: str = "", message: str = ""
) -> VerticalPodAutoscalerCondition:
    """Build a condition; it keeps the stored transition time unless its status changes."""
    stored = {condition.type: condition for condition in observed.vpa.status.conditions}
    old = stored.get(type_)
    if old is not None and old.status == status:
        since = old.last_transition_time
    else:
        since = observed.now.replace(microsecond=0)
    return VerticalPodAutoscalerCondition(
        type=type_, status=status, reason=reason, message=message, last_transition_time=since
    )


def _recommendation(observed: Observed, vpa_json: Json) -> RecommendedPodResources | None:
    """Return the recommendation for each scaled container; None if there is no usage yet."""
    recommendations = []
    for name in sorted(observed.usage):
        policy = vertical_scaling.policy_of(vpa_json, name)
        if not vertical_scaling.is_scaled(policy):
            continue
        recommended = recommend(observed.usage[name], container_count=len(observed.usage))
        target = vertical_scaling.clamp(recommended.target, policy)
        lower = vertical_scaling.clamp(recommended.lower, policy)
        upper = vertical_scaling.clamp(recommended.upper, policy)
        recommendations.append(
            RecommendedContainerResources(
                container_name=name,
                target=target,
                lower_bound=lower,
                upper_bound=upper,
                uncapped_target={key: recommended.target[key] for key in target},
            )
        )
    return (
        RecommendedPodResources(container_recommendations=tuple(recommendations))
        if recommendations
        else None
    )
