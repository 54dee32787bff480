"""The schedule and the report of `pybernetes chaos`."""

import math
from dataclasses import replace
from itertools import pairwise

import pytest

from pybernetes.operations.chaos.report import Outcome, Request, format_table
from pybernetes.operations.chaos.schedule import (
    APPLICATION_KINDS,
    PROCESS_KINDS,
    Fault,
    Victims,
    application_schedule,
    node_durations_s,
    omissions,
    schedule,
)

TARGETS = ("store-1", "store-2", "apiserver", "proxy", "supervisor")
VICTIMS = Victims(nodes=("a", "b", "c"), nodes_at_once=2, durations_s=(3, 20), pod_selector="a=b")


def test_the_seed_determines_the_schedule():
    assert schedule(1, 60, TARGETS, PROCESS_KINDS) == schedule(1, 60, TARGETS, PROCESS_KINDS)
    assert schedule(1, 60, TARGETS, PROCESS_KINDS) != schedule(2, 60, TARGETS, PROCESS_KINDS)


def test_faults_end_in_time_and_overlap_only_on_different_targets():
    for seed in range(50):
        faults = schedule(seed, 60, TARGETS, PROCESS_KINDS)
        assert max(each.at_s + each.duration_s for each in faults) <= 60 + 1e-9
        assert len({each.at_s for each in faults}) < len(faults)
        for target in (*TARGETS, ""):
            for first, second in pairwise(each for each in faults if each.target == target):
                assert first.at_s + first.duration_s < second.at_s


def test_schedule_uses_only_the_selected_faults_and_targets():
    assert {each.label for each in schedule(1, 60, ["proxy"], ["kill"])} == {"kill proxy"}


def test_the_seed_determines_the_application_faults():
    first, again, other = (
        application_schedule(seed, 60, APPLICATION_KINDS, VICTIMS) for seed in (1, 1, 2)
    )
    assert first == again != other


@pytest.mark.parametrize("seconds", [0.5, 10, 60, 600])
def test_application_faults_end_in_time_and_come_one_at_a_time(seconds):
    for seed in range(50):
        faults = application_schedule(seed, seconds, APPLICATION_KINDS, VICTIMS)
        assert faults[-1].at_s + faults[-1].duration_s <= seconds + 1e-9
        for first, second in pairwise(faults):
            assert first.at_s + first.duration_s < second.at_s
        for fault in faults:
            assert len(fault.nodes) <= VICTIMS.nodes_at_once
            assert set(fault.nodes).isdisjoint(fault.peers)
            assert bool(fault.peers) == (fault.kind == "isolate-from")


def test_each_application_fault_has_its_turn_before_any_is_repeated():
    for seed in range(20):
        faults = application_schedule(seed, 600, APPLICATION_KINDS, VICTIMS)
        assert {fault.kind for fault in faults[: len(APPLICATION_KINDS)]} == set(APPLICATION_KINDS)


def test_each_kind_gets_the_longest_duration_unless_the_report_says_otherwise():
    victims = replace(VICTIMS, durations_s=(3, 20))
    for seed in range(50):
        long_run = application_schedule(seed, 600, APPLICATION_KINDS, victims)
        assert omissions(long_run, APPLICATION_KINDS, victims) == []
        short_run = application_schedule(seed, 15, ["stop"], victims)
        assert omissions(short_run, ["stop"], victims) == ["stop for 20 s"]


def test_node_faults_end_before_between_and_after_the_timeouts():
    short_s, medium_s, long_s = node_durations_s(grace_s=8, toleration_s=5)
    assert short_s < 8 < medium_s < 8 + 5 < long_s


def test_the_table_counts_a_failed_request_for_each_fault_that_it_overlaps():
    outcomes = [
        Outcome(Fault(0, "kill", "store-1"), 10, 10, 11),
        Outcome(Fault(0, "kill", "store-2"), 20, 20, 23),
        Outcome(Fault(0, "disk", "", 2), 22, 24, math.inf),
    ]
    requests = [Request(1, 2, "early"), Request(10, 10.5), Request(22.5, 23, "both")]
    assert format_table(outcomes, {"API": requests}).splitlines() == [
        "FAULT       COUNT  RECOVERY MEDIAN  MAX     FAILED API",
        "fill disk   1      never            never   1",
        "kill store  2      2.00 s           3.00 s  1",
        "all         3      3.00 s           never   2 of 3",
    ]
