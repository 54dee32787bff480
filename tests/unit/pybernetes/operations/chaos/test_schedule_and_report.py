"""The schedule and the report of `pybernetes chaos`."""

import math
from itertools import pairwise

from pybernetes.operations.chaos.report import Outcome, Request, format_table
from pybernetes.operations.chaos.schedule import KINDS, Fault, schedule

TARGETS = ("store-1", "store-2", "apiserver", "proxy", "supervisor")


def test_the_seed_determines_the_schedule():
    assert schedule(1, 60, TARGETS, KINDS) == schedule(1, 60, TARGETS, KINDS)
    assert schedule(1, 60, TARGETS, KINDS) != schedule(2, 60, TARGETS, KINDS)


def test_faults_end_in_time_and_overlap_only_on_different_targets():
    for seed in range(50):
        faults = schedule(seed, 60, TARGETS, KINDS)
        assert max(each.at_s + each.duration_s for each in faults) <= 60 + 1e-9
        assert len({each.at_s for each in faults}) < len(faults)
        for target in (*TARGETS, ""):
            for first, second in pairwise(each for each in faults if each.target == target):
                assert first.at_s + first.duration_s < second.at_s


def test_schedule_uses_only_the_selected_faults_and_targets():
    assert {each.label for each in schedule(1, 60, ["proxy"], ["kill"])} == {"kill proxy"}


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
