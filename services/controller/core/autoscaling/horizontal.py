"""The HorizontalPodAutoscaler (HPA) reconciler: scales to the metrics, within min and max.

Each metric proposes a replica count (`metrics.py`), and the highest one wins. It is then stabilized
and limited (`behavior.py`), and written to the target's scale subresource.

`reconcile` returns the `History` of recent recommendations and scale events, for the next
reconcile.

Source: Kubernetes pkg/controller/podautoscaler/horizontal.go (reconcileAutoscaler).
"""

from collections.abc import Generator, Iterator, Sequence
from datetime import datetime, timedelta

import msgspec

from pybernetes.api.autoscaling_v2 import (
    HorizontalPodAutoscaler,
    HorizontalPodAutoscalerBehavior,
    HorizontalPodAutoscalerCondition,
    HPAScalingRules,
    MetricStatus,
)
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import errors, labels, quantity, releases
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Patch, RecheckAt, RecordEvent, replacement_patch, tree_of
from .attempts import Outcome, TryPatch
from .behavior import Bounds, History, ScaleDecision, bounds_of, limit, stabilize
from .metrics import Failure, Proposal, Reading, Workload, propose
from .replicas import ReadinessDelays, Tolerance
from .targets import TargetScale

_BELOW_MIN = "Current number of replicas below Spec.MinReplicas"


@dataclass(frozen=True, slots=True)
class Settings:
    """Settings that apply to all HPAs."""

    period_s: float
    """The sync period."""
    down_window_s: float
    """The default scale-down stabilization window."""
    tolerance: float
    readiness_delays: ReadinessDelays
    release: releases.Release = releases.DEFAULT
    """The emulated Kubernetes release; `release.disables(gate)` says that a feature gate is off."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    hpa: HorizontalPodAutoscaler
    scale: TargetScale | None
    """The target's scale subresource; None if it could not be read."""
    error: str
    """Why the scale subresource could not be read."""
    pods: Sequence[Pod]
    """The pods that match the scale's selector."""
    selecting_hpas: Sequence[str]
    """All HPAs that select any of these pods, this one included."""
    readings: Sequence[Reading]
    """The metric readings, one per metric, if `uses_metrics` is true."""
    history: History
    settings: Settings
    now: datetime


@dataclass(frozen=True, slots=True)
class ReplicaProposal:
    """The replica count computed from the metrics."""

    replicas: int | None
    """None if the metrics give no count."""
    reason: str
    """Why the count changes, for the rescale event; empty if it does not."""
    metrics: tuple[MetricStatus, ...]


def uses_metrics(hpa: HorizontalPodAutoscaler, replicas: int, release: releases.Release) -> bool:
    """Whether metrics decide: the count is within min and max, or the HPA itself made it zero."""
    if replicas == 0:
        return _is_scaled_to_zero(hpa) and not release.disables("HPAScaleToZero")
    min_replicas = 1 if hpa.spec.min_replicas is None else hpa.spec.min_replicas
    return min_replicas <= replicas <= hpa.spec.max_replicas


def _is_scaled_to_zero(hpa: HorizontalPodAutoscaler) -> bool:
    return any(
        (condition.type, condition.status) == ("ScaledToZero", "True")
        for condition in hpa.status.conditions
    )


def reconcile(observed: Observed) -> Generator[Action, None, History]:
    """Scale the target if needed and update the status; return the new history.

    Kubernetes: `reconcileAutoscaler`.
    """
    builder = _StatusBuilder(observed.hpa, observed.settings.release, observed.now)
    history = observed.history
    if observed.scale is None:
        text = f"the HPA controller was unable to get the target's current scale: {observed.error}"
        yield RecordEvent(observed.hpa, "Warning", "FailedGetScale", observed.error)
        builder.set_condition("AbleToScale", "False", "FailedGetScale", text)
        yield from builder.write_conditions()
    else:
        text = "the HPA controller was able to get the target's current scale"
        builder.set_condition("AbleToScale", "True", "SucceededGetScale", text)
        history = yield from _scale_to_desired(observed, observed.scale, builder)
    yield RecheckAt(observed.now + timedelta(seconds=observed.settings.period_s))
    return history


