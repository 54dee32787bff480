"""The VPA recommender and its decaying histograms."""

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.machinery import quantity
from pybernetes.services.controller.core.autoscaling.histogram import Histogram
from pybernetes.services.controller.core.autoscaling.recommender import (
    CPU_CORES,
    MEMORY_BYTES,
    Peak,
    Usage,
    needed_after_oom,
    recommend,
    with_memory,
)

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
MIB = 1 << 20
AMOUNTS = st.floats(0.01, 500)


def used(*cores: float, every: timedelta = timedelta(minutes=1), memory: int = 500 * MIB) -> Usage:
    usage = Usage()
    peak = None
    for number, amount in enumerate(cores):
        at = NOW + number * every
        usage, peak = with_memory(usage.with_cpu(amount, at), peak, memory, at)
    return usage


@pytest.mark.core
@settings(max_examples=60)
@given(st.lists(AMOUNTS, min_size=1, max_size=30), st.floats(0.01, 1))
def test_percentile_is_accurate_to_five_percent(amounts: list[float], share: float) -> None:
    histogram = Histogram(CPU_CORES)
    for amount in amounts:
        histogram = histogram.plus(amount, NOW)
    rank = next(i for i in range(1, len(amounts) + 1) if i >= share * len(amounts) - 1e-9)
    exact = sorted(amounts)[rank - 1]
    assert exact <= histogram.percentile(share) <= exact * 1.05 + CPU_CORES.first * 2


@pytest.mark.core
@settings(max_examples=60)
@given(st.lists(st.tuples(AMOUNTS, st.integers(0, 400)), min_size=1, max_size=20))
def test_adding_and_removing_a_sample_keeps_the_percentile(
    samples: list[tuple[float, int]],
) -> None:
    histogram = Histogram(CPU_CORES)
    for amount, days in samples:
        histogram = histogram.plus(amount, NOW + timedelta(days=days))
    at = NOW + timedelta(days=400)
    changed = histogram.plus(7.0, at).minus(7.0, at)
    before = histogram.percentile(0.5)
    after = changed.percentile(0.5)
    assert after == before or not changed.weights  # all other samples have decayed away


def test_new_samples_outweigh_old_ones() -> None:
    histogram = Histogram(CPU_CORES)
    for hour in range(24):
        histogram = histogram.plus(4.0, NOW + timedelta(hours=hour))
    for hour in range(24):
        histogram = histogram.plus(1.0, NOW + timedelta(days=7, hours=hour))
    assert histogram.percentile(0.95) == pytest.approx(1.0, rel=0.06)


@pytest.mark.core
@settings(max_examples=40, deadline=None)
@given(st.lists(AMOUNTS, min_size=1, max_size=40))
def test_the_target_is_within_its_bounds(cores: list[float]) -> None:
    recommendation = recommend(used(*cores), 1)
    for name in ("cpu", "memory"):
        lower, target, upper = (
            quantity.parse(amounts[name])
            for amounts in (recommendation.lower, recommendation.target, recommendation.upper)
        )
        assert lower <= target <= upper


def test_bounds_narrow_as_the_history_grows() -> None:
    hours = [recommend(used(*[1.0] * count), 1) for count in (1, 60, 60 * 24)]
    upper = [quantity.milli(each.upper["cpu"]) for each in hours]
    lower = [quantity.milli(each.lower["cpu"]) for each in hours]
    assert upper == sorted(upper, reverse=True)
    assert lower == sorted(lower)
    target = quantity.milli(hours[-1].target["cpu"])
    assert upper[-1] == pytest.approx(2 * target, rel=0.01)
    assert lower[-1] == pytest.approx(target, rel=0.01)


def test_idle_containers_split_the_pod_minimum() -> None:
    idle = used(0.0, memory=MIB)
    assert recommend(idle, 1).target == {"cpu": "25m", "memory": "262144k"}
    assert recommend(idle, 2).target == {"cpu": "12m", "memory": "131072k"}


def test_memory_histogram_holds_one_peak_per_day() -> None:
    usage = Usage()
    peak = None
    for hour, mib in enumerate((100, 900, 300)):
        usage, peak = with_memory(usage, peak, mib * MIB, NOW + timedelta(hours=hour))
    once = Histogram(MEMORY_BYTES).plus(900 * MIB, NOW + timedelta(days=1))
    assert usage.memory.weights == pytest.approx(once.weights)
    usage, peak = with_memory(usage, peak, 200 * MIB, NOW + timedelta(days=1))
    assert len(usage.memory.weights) == 2
    assert peak == Peak(NOW + timedelta(days=2), 200 * MIB)


def test_oom_kill_raises_the_memory_recommendation() -> None:
    usage, peak = with_memory(Usage(), None, 900 * MIB, NOW)
    needed = needed_after_oom(1_000 * MIB, peak)
    assert needed == 1_200 * MIB
    assert needed_after_oom(0, Peak(NOW, 100 * MIB)) == 200 * MIB
    before = recommend(usage, 1).target["memory"]
    usage, _ = with_memory(usage, peak, needed, NOW + timedelta(minutes=1), is_oom=True)
    after = recommend(usage, 1).target["memory"]
    assert quantity.value(after) > needed > quantity.value(before)
