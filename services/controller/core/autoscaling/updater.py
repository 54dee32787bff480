"""The VPA updater: finds pods whose requests differ from the recommendation, and acts on them.

It resizes such a pod in place, or evicts it so that its replacement gets the new requests.

Unlike in Kubernetes' VPA, `minReplicas` applies only to evictions. In-place resizes ignore it,
because they remove no pod.

Source: kubernetes/autoscaler, vertical-pod-autoscaler/pkg/updater.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from pybernetes.api.autoscaling_k8s_io_v1 import VerticalPodAutoscaler
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import vertical_scaling

from .. import pods
from ..actions import Action, RecordEvent, tree_of
from ..ownership import controller_of
from .attempts import Outcome, TryEvict, TryPatch
from .observations import oom_killed_at

DIFFERENCE_MIN = 0.1
"""Smaller relative differences do not trigger an update."""
IN_BOUNDS_AGE_MIN = timedelta(hours=12)
"""A pod whose requests are within the bounds is evicted only after this age."""
QUICK_OOM = timedelta(minutes=10)
"""A container that is OOM-killed this soon after its start triggers an immediate update."""
RESIZE_DEFERRED_MAX = timedelta(minutes=5)
"""A resize that the node defers for longer counts as stuck, and the pod is evicted."""
RESIZE_MAX = timedelta(hours=1)
"""A resize that is in progress for longer counts as stuck too."""
MIN_REPLICAS = 2
"""The default of `minReplicas`: with fewer live pods, none is evicted."""
EVICTION_TOLERANCE = 0.5
"""The fraction of replicas that may be evicted at once."""


@dataclass(frozen=True, slots=True)
class UpdatePriority:
    """How urgently a pod's resources need an update."""

    is_outside: bool
    """Whether a request is outside the recommended bounds."""
    grows: bool
    """Whether a request is below the recommendation."""
    difference: float
    """The relative difference between requests and recommendation, summed over the resources."""


@dataclass(frozen=True, slots=True)
class UpdateContext:
    """A VPA's latest recommendation, and the LimitRanges of its namespace."""

    vpa: VerticalPodAutoscaler
    vpa_json: Json
    """The VPA as JSON, with its latest recommendation."""
    ranges: Sequence[Json] = ()
    """The LimitRanges."""
    can_resize: bool = True
    """Whether the API has pods/resize."""

    def desired_resources(self, pod: Pod) -> Iterator[tuple[Json, Json]]:
        """Yield each container that is scaled, and the resources that it should have."""
        for container in tree_of(pod.spec)["containers"]:
            resources = vertical_scaling.resources_of(container, self.vpa_json, self.ranges)
            if resources is not None:
                yield container, resources


def update(
    context: UpdateContext, candidates: Sequence[Pod], desired_replicas: int, now: datetime
) -> Iterator[Action]:
    """Resize or evict pods according to updateMode, the most urgent ones first."""
    mode = vertical_scaling.mode_of(context.vpa_json)
    if mode not in ("Recreate", "InPlaceOrRecreate"):
        return
    live = [pod for pod in candidates if pods.is_active(pod) and controller_of(pod.metadata)]
    evictions = _Evictions(context, live, desired_replicas)
    priorities = [(update_priority(pod, context), pod) for pod in live]
    for priority, pod in sorted(priorities, key=_urgency, reverse=True):
        if mode == "InPlaceOrRecreate" and context.can_resize:
            if is_stuck(pod, now):
                yield from evictions.evict(pod)
            elif priority.difference >= DIFFERENCE_MIN and not _is_resizing(pod):
                yield from _resize(pod, context, evictions)
        elif should_evict(priority, pod, now):
            yield from evictions.evict(pod)


def _urgency(candidate: tuple[UpdatePriority, Pod]) -> tuple[bool, float]:
    priority, _ = candidate
    return priority.grows, priority.difference


def update_priority(pod: Pod, context: UpdateContext) -> UpdatePriority:
    """Compare a pod's requests with the recommendation."""
    is_outside = False
    grows = False
    recommended_totals: dict[str, int] = {}
    requested_totals: dict[str, int] = {}
    for container, resources in context.desired_resources(pod):
        recommendation = _container_recommendation(context.vpa_json, container["name"])
        requests = (container.get("resources") or {}).get("requests") or {}
        for resource in recommendation["target"]:
            target = quantity.milli(resources["requests"][resource])
            request = quantity.milli(requests.get(resource, "0"))
            recommended_totals[resource] = recommended_totals.get(resource, 0) + target
            requested_totals[resource] = requested_totals.get(resource, 0) + request
            grows |= target > request
            lower = recommendation.get("lowerBound", {}).get(resource)
            upper = recommendation.get("upperBound", {}).get(resource)
            is_outside |= resource not in requests
            is_outside |= lower is not None and request < quantity.milli(lower)
            is_outside |= upper is not None and request > quantity.milli(upper)
    difference = sum(
        abs(recommended_totals[resource] - requested_totals[resource])
        / max(requested_totals[resource], 1)
        for resource in recommended_totals
    )
    return UpdatePriority(is_outside, grows, difference)


def should_evict(priority: UpdatePriority, pod: Pod, now: datetime) -> bool:
    """Whether the pod should be evicted to apply the recommendation."""
    if _had_quick_oom(pod):
        return priority.difference > 0
    if priority.is_outside:
        return True
    started = pod.status.start_time
    is_old = started is not None and now >= started + IN_BOUNDS_AGE_MIN
    return is_old and priority.difference >= DIFFERENCE_MIN


