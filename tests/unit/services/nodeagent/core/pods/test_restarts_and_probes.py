"""Restart policies, CrashLoopBackOff and probe verdicts."""

from datetime import UTC, datetime, timedelta

from pybernetes.api.core_v1 import (
    Container,
    ContainerRestartRule,
    ContainerRestartRuleOnExitCodes,
    Probe,
)
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Phase
from pybernetes.services.nodeagent.core.pods.probes import Kind, Verdict, health, initial_verdict
from pybernetes.services.nodeagent.core.pods.restarts import Backoff, should_restart

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def exited_run(ran_s: float) -> ContainerRun:
    return ContainerRun(
        name="main",
        attempt=0,
        id="x",
        image="i",
        image_id="i",
        phase=Phase.EXITED,
        started_at=NOW - timedelta(seconds=ran_s),
        finished_at=NOW,
        exit_code=1,
    )


def test_backoff_doubles_from_ten_seconds_to_five_minutes() -> None:
    backoff = Backoff()
    delays = []
    for _ in range(7):
        delays.append((backoff.until(exited_run(1)) - NOW).total_seconds())
        backoff = backoff.after(exited_run(1))
    assert delays == [0, 10, 20, 40, 80, 160, 300]


def test_maximum_backoff_is_configurable() -> None:
    backoff = Backoff(max_s=15)
    assert [
        backoff.after(exited_run(1)).delay_s,
        backoff.after(exited_run(1)).after(exited_run(1)).delay_s,
    ] == [
        10,
        15,
    ]
    assert Backoff(max_s=1).after(exited_run(1)).delay_s == 1


def test_backoff_resets_after_a_long_run() -> None:
    assert Backoff(160).after(exited_run(601)) == Backoff(10)
    assert Backoff(160).until(exited_run(601)) == NOW  # the container is restarted immediately


def test_restart_policy_decides_whether_a_container_restarts() -> None:
    each = Container(name="c")
    policies = ("Always", "OnFailure", "Never")
    assert [should_restart(each, policy, 0) for policy in policies] == [True, False, False]
    assert [should_restart(each, policy, 1) for policy in policies] == [True, True, False]


def test_a_container_may_have_its_own_restart_policy_and_rules() -> None:
    assert should_restart(Container(name="c", restart_policy="OnFailure"), "Never", 1)
    codes = ContainerRestartRuleOnExitCodes(operator="In", values=(42,))
    rule = ContainerRestartRule(action="Restart", exit_codes=codes)
    with_rules = Container(name="c", restart_policy="Never", restart_policy_rules=(rule,))
    assert [should_restart(with_rules, "Always", code) for code in (0, 1, 42)] == [
        False,
        False,
        True,
    ]


def test_probe_verdict_changes_only_at_its_threshold() -> None:
    probe = Probe(failure_threshold=3, success_threshold=1)
    verdict = Verdict(passing=True)
    verdicts = []
    for success in (False, False, True, False, False, False):
        verdict = verdict.with_result(probe, success=success)
        verdicts.append(verdict.passing)
    assert verdicts == [True, True, True, True, True, False]


def test_a_container_is_unready_until_its_probe_has_passed() -> None:
    container = Container(name="main", readiness_probe=Probe(failure_threshold=1))
    assert not health(container, {}).ready
    good = initial_verdict(Kind.READINESS).with_result(Probe(), success=True)
    assert health(container, {Kind.READINESS: good}).ready


def test_liveness_probe_is_ignored_until_the_startup_probe_passes() -> None:
    container = Container(name="main", startup_probe=Probe(), liveness_probe=Probe())
    dead = Verdict(passing=False)
    starting = health(container, {Kind.LIVENESS: dead})
    assert (starting.started, starting.failed) == (False, None)
    verdicts = {Kind.STARTUP: Verdict(passing=True), Kind.LIVENESS: dead}
    assert health(container, verdicts).failed is Kind.LIVENESS
