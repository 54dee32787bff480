"""The HorizontalPodAutoscaler (HPA) reconciler: scales to the metrics, within min and max.

Source: Kubernetes pkg/controller/podautoscaler/horizontal.go (reconcileAutoscaler).
"""

from collections.abc import Generator, Iterator, Sequence
from datetime import datetime, timedelta

import msgspec

from pybernetes.api.autoscaling_v2 import (
    HorizontalPodAutoscaler,
    HorizontalPodAutoscalerBehavior,
    HorizontalPodAutoscalerCondition,
    MetricStatus,
)
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import errors, labels, quantity
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from ..actions import Action, Announce, Patch, RecheckAt, tree_of, whole
from .attempts import Outcome, TryPatch
from .behavior import Bounds, History, Verdict, bounds_of, limit, stabilize
from .measures import Failure, Proposal, Reading, Target, propose
from .replicas import ReadinessDelays, Tolerance
from .targets import Scaled


@dataclass(frozen=True, slots=True)
class Rules:
    """Settings that apply to all HPAs."""

    period_s: float
    """The sync period."""
    down_window_s: float
    """The default scale-down stabilization window."""
    tolerance: float
    patience: ReadinessDelays


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    hpa: HorizontalPodAutoscaler
    scale: Scaled | None
    error: str
    """Why the scale subresource could not be read."""
    pods: Sequence[Pod]
    """The pods that match the scale's selector."""
    rivals: Sequence[str]
    """All HPAs that select any of these pods, this one included."""
    readings: Sequence[Reading]
    """One per metric, if `uses_metrics` is true."""
    history: History
    rules: Rules
    now: datetime


@dataclass(frozen=True, slots=True)
class ReplicaProposal:
    """The replica count computed from the metrics."""

    replicas: int
    why: str
    metrics: tuple[MetricStatus, ...]


def is_measured(hpa: HorizontalPodAutoscaler, replicas: int) -> bool:
    """Whether metrics decide: the replica count is non-zero and within min and max."""
    least = 1 if hpa.spec.min_replicas is None else hpa.spec.min_replicas
    return replicas != 0 and least <= replicas <= hpa.spec.max_replicas


def reconcile(seen: Observed) -> Generator[Action, None, History]:
    """Scale the target if needed and update the status; return the new history."""
    report = _Report(seen.hpa, seen.now)
    history = seen.history
    if seen.scale is None:
        text = f"the HPA controller was unable to get the target's current scale: {seen.error}"
        yield Announce(seen.hpa, "Warning", "FailedGetScale", seen.error)
        report.say("AbleToScale", False, "FailedGetScale", text)
        yield from report.written({})
    else:
        text = "the HPA controller was able to get the target's current scale"
        report.say("AbleToScale", True, "SucceededGetScale", text)
        history = yield from _scale(seen, seen.scale, report)
    yield RecheckAt(seen.now + timedelta(seconds=seen.rules.period_s))
    return history


class _Report:
    """Builds the HPA's new status."""

    def __init__(self, hpa: HorizontalPodAutoscaler, now: datetime) -> None:
        self._hpa = hpa
        self._now = now
        self._conditions = {found.type: found for found in hpa.status.conditions}

    def say(self, type_: str, is_true: bool, reason: str, message: str) -> None:
        old, status = self._conditions.get(type_), str(is_true)
        is_same = old is not None and old.status == status
        self._conditions[type_] = HorizontalPodAutoscalerCondition(
            type=type_,
            status=status,
            last_transition_time=old.last_transition_time if old and is_same else self._now,
            reason=reason,
            message=message,
        )

    def counted(
        self,
        current: int,
        desired: int,
        metrics: Sequence[MetricStatus],
        *,
        is_scaled: bool = False,
    ) -> Iterator[Action]:
        """Write the status with these replica counts and metrics."""
        return self.written(
            {
                "current_replicas": current,
                "desired_replicas": desired,
                "current_metrics": tuple(metrics),
                **({"last_scale_time": self._now.replace(microsecond=0)} if is_scaled else {}),
            }
        )

    def written(self, changed: Json) -> Iterator[Action]:
        """Write the status, if it differs."""
        old = self._hpa.status
        conditions = tuple(self._conditions.values())
        new = msgspec.structs.replace(old, conditions=conditions, **changed)
        if new != old:
            measured = [{"type": each.type, **tree_of(each)} for each in new.current_metrics]
            tree = whole(new) | {
                "desiredReplicas": new.desired_replicas,
                "currentMetrics": measured or None,
            }
            yield Patch(self._hpa, {"status": tree}, subresource="status", is_versioned=False)


