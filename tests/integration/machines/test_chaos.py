"""A short run of `make chaos MACHINES=3`, and a check that it detects injected bugs."""

import pytest

from tests.support.machines.chaos.check import CHECKERS, violations
from tests.support.machines.chaos.run import Plan, run
from tests.support.machines.chaos.schedule import ISOLATE, KINDS, Fault, Round, schedule
from tests.support.machines.lab import Lab

pytestmark = [pytest.mark.invariant, pytest.mark.timeout(400), pytest.mark.needs("busybox")]

SEED = 13
SECONDS = 12
SLOWDOWN = 4
ON_ETCD = pytest.param("etcd", marks=pytest.mark.needs("etcd", "etcdctl"))


@pytest.mark.parametrize("store", ["ours", ON_ETCD])
def test_a_cluster_survives_every_kind_of_fault(lab: Lab, store: str) -> None:
    rounds = schedule(SEED, SECONDS, 3)
    assert {fault.kind for each in rounds for fault in each.faults} == set(KINDS)
    observed = run(Plan(rounds, store=store, slowdown=SLOWDOWN), lab, print).observed
    assert violations(observed) == {}
    assert observed.history.writes
    assert all(observed.registers.values())
    assert {name for _, name in observed.history.witnessed} == {f"members-{n}" for n in range(3)}


def test_each_checker_detects_its_injected_bug(lab: Lab) -> None:
    # I6 shows only if an evicted pod's replacement starts before the partition ends
    rounds = [Round((Fault(ISOLATE, slot, 0),), 12.0, 2.0) for slot in (1, 2)]
    plan = Plan(rounds, stall_s=5, planted=tuple(CHECKERS), slowdown=SLOWDOWN)
    assert list(violations(run(plan, lab, print).observed)) == list(CHECKERS)
