"""HPA scaling policies and stabilization windows. Comments derive the expected values."""

from datetime import UTC, datetime, timedelta

import pytest

from pybernetes.api.autoscaling_v2 import HPAScalingPolicy, HPAScalingRules
from pybernetes.services.controller.core.autoscaling.behavior import (
    Bounds,
    History,
    TimedCounts,
    limit,
    stabilize,
)

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)


def rules(text: str = "", *, window_s: int | None = None) -> HPAScalingRules:
    """Rules such as `4 Pods/60 100 Percent/15 Min`."""
    words = text.split()
    select = words.pop() if len(words) % 2 else "Max"
    policies = []
    for value, rate in zip(words[::2], words[1::2], strict=True):
        type_, period = rate.split("/")
        policies.append(HPAScalingPolicy(type=type_, value=int(value), period_seconds=int(period)))
    return HPAScalingRules(
        policies=tuple(policies), select_policy=select, stabilization_window_seconds=window_s
    )


UP = rules("4 Pods/15 100 Percent/15")
DOWN = rules("100 Percent/15")


def timed_counts(*pairs: tuple[float, int]) -> TimedCounts:
    """Build timestamped counts from (minutes ago, count) pairs."""
    return tuple((NOW - timedelta(minutes=minutes), count) for minutes, count in pairs)


@pytest.mark.parametrize(
    ("current", "desired", "min_replicas", "max_replicas", "up", "down", "replicas", "reason"),
    [
        # Without spec.behavior, one step may double the replicas, or reach 4.
        (6, 11, 2, 14, None, None, 11, "DesiredWithinRange"),
        (9, 2, 6, 14, None, None, 6, "TooFewReplicas"),
        (9, 33, 2, 14, None, None, 14, "TooManyReplicas"),  # 14 is below 2 * 9
        (17, 33, 2, 14, None, None, 14, "TooManyReplicas"),  # already above the maximum
        (13, 41, 2, 90, None, None, 26, "ScaleUpLimit"),
        (1, 9, 1, 90, None, None, 4, "ScaleUpLimit"),
        # Scaling up rounds up: 7 * 1.03 = 7.21.
        (7, 64, 2, 90, rules("3 Percent/45"), DOWN, 8, "ScaleUpLimit"),
        # The policies allow 12 + 17 = 29 and 12 * 1.75 = 21.
        (12, 64, 2, 90, rules("17 Pods/45 75 Percent/45"), DOWN, 29, "ScaleUpLimit"),
        (12, 64, 2, 90, rules("17 Pods/45 75 Percent/45 Min"), DOWN, 21, "ScaleUpLimit"),
        (12, 64, 2, 90, rules("17 Pods/45 Disabled"), DOWN, 12, "ScaleUpLimit"),
        (12, 29, 2, 90, rules("17 Pods/45"), DOWN, 29, "DesiredWithinRange"),
        # The policies allow 45 - 7 = 38 and 45 * 0.75 = 33.75, which rounds down.
        (45, 6, 2, 90, UP, rules("7 Pods/45"), 38, "ScaleDownLimit"),
        (45, 6, 2, 90, UP, rules("7 Pods/45 25 Percent/45"), 33, "ScaleDownLimit"),
        (45, 6, 2, 90, UP, rules("7 Pods/45 25 Percent/45 Min"), 38, "ScaleDownLimit"),
        (45, 6, 11, 90, UP, DOWN, 11, "TooFewReplicas"),
        (45, 33, 2, 90, UP, rules("25 Percent/45"), 33, "DesiredWithinRange"),
        (45, 33, 2, 90, UP, rules("25 Percent/45 Disabled"), 45, "ScaleDownLimit"),
    ],
)
def test_policies_and_bounds_limit_a_step(
    current: int,
    desired: int,
    min_replicas: int,
    max_replicas: int,
    up: HPAScalingRules | None,
    down: HPAScalingRules | None,
    replicas: int,
    reason: str,
) -> None:
    bounds = Bounds(min_replicas, max_replicas, up, down, 300)
    decision = limit(current, desired, History(), bounds, NOW)
    assert (decision.replicas, decision.reason) == (replicas, reason)


