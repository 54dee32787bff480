"""HPA scaling policies and stabilization windows; the expected values come from Kubernetes."""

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
        (5, 7, 3, 8, None, None, 7, "DesiredWithinRange"),
        (3, 1, 2, 8, None, None, 2, "TooFewReplicas"),
        (20, 1000, 1, 10, None, None, 10, "TooManyReplicas"),
        (10, 50, 1, 1000, None, None, 20, "ScaleUpLimit"),
        (1, 50, 1, 1000, None, None, 4, "ScaleUpLimit"),
        (3, 1000, 1, 2000, rules("1 Percent/60"), DOWN, 4, "ScaleUpLimit"),
        (10, 500, 1, 1000, rules("100 Pods/60 100 Percent/60"), DOWN, 110, "ScaleUpLimit"),
        (10, 500, 1, 1000, rules("100 Pods/60 100 Percent/60 Min"), DOWN, 20, "ScaleUpLimit"),
        (10, 500, 1, 1000, rules("100 Pods/60 Disabled"), DOWN, 10, "ScaleUpLimit"),
        (10, 50, 1, 1000, rules("100 Pods/60"), DOWN, 50, "DesiredWithinRange"),
        (1000, 3, 3, 2000, UP, rules("20 Pods/60"), 980, "ScaleDownLimit"),
        (100, 2, 1, 1000, UP, rules("20 Pods/60 1 Percent/60"), 80, "ScaleDownLimit"),
        (100, 2, 1, 1000, UP, rules("20 Pods/60 1 Percent/60 Min"), 99, "ScaleDownLimit"),
        (10, 2, 5, 1000, UP, DOWN, 5, "TooFewReplicas"),
        (10, 5, 1, 1000, UP, rules("50 Percent/60"), 5, "DesiredWithinRange"),
        (10, 5, 1, 1000, UP, rules("50 Percent/60 Disabled"), 10, "ScaleDownLimit"),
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
        (100, 500, 15, 0, rules("5 Pods/120"), DOWN, 100),
        (100, 500, 15, 0, rules("150 Pods/120"), DOWN, 235),
        (100, 500, 15, 0, rules("200 Percent/120"), DOWN, 255),
        (6, 24, 4, 2, rules("300 Percent/300"), DOWN, 16),
        (100, 2, 0, 15, UP, rules("5 Pods/120"), 100),
        (100, 0, 0, 12, UP, rules("50 Percent/120"), 56),
        (10, 1, 2, 4, UP, rules("50 Percent/180"), 6),
        (100, 0, 0, 30, UP, rules("10 Percent/120"), 100),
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
        (100, 5, (), 0, 0, 5, "ReadyForNewScale"),
        (100, 3, ((2, 4), (1, 5)), 0, 180, 5, "ScaleDownStabilized"),
        (1, 7, ((2, 4), (1, 5)), 300, 0, 4, "ScaleUpStabilized"),
        (100, 3, ((2, 1), (1, 2)), 300, 0, 3, "ReadyForNewScale"),
        (1, 3, ((2, 4), (1, 5)), 0, 300, 3, "ReadyForNewScale"),
        (100, 3, ((10, 10), (9, 9)), 0, 300, 3, "ReadyForNewScale"),
        (2, 1, ((100, 2), (3, 3)), 300, 300, 2, "ScaleDownStabilized"),
        (2, 3, ((100, 2), (3, 1)), 300, 300, 2, "ScaleUpStabilized"),
    ],
)
def test_stabilization_uses_the_most_conservative_recommendation(
    current: int,
    desired: int,
    recommendations: tuple[tuple[int, int], ...],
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