class _StatusBuilder:
    """Builds the HPA's new status: `set_*` only record conditions, and `write*` yield the patch."""

    def __init__(
        self, hpa: HorizontalPodAutoscaler, release: releases.Release, now: datetime
    ) -> None:
        self._hpa = hpa
        self._status = hpa.status
        self._is_scale_to_zero_enabled = not release.disables("HPAScaleToZero")
        self._generation = None if release.disables("HPAGeneration") else hpa.metadata.generation
        self._now = now
        self._conditions = {condition.type: condition for condition in hpa.status.conditions}

    def set_condition(self, type_: str, status: str, reason: str, message: str) -> None:
        """Set a condition; its transition time changes only with its status.

        Kubernetes: `setConditionInList`.
        """
        old = self._conditions.get(type_)
        has_same_status = old is not None and old.status == status
        self._conditions[type_] = HorizontalPodAutoscalerCondition(
            type=type_,
            status=status,
            last_transition_time=old.last_transition_time if old and has_same_status else self._now,
            reason=reason,
            message=message,
            observed_generation=self._generation,
        )

    def set_scaled_to_zero(self, is_zero: bool) -> None:
        """Set the ScaledToZero condition, or remove it if its feature gate is off."""
        if not self._is_scale_to_zero_enabled:
            self._conditions.pop("ScaledToZero", None)
        elif is_zero:
            text = "the HPA controller scaled the workload to zero"
            self.set_condition("ScaledToZero", "True", "ScaledToZero", text)
        else:
            text = "the HPA controller did not scale the workload to zero"
            self.set_condition("ScaledToZero", "False", "NotScaledToZero", text)

    def write_counts(
        self,
        current: int,
        desired: int,
        metrics: Sequence[MetricStatus],
        *,
        is_scaled: bool = False,
    ) -> Iterator[Action]:
        """Write the status with these replica counts and metrics. Kubernetes: `setStatus`."""
        changed: Json = {
            "observed_generation": self._generation,
            "current_replicas": current,
            "desired_replicas": desired,
            "current_metrics": tuple(metrics),
        }
        if is_scaled:
            changed["last_scale_time"] = self._now.replace(microsecond=0)
        return self._write(changed)

    def write_conditions(self) -> Iterator[Action]:
        return self._write({})

    def _write(self, changed: Json) -> Iterator[Action]:
        """Write the conditions and the `changed` attributes, if the status then differs.

        Kubernetes: `updateStatusIfNeeded`.
        """
        old = self._status
        conditions = tuple(self._conditions.values())
        new = msgspec.structs.replace(old, conditions=conditions, **changed)
        self._status = new
        if new != old:
            # `type` and `desiredReplicas` are required, so they are written even if empty or zero.
            current_metrics = [
                {"type": metric.type, **tree_of(metric)} for metric in new.current_metrics
            ]
            tree = replacement_patch(new) | {
                "desiredReplicas": new.desired_replicas,
                "currentMetrics": current_metrics or None,
            }
            yield Patch(self._hpa, {"status": tree}, subresource="status", is_versioned=False)


def _scale_to_desired(
    observed: Observed, scale: TargetScale, builder: _StatusBuilder
) -> Generator[Action, None, History]:
    """Compute the desired replicas and scale the target; return the new history."""
    hpa = observed.hpa
    current = scale.spec.replicas
    bounds = bounds_of(hpa, observed.settings.down_window_s)
    history = _initial_history(observed, current)
    metrics: tuple[MetricStatus, ...] = ()
    is_metric_driven = uses_metrics(hpa, current, observed.settings.release)
    if current != 0 and _is_scaled_to_zero(hpa):
        # Clear the condition at once. Kubernetes keeps it until its next rescale, and so would
        # scale up again if the user set the replicas to zero meanwhile.
        builder.set_scaled_to_zero(False)
    if current == 0 and not is_metric_driven:
        text = "scaling is disabled since the replica count of the target is zero"
        builder.set_condition("ScalingActive", "False", "ScalingDisabled", text)
        yield from builder.write_counts(current, current, ())
        return history
    if current > bounds.max_replicas:
        desired = bounds.max_replicas
        reason = "Current number of replicas above Spec.MaxReplicas"
    elif not is_metric_driven:  # the count is below minReplicas
        desired = bounds.min_replicas
        reason = _BELOW_MIN
    else:
        proposal = yield from _compute_replicas(observed, scale, builder)
        # A negative metric gives a negative count, which is no reason to scale.
        if proposal.replicas is None or proposal.replicas < 0:
            yield from builder.write_counts(current, hpa.status.desired_replicas, proposal.metrics)
            return history
        reason = proposal.reason
        metrics = proposal.metrics
        desired = _stabilize_and_limit(
            current=current,
            recommendation=proposal.replicas,
            history=history,
            bounds=bounds,
            builder=builder,
            now=observed.now,
        )
        history = history.with_recommendation(
            proposal.replicas, observed.now, max(bounds.windows_s)
        )
        if current == 0:  # minReplicas may have been raised after the HPA scaled to zero
            desired = max(desired, bounds.min_replicas)
            reason = reason or _BELOW_MIN
    if desired == current:
        yield from builder.write_counts(current, current, metrics)
        return history
    if desired == 0:
        # Unlike Kubernetes, write the condition first. Without it, zero replicas look like the
        # user's choice, so a crash in between would leave the target at zero for good.
        builder.set_scaled_to_zero(True)
        yield from builder.write_conditions()
    is_scaled = yield from _patch_replicas(hpa, scale, desired, reason, builder)
    if not is_scaled:
        yield from builder.write_counts(current, hpa.status.desired_replicas, metrics)
        return history
    yield from builder.write_counts(current, desired, metrics, is_scaled=True)
    return history.with_scale_event(desired - current, observed.now, bounds.period_s)