@pytest.mark.parametrize(
    ("current", "desired", "added", "removed", "up", "down", "replicas"),
    [
        # The period began with 31 - 7 = 24 replicas.
        (31, 88, 7, 0, rules("3 Pods/90"), DOWN, 31),  # 27 would be a step down
        (31, 88, 7, 0, rules("18 Pods/90"), DOWN, 42),
        (31, 88, 7, 0, rules("125 Percent/90"), DOWN, 54),
        # It began with 19 - 8 + 3 = 14.
        (19, 88, 8, 3, rules("150 Percent/240"), DOWN, 35),
        # It began with 47 + 9 = 56.
        (47, 4, 0, 9, UP, rules("6 Pods/90"), 47),  # 50 would be a step up
        (47, 4, 0, 9, UP, rules("25 Percent/90"), 42),
        (47, 4, 0, 9, UP, rules("5 Percent/90"), 47),  # 53 would be a step up
        # It began with 23 - 3 + 8 = 28.
        (23, 4, 3, 8, UP, rules("75 Percent/240"), 7),
    ],
)
def test_earlier_scale_events_count_towards_the_policy_period(
    current: int,
    desired: int,
    added: int,
    removed: int,
    up: HPAScalingRules,
    down: HPAScalingRules,
    replicas: int,
) -> None:
    history = History(
        added=timed_counts((9, 50), (1, added)), removed=timed_counts((9, 50), (1, removed))
    )
    assert (
        limit(current, desired, history, Bounds(1, 1000, up, down, 300), NOW).replicas == replicas
    )


@pytest.mark.parametrize(
    ("current", "desired", "recommendations", "up_s", "down_s", "replicas", "reason"),
    [
        (26, 14, (), 0, 0, 14, "ReadyForNewScale"),
        # Down to the highest in the window; up to the lowest.
        (26, 14, ((3, 21), (0.5, 17)), 0, 240, 21, "ScaleDownStabilized"),
        (9, 28, ((3, 21), (0.5, 17)), 240, 0, 17, "ScaleUpStabilized"),
        # The window of the other direction has no effect.
        (26, 14, ((3, 8), (0.5, 22)), 240, 0, 14, "ReadyForNewScale"),
        (9, 14, ((3, 21), (0.5, 11)), 0, 240, 14, "ReadyForNewScale"),
        # A recommendation expires once it is as old as the window.
        (26, 14, ((7, 24), (4, 19)), 0, 240, 14, "ReadyForNewScale"),
        # Stabilization can stop a change, but not reverse it.
        (16, 12, ((25, 6), (1.5, 23)), 150, 240, 16, "ScaleDownStabilized"),
        (16, 22, ((25, 40), (1.5, 11)), 150, 240, 16, "ScaleUpStabilized"),
    ],
)
def test_stabilization_uses_the_most_conservative_recommendation(
    current: int,
    desired: int,
    recommendations: tuple[tuple[float, int], ...],
    up_s: int,
    down_s: int,
    replicas: int,
    reason: str,
) -> None:
    up = rules(window_s=up_s)
    down = rules(window_s=down_s)
    history = History(recommendations=timed_counts(*recommendations))
    decision = stabilize(current, desired, history, Bounds(1, 1000, up, down, 300), NOW)
    assert (decision.replicas, decision.reason) == (replicas, reason)


def test_default_behavior_uses_the_highest_recommendation_in_the_window() -> None:
    history = History(recommendations=timed_counts((6, 50), (4, 10), (1, 3)))
    default_bounds = Bounds(1, 1000, None, None, 300)
    assert stabilize(8, 2, history, default_bounds, NOW).replicas == 10
    assert stabilize(8, 12, history, default_bounds, NOW).replicas == 12


def test_history_drops_entries_older_than_the_window() -> None:
    later = NOW + timedelta(minutes=5)
    history = (
        History()
        .with_recommendation(3, NOW, 60)
        .with_scale_event(2, NOW, 60)
        .with_scale_event(-1, NOW, 60)
    )
    assert history == History(((NOW, 3),), ((NOW, 2),), ((NOW, 1),))
    assert history.with_recommendation(4, later, 60).with_scale_event(1, later, 60) == History(
        ((later, 4),), ((later, 1),), ()
    )


def test_without_behavior_only_scaling_down_is_called_stabilized() -> None:
    history = History(timed_counts((2, 17)))
    decision = stabilize(8, 11, history, Bounds(1, 30, None, None, 300), NOW)
    assert (decision.replicas, decision.reason) == (17, "ScaleDownStabilized")