def is_stuck(pod: Pod, now: datetime) -> bool:
    """Whether a pod's in-place resize has failed or has taken too long."""
    pending = pods.condition(pod, "PodResizePending")
    if pending is not None and pending.status == "True":
        since = pending.last_transition_time or now
        return pending.reason != "Deferred" or now > since + RESIZE_DEFERRED_MAX
    in_progress = pods.condition(pod, "PodResizeInProgress")
    if in_progress is None or in_progress.status != "True":
        return False
    since = in_progress.last_transition_time or now
    return in_progress.reason == "Error" or now > since + RESIZE_MAX


def _is_resizing(pod: Pod) -> bool:
    conditions = (pods.condition(pod, name) for name in ("PodResizePending", "PodResizeInProgress"))
    return any(condition is not None and condition.status == "True" for condition in conditions)


def _had_quick_oom(pod: Pod) -> bool:
    for status in pod.status.container_statuses:
        terminated = status.last_state.terminated
        killed_at = oom_killed_at(terminated)
        if (
            terminated
            and killed_at
            and terminated.started_at
            and killed_at - terminated.started_at < QUICK_OOM
        ):
            return True
    return False


def _container_recommendation(vpa_json: Json, container: str) -> Mapping[str, Mapping[str, str]]:
    """Return a container's recommendation: `target`, `lowerBound` and `upperBound`, by resource."""
    recommended: list[Json] = vpa_json["status"]["recommendation"]["containerRecommendations"]
    return next(entry for entry in recommended if entry["containerName"] == container)


def _resize(pod: Pod, context: UpdateContext, evictions: _Evictions) -> Iterator[Action]:
    """Resize a pod in place; evict it if the API server rejects the resize."""
    recommended = {
        container["name"]: resources for container, resources in context.desired_resources(pod)
    }
    containers = [
        {
            **container,
            "resources": recommended.get(container["name"], container.get("resources") or {}),
        }
        for container in tree_of(pod.spec)["containers"]
    ]
    outcome = Outcome()
    change = {"spec": {"containers": containers}}
    yield TryPatch(pod, change, subresource="resize", is_versioned=False, outcome=outcome)
    if outcome.error:
        yield from evictions.evict(pod)
    else:
        text = "Pod was resized in place by VPA Updater."
        yield RecordEvent(pod, "Normal", "InPlaceResizedByVPA", text)


class _Evictions:
    """Limits the evictions of one reconcile so that enough pods keep running."""

    def __init__(self, context: UpdateContext, live: Sequence[Pod], desired_replicas: int) -> None:
        policy = context.vpa.spec.update_policy
        min_replicas = policy.min_replicas if policy else None
        self._context = context
        self._running_count = sum(pod.status.phase != "Pending" for pod in live)
        self._desired_replicas = desired_replicas
        if min_replicas is None:
            min_replicas = MIN_REPLICAS
        self._has_min_replicas = len(live) >= min_replicas
        self._evicted_count = 0

    def evict(self, pod: Pod) -> Iterator[Action]:
        """Evict a pod, if that is allowed now."""
        may_evict = (
            self._has_min_replicas
            and self._is_within_tolerance(pod)
            and _meets_eviction_requirements(self._context, pod)
        )
        if not may_evict:
            return
        outcome = Outcome()
        yield TryEvict(pod, outcome=outcome)
        if outcome.error:
            return  # blocked by a PDB: the next reconcile retries
        if pod.status.phase != "Pending":
            self._evicted_count += 1
        text = "Pod was evicted by VPA Updater to apply resource recommendation."
        yield RecordEvent(pod, "Normal", "EvictedByVPA", text)
        text = f"VPA Updater evicted Pod {pod.metadata.name} to apply resource recommendation."
        yield RecordEvent(self._context.vpa, "Normal", "EvictedPod", text)

    def _is_within_tolerance(self, pod: Pod) -> bool:
        """Whether enough other pods are running to evict this one."""
        if pod.status.phase == "Pending":
            return True
        tolerated = int(self._desired_replicas * EVICTION_TOLERANCE)
        still_running = self._running_count - self._evicted_count
        running_min = self._desired_replicas - tolerated
        if still_running > running_min:
            return True
        # If the tolerance rounds down to zero, one pod may still be evicted while all are running.
        are_all_running = self._evicted_count == 0 and self._running_count == self._desired_replicas
        return tolerated == 0 and are_all_running


def _meets_eviction_requirements(context: UpdateContext, pod: Pod) -> bool:
    """Whether the change meets the VPA's evictionRequirements."""
    policy = context.vpa.spec.update_policy
    increased = set[str]()
    decreased = set[str]()
    for container, resources in context.desired_resources(pod):
        requests = (container.get("resources") or {}).get("requests") or {}
        for name, target in resources["requests"].items():
            change = quantity.parse(target) - quantity.parse(requests.get(name, "0"))
            if change > 0:
                increased.add(name)
            elif change < 0:
                decreased.add(name)
    if policy is None:
        return True
    for requirement in policy.eviction_requirements:
        needs_increase = requirement.change_requirement == "TargetHigherThanRequests"
        changed = increased if needs_increase else decreased
        if changed.isdisjoint(requirement.resources):
            return False
    return True
