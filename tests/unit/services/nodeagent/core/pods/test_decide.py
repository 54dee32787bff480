"""`decide`: the next steps for a pod."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.services.nodeagent.core.pods.container_status import Report
from pybernetes.services.nodeagent.core.pods.decide import decide
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Observed, Phase, Sandbox
from pybernetes.services.nodeagent.core.pods.plan import (
    CreateSandbox,
    Inputs,
    PodFailure,
    ReleaseNetwork,
    RemoveSandbox,
    StartContainer,
    StopContainer,
)
from pybernetes.services.nodeagent.core.pods.probes import Health, Kind
from pybernetes.services.nodeagent.core.pods.restarts import Backoff, Waiting, next_failure
from pybernetes.services.nodeagent.core.pods.status import status as status_of
from pybernetes.services.nodeagent.core.pods.stop_order import DEADLINE_EXCEEDED
from tests.support.builders import pod_tree

NOW = datetime(2026, 1, 1, tzinfo=UTC)
SANDBOX = Sandbox("10.0.0.2")


def pod(*, deleted: bool = False, phase: str = "Pending", **spec: Any) -> Pod:
    tree = pod_tree(uid="u", phase=phase, **({"restartPolicy": "Always"} | spec))
    if deleted:
        tree["metadata"] |= {
            "deletionTimestamp": "2026-01-01T00:00:00Z",
            "deletionGracePeriodSeconds": 7,
        }
    return msgspec.convert(tree, Pod)


def run(
    name: str = "main",
    *,
    code: int | None = None,
    attempt: int = 0,
    started_at: datetime = NOW - timedelta(seconds=5),
) -> ContainerRun:
    ended = code is not None
    return ContainerRun(
        name=name,
        attempt=attempt,
        id=f"process://u/{name}/{attempt}",
        image="app",
        image_id="app",
        phase=Phase.EXITED if ended else Phase.RUNNING,
        started_at=started_at,
        finished_at=max(NOW, started_at) if ended else None,
        exit_code=code or 0,
    )


def inputs_of(
    subject: Pod, *runs: ContainerRun, sandbox: Sandbox | bool = SANDBOX, **fields: Any
) -> Inputs:
    observed = Observed(sandbox or None, {each.name: (each,) for each in runs})
    return Inputs(subject, observed, **({"health": {}, "backoffs": {}, "now": NOW} | fields))


def test_a_new_pod_gets_its_sandbox_before_its_containers() -> None:
    assert decide(inputs_of(pod(), sandbox=False)).steps == (CreateSandbox(),)
    assert decide(inputs_of(pod())).steps == (StartContainer("main", 0),)


def test_running_pod_needs_no_steps() -> None:
    assert decide(inputs_of(pod(), run())).steps == ()


def test_init_containers_run_in_order_and_first() -> None:
    subject = pod(initContainers=[{"name": "a", "image": "i"}, {"name": "b", "image": "i"}])
    assert decide(inputs_of(subject)).steps == (StartContainer("a", 0),)
    assert decide(inputs_of(subject, run("a"))).steps == ()
    assert decide(inputs_of(subject, run("a", code=0))).steps == (StartContainer("b", 0),)
    assert decide(inputs_of(subject, run("a", code=0), run("b", code=0))).steps == (
        StartContainer("main", 0),
    )


def test_failed_init_container_fails_a_pod_with_restart_policy_never() -> None:
    subject = pod(initContainers=[{"name": "a", "image": "i"}], restartPolicy="Never")
    assert decide(inputs_of(subject, run("a", code=1))).terminal == "Failed"


def test_first_restart_is_immediate_and_the_second_backs_off() -> None:
    assert decide(inputs_of(pod(), run(code=1))).steps == (StartContainer("main", 1),)
    again = decide(inputs_of(pod(), run(code=1, attempt=1), backoffs={"main": Backoff(10)}))
    assert again.steps == ()
    assert again.recheck_at == NOW + timedelta(seconds=10)
    waiting = again.waiting["main"]
    assert waiting.reason == "CrashLoopBackOff"
    assert waiting.message == "back-off 10s restarting failed container=main pod=web_default(u)"


@pytest.mark.parametrize(
    ("policy", "code", "terminal"),
    [("Never", 0, "Succeeded"), ("Never", 3, "Failed"), ("OnFailure", 0, "Succeeded")],
)
def test_pod_with_exited_containers_reaches_a_terminal_phase(
    policy: str, code: int, terminal: str
) -> None:
    assert decide(inputs_of(pod(restartPolicy=policy), run(code=code))).terminal == terminal


def test_terminal_pod_releases_its_network_once() -> None:
    subject = pod(restartPolicy="Never", phase="Succeeded")
    assert decide(inputs_of(subject, run(code=0))).steps == (ReleaseNetwork(),)
    assert decide(inputs_of(subject, run(code=0), sandbox=False)).steps == ()


@pytest.mark.parametrize(
    ("policy", "overrides", "probe", "grace_s", "suffix"),
    [
        ("Always", {}, {}, 4, ", will be restarted"),
        ("Always", {}, {"terminationGracePeriodSeconds": 9}, 9, ", will be restarted"),
        ("Never", {}, {}, 4, ""),
        ("Never", {"restartPolicy": "OnFailure"}, {}, 4, ", will be restarted"),
    ],
)
def test_a_container_that_fails_its_liveness_probe_is_stopped(
    policy: str, overrides: Any, probe: Any, grace_s: int, suffix: str
) -> None:
    main = {"name": "main", "image": "i", "livenessProbe": probe} | overrides
    subject = pod(terminationGracePeriodSeconds=4, containers=[main], restartPolicy=policy)
    health = {"main": Health(started=True, ready=False, failed=Kind.LIVENESS)}
    message = f"Container main failed liveness probe{suffix}"
    assert decide(inputs_of(subject, run(), health=health)).steps[0] == StopContainer(
        "main", grace_s, message
    )


def test_image_change_restarts_the_container_regardless_of_restart_policy() -> None:
    subject = pod(restartPolicy="Never", containers=[{"name": "main", "image": "new"}])
    message = "Container main definition changed, will be restarted"
    steps = (StopContainer("main", 30, message), StartContainer("main", 1))
    assert decide(inputs_of(subject, replace(run(), spec_image="old"))).steps == steps
    assert decide(inputs_of(subject, replace(run(), spec_image="new"))).steps == ()


def test_image_change_resets_the_crash_loop_backoff() -> None:
    subject = pod(containers=[{"name": "main", "image": "new"}])
    crashed = replace(run(code=1), spec_image="old")
    backoffs = {"main": Backoff(160)}
    assert decide(inputs_of(subject, crashed, backoffs=backoffs)).steps == (
        StartContainer("main", 1),
    )
    assert Backoff(160).after(crashed, "new") == Backoff(10)


def test_deleted_pod_is_stopped_then_cleaned_up_then_finalized() -> None:
    subject = pod(deleted=True)
    stop = StopContainer("main", 7, "Stopping container main")
    assert decide(inputs_of(subject, run())).steps == (stop,)
    assert decide(inputs_of(subject, run(code=143))).steps == (RemoveSandbox(),)
    assert decide(inputs_of(subject, sandbox=False)).finished


def test_sidecars_stop_after_regular_containers_in_reverse_order() -> None:
    sidecars = [{"name": name, "image": "i", "restartPolicy": "Always"} for name in ("a", "b")]
    subject = pod(deleted=True, initContainers=sidecars)
    order = [
        (step.name, step.after) for step in stops(inputs_of(subject, run("a"), run("b"), run()))
    ]
    assert order == [("main", ()), ("b", ("main",)), ("a", ("main", "b"))]


def test_sidecars_stop_when_the_regular_containers_complete() -> None:
    sidecars = [{"name": name, "image": "i", "restartPolicy": "Always"} for name in ("a", "b")]
    subject = pod(restartPolicy="Never", initContainers=sidecars)
    done = run(code=0)
    assert [step.name for step in stops(inputs_of(subject, run("a"), run("b"), done))] == ["b", "a"]
    final = decide(inputs_of(subject, run("a", code=143), run("b", code=143), done))
    assert (final.steps, final.terminal) == ((), "Succeeded")


def test_pod_fails_only_after_its_sidecars_have_stopped() -> None:
    inits = [{"name": "side", "image": "i", "restartPolicy": "Always"}, {"name": "a", "image": "i"}]
    subject = pod(restartPolicy="Never", initContainers=inits)
    failed = run("a", code=1)
    assert [step.name for step in stops(inputs_of(subject, run("side"), failed))] == ["side"]
    assert decide(inputs_of(subject, run("side", code=143), failed)).terminal == "Failed"


def test_container_restart_policy_overrides_the_pods() -> None:
    mains = [{"name": "main", "image": "i", "restartPolicy": "OnFailure"}]
    subject = pod(restartPolicy="Never", containers=mains)
    assert decide(inputs_of(subject, run(code=1))).steps == (StartContainer("main", 1),)
    assert decide(inputs_of(subject, run(code=0))).terminal == "Succeeded"


def test_crashed_sidecar_does_not_block_later_containers() -> None:
    inits = [{"name": "side", "image": "i", "restartPolicy": "Always"}, {"name": "a", "image": "i"}]
    subject = pod(initContainers=inits)
    backoffs = {"side": Backoff(10)}
    plan = decide(inputs_of(subject, run("side", code=1), run("a", code=0), backoffs=backoffs))
    assert (plan.steps, list(plan.waiting)) == ((StartContainer("main", 0),), ["side"])


def test_sidecar_failing_its_startup_probe_is_stopped_and_blocks_later_ones() -> None:
    side = {"name": "side", "image": "i", "restartPolicy": "Always", "startupProbe": {}}
    subject = pod(initContainers=[side, {"name": "a", "image": "i"}])
    health = {"side": Health(started=False, ready=False, failed=Kind.STARTUP)}
    [stop] = decide(inputs_of(subject, run("side"), health=health)).steps
    message = "Init container side failed startup probe"
    assert stop == StopContainer("side", 30, message)


def test_start_failure_backs_off_without_blocking_other_containers() -> None:
    mains = [{"name": name, "image": "i"} for name in ("main", "other")]
    failure = next_failure(None, "ErrImagePull", "no such image", NOW, "i")
    plan = decide(inputs_of(pod(containers=mains), failures={"main": failure}))
    assert plan.steps == (StartContainer("other", 0),)
    assert (plan.waiting, plan.recheck_at) == (
        {"main": Waiting("ErrImagePull", "no such image")},
        NOW + timedelta(seconds=1),
    )
    again = next_failure(failure, "ErrImagePull", "no such image", NOW, "i")
    message = 'Back-off pulling image "i": ErrImagePull: no such image'
    assert (again.waiting_status, again.retry_at) == (
        Waiting("ImagePullBackOff", message, image="i"),
        NOW + timedelta(seconds=2),
    )


def test_restart_all_containers_rule_restarts_the_whole_pod() -> None:
    codes = {"operator": "In", "values": [42]}
    rule = {"action": "RestartAllContainers", "exitCodes": codes}
    main = {"name": "main", "image": "i", "restartPolicy": "Never", "restartPolicyRules": [rule]}
    mains = [main, {"name": "other", "image": "i"}]
    subject = pod(
        restartPolicy="Never", containers=mains, initContainers=[{"name": "a", "image": "i"}]
    )
    before = (run("a", code=0), run(code=42))
    assert decide(inputs_of(subject, *before, run("other"))).steps == (
        StopContainer("other", 0, "killing"),
    )
    ended = (*before, run("other", code=137))
    assert decide(inputs_of(subject, *ended)).steps == (StartContainer("a", 1),)
    rerun = run("a", code=0, attempt=1, started_at=NOW + timedelta(seconds=1))
    steps = (StartContainer("main", 1), StartContainer("other", 1))
    assert decide(inputs_of(subject, *ended[1:], rerun)).steps == steps


def test_restart_all_containers_includes_a_container_that_was_starting() -> None:
    codes = {"operator": "In", "values": [42]}
    rule = {"action": "RestartAllContainers", "exitCodes": codes}
    main = {"name": "main", "image": "i", "restartPolicy": "Never", "restartPolicyRules": [rule]}
    mains = [main, {"name": "other", "image": "i"}]
    subject = pod(
        restartPolicy="Never", containers=mains, initContainers=[{"name": "a", "image": "i"}]
    )
    late = run("other", started_at=NOW + timedelta(seconds=1))
    runs = (run("a", code=0), run(code=42))
    assert decide(inputs_of(subject, *runs, late)).steps == (StopContainer("other", 0, "killing"),)
    ended = run("other", code=137, started_at=NOW + timedelta(seconds=1))
    assert decide(inputs_of(subject, *runs, ended)).steps == (StartContainer("a", 1),)


def test_pod_is_initialized_again_after_its_sandbox_is_lost() -> None:
    subject = pod(initContainers=[{"name": "a", "image": "i"}])
    runs = (run("a", code=0), run(code=137))
    assert decide(inputs_of(subject, *runs, sandbox=False)).steps == (CreateSandbox(),)
    new = Sandbox("10.0.0.3", created_at=NOW)
    assert decide(inputs_of(subject, *runs, sandbox=new)).steps == (StartContainer("a", 1),)
    final = pod(restartPolicy="Never")
    assert decide(inputs_of(final, run(code=137), sandbox=False)).terminal == "Failed"


def test_pod_fails_after_active_deadline_seconds() -> None:
    subject = pod(activeDeadlineSeconds=60)
    status = msgspec.structs.replace(subject.status, start_time=NOW - timedelta(seconds=59))
    subject = msgspec.structs.replace(subject, status=status)
    assert decide(inputs_of(subject, run())).recheck_at == NOW + timedelta(seconds=1)
    final = decide(inputs_of(subject, run(), now=NOW + timedelta(seconds=1)))
    assert (final.terminal, final.ending) == ("Failed", DEADLINE_EXCEEDED)


EVICTED = PodFailure("Evicted", "no room", may_succeed=True)


@pytest.mark.parametrize(
    ("ending", "code", "expected"),
    [
        (EVICTED, 0, ("Succeeded", "")),
        (EVICTED, 143, ("Failed", "Evicted")),
        (DEADLINE_EXCEEDED, 0, ("Failed", "DeadlineExceeded")),
    ],
)
def test_only_an_evicted_pod_succeeds_if_it_exits_with_0(
    ending: PodFailure, code: int, expected: tuple[str, str]
) -> None:
    inputs = inputs_of(pod(phase="Running"), run(code=code), ending=ending)
    reported = status_of(Report(inputs, decide(inputs), "10.0.0.1"))
    assert (reported.phase, reported.reason) == expected


def test_the_active_deadline_is_scheduled_before_the_first_status_is_written() -> None:
    inputs = inputs_of(pod(activeDeadlineSeconds=86_400), run())
    assert inputs.pod.status.start_time is None
    assert decide(inputs).recheck_at == run().started_at + timedelta(days=1)


@pytest.mark.parametrize(
    ("runs", "phase"),
    [((), "Failed"), ((run(code=0),), "Succeeded"), ((run(code=143),), "Failed")],
)
def test_deleted_pod_gets_a_terminal_phase(runs: tuple[ContainerRun, ...], phase: str) -> None:
    assert decide(inputs_of(pod(deleted=True), *runs)).terminal == phase
    assert decide(inputs_of(pod(deleted=True), *runs, sandbox=False)).terminal == phase


def stops(subject: Inputs) -> list[StopContainer]:
    return [step for step in decide(subject).steps if isinstance(step, StopContainer)]


@pytest.mark.parametrize(
    ("policy", "delay_s", "starts"),
    [("OnFailure", 0, (StartContainer("main", 1),)), ("OnFailure", 10, ()), ("Never", 0, ())],
)
def test_a_failed_probe_restarts_an_on_failure_container_whatever_its_exit_code(
    policy, delay_s, starts
):
    main = {"name": "main", "image": "i", "livenessProbe": {}}
    subject = pod(containers=[main], restartPolicy=policy)
    health = {"main": Health(started=True, ready=False, failed=Kind.LIVENESS)}
    plan = decide(inputs_of(subject, run(), health=health, backoffs={"main": Backoff(delay_s)}))
    assert isinstance(plan.steps[0], StopContainer)
    assert plan.steps[1:] == starts


@pytest.mark.parametrize(
    ("policy", "steps", "terminal"),
    [("Never", (), "Failed"), ("OnFailure", (StartContainer("a", 1),), "")],
)
def test_an_oom_killed_init_container_has_failed_even_with_code_0(policy, steps, terminal):
    subject = pod(initContainers=[{"name": "a", "image": "i"}], restartPolicy=policy)
    plan = decide(inputs_of(subject, replace(run("a", code=0), reason="OOMKilled")))
    assert (plan.steps, plan.terminal) == (steps, terminal)