def _scale(seen: Observed, scale: Scaled, report: _Report) -> Generator[Action, None, History]:
    """Compute the desired replicas and scale the target; return the new history."""
    hpa, current = seen.hpa, scale.spec.replicas
    bounds = bounds_of(hpa, seen.rules.down_window_s)
    history = seen.history if seen.history.wishes else History(((seen.now, current),))
    metrics: tuple[MetricStatus, ...] = ()
    if current == 0:
        text = "scaling is disabled since the replica count of the target is zero"
        report.say("ScalingActive", False, "ScalingDisabled", text)
        yield from report.counted(current, current, ())
        return history
    if current > bounds.most:
        desired, why = bounds.most, "Current number of replicas above Spec.MaxReplicas"
    elif current < bounds.least:
        desired, why = bounds.least, "Current number of replicas below Spec.MinReplicas"
    else:
        wish = yield from _wish(seen, scale, report)
        if wish.replicas < 0:
            yield from report.counted(current, hpa.status.desired_replicas, wish.metrics)
            return history
        why, metrics = wish.why, wish.metrics
        desired = _within(current, wish.replicas, history, bounds, report, seen.now)
        history = history.wished(wish.replicas, seen.now, max(bounds.windows_s))
    if desired == current:
        yield from report.counted(current, current, metrics)
        return history
    outcome = Outcome()
    size = f"New size: {desired}; reason: {why}"
    wanted = {"spec": {"replicas": desired}}
    yield TryPatch(scale, wanted, subresource="scale", is_versioned=False, outcome=outcome)
    if outcome.error:
        yield Announce(hpa, "Warning", "FailedRescale", f"{size}; error: {outcome.error}")
        text = f"the HPA controller was unable to update the target scale: {outcome.error}"
        report.say("AbleToScale", False, "FailedUpdateScale", text)
        yield from report.counted(current, hpa.status.desired_replicas, metrics)
        return history
    yield Announce(hpa, "Normal", "SuccessfulRescale", size)
    text = f"the HPA controller was able to update the target scale to {desired}"
    report.say("AbleToScale", True, "SucceededRescale", text)
    yield from report.counted(current, desired, metrics, is_scaled=True)
    return history.scaled(desired - current, seen.now, bounds.period_s)


def _within(
    current: int, wish: int, history: History, bounds: Bounds, report: _Report, now: datetime
) -> int:
    """Apply stabilization, policies and min/max to a recommendation, and set the conditions."""
    calm: Verdict = stabilize(current, wish, history, bounds, now)
    report.say("AbleToScale", True, calm.reason, calm.message)
    allowed = limit(current, calm.replicas, history, bounds, now)
    is_limited = allowed.replicas != calm.replicas
    report.say("ScalingLimited", is_limited, allowed.reason, allowed.message)
    return allowed.replicas


def _wish(
    seen: Observed, scale: Scaled, report: _Report
) -> Generator[Action, None, ReplicaProposal]:
    """Return the highest proposal of any metric; -1 replicas if it cannot be computed."""
    if (error := _selects_badly(seen, scale)) is not None:
        yield Announce(seen.hpa, "Warning", error.reason, error.message)
        reason, text = error.reason, error.message
        if reason == "SelectorRequired":
            reason, text = "InvalidSelector", "the HPA target's scale is missing a selector"
        report.say("ScalingActive", False, reason, text)
        yield Announce(seen.hpa, "Warning", "FailedComputeMetricsReplicas", error.message)
        return ReplicaProposal(-1, "", ())
    target = Target(
        namespace=seen.hpa.metadata.namespace,
        wanted=scale.spec.replicas,
        running=scale.status.replicas,
        pods=seen.pods,
        tolerance=_tolerance(seen.hpa, seen.rules.tolerance),
        patience=seen.rules.patience,
        now=seen.now,
    )
    asked = seen.hpa.spec.metrics
    found = [propose(*each, target) for each in zip(asked, seen.readings, strict=True)]
    metrics = tuple(one.status if isinstance(one, Proposal) else MetricStatus() for one in found)
    failures = [one for one in found if isinstance(one, Failure)]
    if len(failures) == len(asked) and _is_young(seen):
        return ReplicaProposal(-1, "", ())
    for failure in failures:
        yield Announce(seen.hpa, "Warning", failure.reason, failure.message)
    proposals = [one for one in found if isinstance(one, Proposal)]
    best = max(proposals, key=lambda one: one.replicas, default=None)
    current = scale.spec.replicas
    if best is None or (failures and best.replicas < current):
        text = f"the HPA was unable to compute the replica count: {failures[0].message}"
        report.say("ScalingActive", False, failures[0].reason, text)
        count = f"({len(failures)} invalid out of {len(asked)})"
        first = f"{failures[0].context}{failures[0].message}"
        text = f"invalid metrics {count}, first error is: {first}"
        yield Announce(seen.hpa, "Warning", "FailedComputeMetricsReplicas", text)
        return ReplicaProposal(-1, "", metrics)
    text = f"the HPA was able to successfully calculate a replica count from {best.name}"
    report.say("ScalingActive", True, "ValidMetricFound", text)
    why = f"{best.name} above target" if best.replicas > current else ""
    if best.replicas < current:
        why = "All metrics below target"
    return ReplicaProposal(best.replicas, why, metrics)


def _is_young(seen: Observed) -> bool:
    """Whether the HPA is within its first sync period, when new pods have no metrics yet."""
    made = seen.hpa.metadata.creation_timestamp
    return made is not None and seen.now < made + timedelta(seconds=seen.rules.period_s)


def _selects_badly(seen: Observed, scale: Scaled) -> Failure | None:
    """Return a failure if the scale's selector is missing, invalid or ambiguous."""
    selector = scale.status.selector
    if not selector:
        return Failure("SelectorRequired", "selector is required", "")
    try:
        labels.parse(selector)
    except errors.BadRequest as error:
        text = "couldn't convert selector into a corresponding internal selector object"
        return Failure("InvalidSelector", f"{text}: {error.message}", "")
    if len(seen.rivals) > 1:
        text = f"pods by selector {selector} are controlled by multiple HPAs"
        return Failure("AmbiguousSelector", f"{text}: [{' '.join(seen.rivals)}]", "")
    return None


def _tolerance(hpa: HorizontalPodAutoscaler, usual: float) -> Tolerance:
    """Return the scale-down and scale-up tolerances."""
    behavior = hpa.spec.behavior or HorizontalPodAutoscalerBehavior()
    down, up = (
        usual
        if rules is None or rules.tolerance is None
        else float(quantity.parse(rules.tolerance))
        for rules in (behavior.scale_down, behavior.scale_up)
    )
    return Tolerance(down, up)