def _patch_replicas(
    hpa: HorizontalPodAutoscaler,
    scale: TargetScale,
    desired: int,
    reason: str,
    builder: _StatusBuilder,
) -> Generator[Action, None, bool]:
    """Patch the target's replicas, and set the conditions; return whether the patch succeeded."""
    outcome = Outcome()
    event_text = f"New size: {desired}; reason: {reason}"
    patch = {"spec": {"replicas": desired}}
    yield TryPatch(scale, patch, subresource="scale", is_versioned=False, outcome=outcome)
    if outcome.error:
        yield RecordEvent(hpa, "Warning", "FailedRescale", f"{event_text}; error: {outcome.error}")
        text = f"the HPA controller was unable to update the target scale: {outcome.error}"
        builder.set_condition("AbleToScale", "False", "FailedUpdateScale", text)
        return False
    yield RecordEvent(hpa, "Normal", "SuccessfulRescale", event_text)
    builder.set_scaled_to_zero(desired == 0)
    text = f"the HPA controller was able to update the target scale to {desired}"
    builder.set_condition("AbleToScale", "True", "SucceededRescale", text)
    return True


def _initial_history(observed: Observed, current: int) -> History:
    """Return the history, seeded with the current count so that a first scale-down waits too.

    Kubernetes: `recordInitialRecommendation`.
    """
    if observed.history.recommendations:
        return observed.history
    return History(recommendations=((observed.now, current),))


def _stabilize_and_limit(
    current: int,
    recommendation: int,
    history: History,
    bounds: Bounds,
    builder: _StatusBuilder,
    now: datetime,
) -> int:
    """Apply stabilization, policies and min/max to a recommendation, and set the conditions.

    Kubernetes: `normalizeDesiredReplicas`, `normalizeDesiredReplicasWithBehaviors`.
    """
    stabilized: ScaleDecision = stabilize(current, recommendation, history, bounds, now)
    builder.set_condition("AbleToScale", "True", stabilized.reason, stabilized.message)
    allowed = limit(current, stabilized.replicas, history, bounds, now)
    is_limited = allowed.replicas != stabilized.replicas
    builder.set_condition("ScalingLimited", str(is_limited), allowed.reason, allowed.message)
    return allowed.replicas


