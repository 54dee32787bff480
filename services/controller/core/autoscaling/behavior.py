"""HPA scaling behavior: stabilization windows and rate policies.

Stabilization comes first: scale-up uses the lowest recommendation within its window, scale-down the
highest. Then the policies limit the change per period, and minReplicas and maxReplicas limit the
result. Source: Kubernetes pkg/controller/podautoscaler/horizontal.go.

An HPA without `spec.behavior` follows the legacy rules: it uses the highest recent recommendation,
may double its replicas (or go to 4) in one step, and may scale down at any rate.
"""

import math
from datetime import datetime, timedelta

from pybernetes.api.autoscaling_v2 import (
    HorizontalPodAutoscaler,
    HPAScalingPolicy,
    HPAScalingRules,
)
from pybernetes.primitives.dataclass import dataclass

SCALE_UP_LIMIT_MIN = 4
"""Without policies, scaling up to this count is always allowed. Source: scaleUpLimitMinimum."""

_TOO_FAST = "the desired replica count is {} faster than the maximum scale rate"
_OUTSIDE = "the desired replica count is {} than the {} replica count"

TimedCounts = tuple[tuple[datetime, int], ...]
"""Timestamped replica counts."""


@dataclass(frozen=True, slots=True)
class History:
    """An HPA's recent recommendations and scale events. In memory only: a restart resets it."""

    recommendations: TimedCounts = ()
    """Replica counts computed from the metrics."""
    added: TimedCounts = ()
    """How many replicas each scale-up added."""
    removed: TimedCounts = ()
    """How many replicas each scale-down removed."""

    def with_recommendation(self, replicas: int, now: datetime, window_s: float) -> History:
        """Return the history with a new recommendation, and none older than the window."""
        recent = _entries_within(self.recommendations, now, window_s)
        return History(
            recommendations=(*recent, (now, replicas)), added=self.added, removed=self.removed
        )

    def with_scale_event(self, change: int, now: datetime, period_s: float) -> History:
        """Return the history with a new scale event, and none older than the period.

        Kubernetes: `storeScaleEvent`.
        """
        added = _entries_within(self.added, now, period_s)
        removed = _entries_within(self.removed, now, period_s)
        if change > 0:
            return History(
                recommendations=self.recommendations, added=(*added, (now, change)), removed=removed
            )
        return History(
            recommendations=self.recommendations, added=added, removed=(*removed, (now, -change))
        )

    def replicas_before(self, replicas: int, period_s: int, now: datetime) -> int:
        """Return the replica count of `period_s` ago, derived from the scale events since.

        Kubernetes: `getReplicasChangePerPeriod`.
        """
        added = sum(_counts_within(self.added, now, period_s))
        removed = sum(_counts_within(self.removed, now, period_s))
        return replicas - added + removed


@dataclass(frozen=True, slots=True)
class ScaleDecision:
    """A replica count, with the reason and message for the HPA's condition."""

    replicas: int
    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class Bounds:
    """An HPA's replica limits and scaling rules."""

    min_replicas: int
    max_replicas: int
    up: HPAScalingRules | None
    """The scale-up rules; None if spec.behavior is unset, in which case the legacy rules apply."""
    down: HPAScalingRules | None
    down_window_s: float
    """The default scale-down stabilization window."""

    @property
    def is_legacy(self) -> bool:
        return self.up is None and self.down is None

    @property
    def windows_s(self) -> tuple[float, float]:
        """Return the scale-up and scale-down stabilization windows."""
        up = self.up.stabilization_window_seconds if self.up else None
        down = self.down.stabilization_window_seconds if self.down else None
        up_s = up or 0
        down_s = self.down_window_s if down is None else down
        return up_s, down_s

    @property
    def period_s(self) -> int:
        """Return the longest period of any policy. Kubernetes: `getLongestPolicyPeriod`."""
        rules = [direction for direction in (self.up, self.down) if direction is not None]
        return max((policy.period_seconds for rule in rules for policy in rule.policies), default=0)


def bounds_of(hpa: HorizontalPodAutoscaler, down_window_s: float) -> Bounds:
    spec = hpa.spec
    min_replicas = 1 if spec.min_replicas is None else spec.min_replicas
    if spec.behavior is None:
        return Bounds(
            min_replicas=min_replicas,
            max_replicas=spec.max_replicas,
            up=None,
            down=None,
            down_window_s=down_window_s,
        )
    up = spec.behavior.scale_up or HPAScalingRules()
    down = spec.behavior.scale_down or HPAScalingRules()
    return Bounds(
        min_replicas=min_replicas,
        max_replicas=spec.max_replicas,
        up=up,
        down=down,
        down_window_s=down_window_s,
    )


