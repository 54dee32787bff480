"""When a cache counts as stale, and how its component describes that."""

from contextvars import copy_context

import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.component.rpc.health import Health
from pybernetes.component.stale_watches import (
    NO_RESPONSE,
    SILENT,
    SILENT_MAX_S,
    STALE_AFTER_S,
    Watches,
    WatchState,
)
from pybernetes.contracts.staleness import Staleness
from pybernetes.linux import activation


@pytest.fixture
def clock():
    return FakeClock()


@pytest.fixture
def watches(clock):
    return Watches(clock)


@pytest.fixture
def pods(clock, watches):
    state = WatchState("pods", clock)
    with watches.tracking(state):
        yield state


def now(clock):
    return round(clock.now().timestamp())


def test_idle_watch_with_bookmarks_is_never_stale(clock, watches, pods):
    for _renewal in range(3):
        pods.record_open()
        for _bookmark in range(5):
            clock.advance(60)
            assert watches.staleness() is None
            pods.record_data()
        pods.record_end()


def test_age_counts_from_the_end_of_the_last_working_watch(clock, watches, pods):
    pods.record_open()
    clock.advance(50)
    pods.record_end("connection reset")
    broken_at = now(clock)
    clock.advance(STALE_AFTER_S)
    assert watches.staleness() is None
    clock.advance(1)
    assert watches.staleness() == Staleness(broken_at, "cannot watch pods: connection reset")
    assert [family.samples[0].value for family in watches.metrics()] == [1, STALE_AFTER_S + 1]
    pods.record_open()
    clock.advance(1)
    assert watches.staleness() is None


def test_watches_that_are_refused_at_once_do_not_count(clock, watches, pods):
    started_at = now(clock)
    for _attempt in range(20):
        pods.record_open()
        clock.advance(0.5)
        pods.record_end("no quorum")
        clock.advance(0.5)
    assert watches.staleness() == Staleness(started_at, "cannot watch pods: no quorum")


def test_open_watch_without_bookmarks_is_stale(clock, watches, pods):
    opened_at = now(clock)
    pods.record_open()
    clock.advance(SILENT_MAX_S + 1)
    assert watches.staleness() == Staleness(opened_at, f"cannot watch pods: {SILENT}")
    pods.record_data()
    assert watches.staleness() is None


def test_oldest_cache_is_named_and_a_stopped_one_is_not_counted(clock, watches, pods):
    clock.advance(1)
    with watches.tracking(WatchState("nodes", clock)):
        clock.advance(STALE_AFTER_S + 1)
        assert watches.staleness().reason == f"cannot watch pods and 1 more: {NO_RESPONSE}"
    assert watches.staleness().reason == f"cannot watch pods: {NO_RESPONSE}"


def test_supervisor_hears_of_each_change_once(clock, watches, pods):
    reports = []
    service = copy_context()
    service.run(activation.activate, activation.Activation(notify=reports.append))
    health = Health()
    started_at = now(clock)

    def check_for_a_minute():
        for _second in range(60):
            clock.advance(1)
            service.run(watches.report_change, health)

    check_for_a_minute()
    pods.record_end("no quorum")
    check_for_a_minute()
    pods.record_open()
    check_for_a_minute()
    assert reports == [
        f"stale {started_at} cannot watch pods: {NO_RESPONSE}",
        f"stale {started_at} cannot watch pods: no quorum",
        "not-stale",
    ]


def test_report_is_one_short_line():
    line = Staleness(1_800_000_000, "a\r\nb\u2028" + "é" * 1000).format()
    assert len(line.encode()) < 500
    assert Staleness.parse(line) == Staleness(1_800_000_000, "a b " + "é" * 198)