def _compute_replicas(
    observed: Observed, scale: TargetScale, builder: _StatusBuilder
) -> Generator[Action, None, ReplicaProposal]:
    """Return the highest proposal of any metric. If any metric fails, there is no scale-down.

    Kubernetes: `computeReplicasForMetrics`.
    """
    if (selector_failure := _selector_failure(observed, scale)) is not None:
        yield from _report_selector_failure(observed.hpa, selector_failure, builder)
        return ReplicaProposal(replicas=None, reason="", metrics=())
    workload = Workload(
        namespace=observed.hpa.metadata.namespace,
        spec_replicas=scale.spec.replicas,
        status_replicas=scale.status.replicas,
        pods=observed.pods,
        tolerance=_tolerance(observed.hpa, observed.settings.tolerance),
        readiness_delays=observed.settings.readiness_delays,
        now=observed.now,
        release=observed.settings.release,
    )
    metric_specs = observed.hpa.spec.metrics
    results = [
        propose(spec, reading, workload)
        for spec, reading in zip(metric_specs, observed.readings, strict=True)
    ]
    metrics = tuple(
        result.status if isinstance(result, Proposal) else MetricStatus() for result in results
    )
    failures = [result for result in results if isinstance(result, Failure)]
    # A new HPA has no metrics yet, which does not deserve a warning.
    if len(failures) == len(metric_specs) and _is_new(observed):
        return ReplicaProposal(replicas=None, reason="", metrics=())
    for failure in failures:
        yield RecordEvent(observed.hpa, "Warning", failure.reason, failure.message)
    proposals = [result for result in results if isinstance(result, Proposal)]
    highest = max(proposals, key=lambda result: result.replicas, default=None)
    current = scale.spec.replicas
    if highest is None or (failures and highest.replicas < current):
        yield from _report_metric_failures(observed.hpa, failures, builder)
        return ReplicaProposal(replicas=None, reason="", metrics=metrics)
    text = f"the HPA was able to successfully calculate a replica count from {highest.name}"
    builder.set_condition("ScalingActive", "True", "ValidMetricFound", text)
    if highest.replicas > current:
        rescale_reason = f"{highest.name} above target"
    elif highest.replicas < current:
        rescale_reason = "All metrics below target"
    else:
        rescale_reason = ""
    return ReplicaProposal(highest.replicas, rescale_reason, metrics)


def _report_selector_failure(
    hpa: HorizontalPodAutoscaler, failure: Failure, builder: _StatusBuilder
) -> Iterator[Action]:
    yield RecordEvent(hpa, "Warning", failure.reason, failure.message)
    if failure.reason == "SelectorRequired":
        text = "the HPA target's scale is missing a selector"
        builder.set_condition("ScalingActive", "False", "InvalidSelector", text)
    else:
        builder.set_condition("ScalingActive", "False", failure.reason, failure.message)
    yield RecordEvent(hpa, "Warning", "FailedComputeMetricsReplicas", failure.message)


def _report_metric_failures(
    hpa: HorizontalPodAutoscaler, failures: Sequence[Failure], builder: _StatusBuilder
) -> Iterator[Action]:
    first = failures[0]
    text = f"the HPA was unable to compute the replica count: {first.message}"
    builder.set_condition("ScalingActive", "False", first.reason, text)
    count = f"({len(failures)} invalid out of {len(hpa.spec.metrics)})"
    text = f"invalid metrics {count}, first error is: {first.context}{first.message}"
    yield RecordEvent(hpa, "Warning", "FailedComputeMetricsReplicas", text)


def _is_new(observed: Observed) -> bool:
    """Whether the HPA is within its first sync period, when new pods have no metrics yet."""
    created = observed.hpa.metadata.creation_timestamp
    period = timedelta(seconds=observed.settings.period_s)
    return created is not None and observed.now < created + period


def _selector_failure(observed: Observed, scale: TargetScale) -> Failure | None:
    """Return a failure if the scale's selector is missing, invalid or ambiguous.

    Kubernetes: `validateAndParseSelector`.
    """
    selector = scale.status.selector
    if not selector:
        return Failure("SelectorRequired", "selector is required", context="")
    try:
        labels.parse(selector)
    except errors.BadRequest as error:
        text = "couldn't convert selector into a corresponding internal selector object"
        return Failure("InvalidSelector", f"{text}: {error.message}", context="")
    if len(observed.selecting_hpas) > 1:
        text = f"pods by selector {selector} are controlled by multiple HPAs"
        hpa_names = " ".join(observed.selecting_hpas)
        return Failure("AmbiguousSelector", f"{text}: [{hpa_names}]", context="")
    return None


def _tolerance(hpa: HorizontalPodAutoscaler, default: float) -> Tolerance:
    """Return the scale-down and scale-up tolerances. Kubernetes: `tolerancesForHpa`."""
    behavior = hpa.spec.behavior or HorizontalPodAutoscalerBehavior()

    def tolerance_of(rules: HPAScalingRules | None) -> float:
        if rules is None or rules.tolerance is None:
            return default
        return float(quantity.parse(rules.tolerance))

    return Tolerance(down=tolerance_of(behavior.scale_down), up=tolerance_of(behavior.scale_up))