def stabilize(
    current: int, desired: int, history: History, bounds: Bounds, now: datetime
) -> ScaleDecision:
    """Apply the stabilization windows to a recommendation; reported in AbleToScale.

    Kubernetes: `stabilizeRecommendation`, `stabilizeRecommendationWithBehaviors`.
    """
    up_s, down_s = bounds.windows_s
    lowest = min([desired, *_counts_within(history.recommendations, now, up_s)])
    highest = max([desired, *_counts_within(history.recommendations, now, down_s)])
    clamped = min(max(current, lowest), highest)
    replicas = highest if bounds.is_legacy else clamped
    if replicas == desired:
        return ScaleDecision(replicas, "ReadyForNewScale", "recommended size matches current size")
    is_up = not bounds.is_legacy and desired >= current
    direction, extreme = ("lower", "lowest") if is_up else ("higher", "highest")
    return ScaleDecision(
        replicas,
        "ScaleUpStabilized" if is_up else "ScaleDownStabilized",
        f"recent recommendations were {direction} than current one, "
        f"applying the {extreme} recent recommendation",
    )


def limit(
    current: int, desired: int, history: History, bounds: Bounds, now: datetime
) -> ScaleDecision:
    """Apply the rate policies and min/max replicas; reported in ScalingLimited.

    Kubernetes: `convertDesiredReplicasWithRules`, `convertDesiredReplicasWithBehaviorRate`.
    """
    # The legacy rules check both limits, whatever the direction.
    if desired > current or bounds.is_legacy:
        rate_limit = _scale_up_limit(current, history, bounds.up, now)
        if desired > min(bounds.max_replicas, rate_limit):
            if bounds.max_replicas > rate_limit:
                return ScaleDecision(rate_limit, "ScaleUpLimit", _TOO_FAST.format("increasing"))
            return ScaleDecision(
                bounds.max_replicas, "TooManyReplicas", _OUTSIDE.format("more", "maximum")
            )
    if desired < current or bounds.is_legacy:
        rate_limit = _scale_down_limit(current, history, bounds.down, now)
        if desired < max(bounds.min_replicas, rate_limit):
            if bounds.min_replicas < rate_limit:
                return ScaleDecision(rate_limit, "ScaleDownLimit", _TOO_FAST.format("decreasing"))
            return ScaleDecision(
                bounds.min_replicas, "TooFewReplicas", _OUTSIDE.format("less", "minimum")
            )
    text = "the desired count is within the acceptable range"
    return ScaleDecision(desired, "DesiredWithinRange", text)


def _scale_up_limit(
    current: int, history: History, rules: HPAScalingRules | None, now: datetime
) -> int:
    """Return the highest replica count that the scale-up policies allow now.

    Kubernetes: `calculateScaleUpLimit`, `calculateScaleUpLimitWithScalingRules`.
    """
    if rules is None:
        return max(2 * current, SCALE_UP_LIMIT_MIN)

    def limit_of(policy: HPAScalingPolicy) -> int:
        before = history.replicas_before(current, policy.period_seconds, now)
        if policy.type == "Pods":
            return before + policy.value
        # round up, or a single pod would never scale
        return math.ceil(before * (1 + policy.value / 100))

    if rules.select_policy == "Disabled" or not rules.policies:
        return current
    limits = [limit_of(policy) for policy in rules.policies]
    selected = min(limits) if rules.select_policy == "Min" else max(limits)
    return max(current, selected)


def _scale_down_limit(
    current: int, history: History, rules: HPAScalingRules | None, now: datetime
) -> int:
    """Return the lowest replica count that the scale-down policies allow now.

    Kubernetes: `calculateScaleDownLimitWithBehaviors`.
    """
    if rules is None:
        return 0

    def limit_of(policy: HPAScalingPolicy) -> int:
        before = history.replicas_before(current, policy.period_seconds, now)
        if policy.type == "Pods":
            return before - policy.value
        return int(before * (1 - policy.value / 100))

    if rules.select_policy == "Disabled" or not rules.policies:
        return current
    limits = [limit_of(policy) for policy in rules.policies]
    # "Min" asks for the smallest change, which on the way down is the highest count.
    selected = max(limits) if rules.select_policy == "Min" else min(limits)
    return min(current, selected)


def _entries_within(entries: TimedCounts, now: datetime, period_s: float) -> TimedCounts:
    """Return the entries from the last `period_s` seconds."""
    start = now - timedelta(seconds=period_s)
    return tuple((time, count) for time, count in entries if time > start)


def _counts_within(entries: TimedCounts, now: datetime, period_s: float) -> list[int]:
    return [count for _, count in _entries_within(entries, now, period_s)]
