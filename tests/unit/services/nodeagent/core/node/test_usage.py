"""Parsing /proc, and computing CPU rates from two readings."""

import pytest

from pybernetes.services.nodeagent.core.node import usage
from pybernetes.services.nodeagent.core.node.usage import Process, Reading, Readings, Run

RUN = Run("uid", "web", 0)


def reading(at_s: float, node_cpu_s: float = 0.0, **cpu_s: float) -> Reading:
    return Reading(
        at_s, node_cpu_s, {Run("uid", name, 0): used_s for name, used_s in cpu_s.items()}
    )


def test_process_tree_includes_all_descendants() -> None:
    parents = {1: 0, 10: 1, 11: 10, 12: 11, 13: 10, 20: 1}
    children = usage.children_by_parent(
        {pid: Process(parent, 0) for pid, parent in parents.items()}
    )
    assert sorted(usage.process_tree(10, children)) == [10, 11, 12, 13]


def test_cpu_usage_is_averaged_between_readings() -> None:
    previous = reading(10.0, node_cpu_s=100.0, web=1.0)
    current = reading(20.0, node_cpu_s=105.0, web=3.5)
    assert usage.nanocores(current, previous) == 500_000_000
    assert usage.nanocores(current, previous, RUN) == 250_000_000


def test_container_started_between_readings_counts_from_zero() -> None:
    assert usage.nanocores(reading(12.0, web=1.0), reading(10.0), RUN) == 500_000_000


def test_decreased_cpu_counter_gives_no_negative_rate() -> None:
    assert usage.nanocores(reading(12.0, web=1.0), reading(10.0, web=2.0), RUN) == 0


@pytest.mark.parametrize(
    ("kept_s", "now_s", "compared_s"),
    [
        ([], 5.0, None),
        ([5.0], 5.1, 5.0),
        ([5.0, 6.0, 16.0], 17.0, 5.0),
        ([5.0, 16.0, 27.0], 28.0, 16.0),
        ([5.0], 66.0, None),
    ],
)
def test_cpu_rate_uses_the_newest_sample_older_than_the_minimum_window(
    kept_s: list[float], now_s: float, compared_s: float | None
) -> None:
    readings = Readings()
    for at_s in kept_s:
        readings.add(reading(at_s))
    baseline = readings.before(now_s)
    assert (None if baseline is None else baseline.at_s) == compared_s


def test_memory_in_use_is_what_is_not_available() -> None:
    meminfo = {"MemTotal": 1000, "MemFree": 100, "MemAvailable": 400}
    assert usage.node_memory_bytes(meminfo) == 600 * 1024


def test_accumulated_cpu_time_keeps_that_of_ended_runs() -> None:
    ended = Run("uid", "ended", 0)
    new = Run("uid", "new", 0)
    previous = Reading(0.0, 10.0, {RUN: 3.0, ended: 7.0})
    assert usage.accumulated_cpu_s(previous, {RUN: 4.0, new: 0.5}) == 11.5
