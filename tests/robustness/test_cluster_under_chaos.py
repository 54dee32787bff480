"""Runs `make chaos` briefly, and verifies that its checkers detect injected bugs."""

import pytest

from pybernetes.operations.chaos.schedule import NODE_KINDS, PROCESS_KINDS
from tests.support.chaos.check import CHECKERS, violations
from tests.support.chaos.run import Plan, run

pytestmark = [pytest.mark.timeout(400), pytest.mark.needs("root", "busybox")]

SLOWDOWN = 3


@pytest.mark.core
def test_invariants_hold_under_chaos(tmp_path):
    result = run(Plan(seed=12, seconds=12, transport="grpcio", slowdown=SLOWDOWN), tmp_path, print)
    assert violations(result.history) == {}
    kinds = {each.fault.kind for each in result.outcomes}
    assert kinds.issuperset({*PROCESS_KINDS, *Plan().reboots})
    assert kinds.intersection(NODE_KINDS)
    assert "kill supervisor" in {each.fault.label for each in result.outcomes}
    assert result.history.writes
    assert result.history.entries


@pytest.mark.core
def test_invariants_hold_under_chaos_on_h2(tmp_path):
    plan = Plan(seed=12, seconds=5, transport="h2", reboots=(), slowdown=SLOWDOWN)
    result = run(plan, tmp_path, print)
    assert violations(result.history) == {}
    assert result.outcomes
    assert result.history.writes


@pytest.mark.docker
def test_invariants_hold_under_chaos_on_docker(tmp_path):
    """Root's `up` chooses Docker where it runs."""
    result = run(Plan(seed=12, seconds=12, runtime="docker", slowdown=SLOWDOWN), tmp_path, print)
    assert violations(result.history) == {}
    assert {each.fault.kind for each in result.outcomes}.intersection(NODE_KINDS)
    assert result.history.entries


def test_each_checker_detects_its_injected_bug(tmp_path):
    """`make chaos PLANT=I4` injects a single bug."""
    plan = Plan(seconds=0, stall_s=5, planted=tuple(CHECKERS), node_kinds=(), slowdown=SLOWDOWN)
    expected = [name for name in CHECKERS if name != "I15" or plan.disk_stall_s]
    assert list(violations(run(plan, tmp_path, print).history)) == expected
