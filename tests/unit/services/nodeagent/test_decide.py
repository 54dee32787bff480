"""`decide`: the next steps for a pod."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.services.nodeagent.core.pods.decide import decide
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Observed, Phase, Sandbox
from pybernetes.services.nodeagent.core.pods.plan import (
    CreateSandbox,
    Inputs,
    ReleaseNetwork,
    RemoveSandbox,
    StartContainer,
    StopContainer,
)
from pybernetes.services.nodeagent.core.pods.probes import Health, Kind
from pybernetes.services.nodeagent.core.pods.restarts import Backoff, next_failure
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


def seen(it: Pod, *runs: ContainerRun, sandbox: Sandbox | bool = SANDBOX, **more: Any) -> Inputs:
    found = Observed(sandbox or None, {each.name: (each,) for each in runs})
    return Inputs(it, found, **({"health": {}, "backoffs": {}, "now": NOW} | more))


def test_a_new_pod_gets_its_sandbox_before_its_containers() -> None:
    assert decide(seen(pod(), sandbox=False)).steps == (CreateSandbox(),)
    assert decide(seen(pod())).steps == (StartContainer("main", 0),)


def test_a_running_pod_is_left_alone() -> None:
    assert decide(seen(pod(), run())).steps == ()


def test_init_containers_run_in_order_and_first() -> None:
    it = pod(initContainers=[{"name": "a", "image": "i"}, {"name": "b", "image": "i"}])
    assert decide(seen(it)).steps == (StartContainer("a", 0),)
    assert decide(seen(it, run("a"))).steps == ()
    assert decide(seen(it, run("a", code=0))).steps == (StartContainer("b", 0),)
    assert decide(seen(it, run("a", code=0), run("b", code=0))).steps == (
        StartContainer("main", 0),
    )


def test_a_failed_init_container_ends_a_pod_that_never_restarts() -> None:
    it = pod(initContainers=[{"name": "a", "image": "i"}], restartPolicy="Never")
    assert decide(seen(it, run("a", code=1))).terminal == "Failed"


def test_the_first_restart_is_immediate_and_the_second_waits() -> None:
    assert decide(seen(pod(), run(code=1))).steps == (StartContainer("main", 1),)
    again = decide(seen(pod(), run(code=1, attempt=1), backoffs={"main": Backoff(10)}))
    assert again.steps == ()
    assert again.recheck_at == NOW + timedelta(seconds=10)
    reason, message = again.waiting["main"]
    assert reason == "CrashLoopBackOff"
    assert message == "back-off 10s restarting failed container=main pod=web_default(u)"


@pytest.mark.parametrize(
    ("policy", "code", "terminal"),
    [("Never", 0, "Succeeded"), ("Never", 3, "Failed"), ("OnFailure", 0, "Succeeded")],
)
def test_a_pod_that_is_done_ends(policy: str, code: int, terminal: str) -> None:
    assert decide(seen(pod(restartPolicy=policy), run(code=code))).terminal == terminal


def test_a_pod_that_is_done_gives_its_address_back_once() -> None:
    it = pod(restartPolicy="Never", phase="Succeeded")
    assert decide(seen(it, run(code=0))).steps == (ReleaseNetwork(),)
    assert decide(seen(it, run(code=0), sandbox=False)).steps == ()


@pytest.mark.parametrize(
    ("policy", "own", "probe", "grace_s", "more"),
    [
        ("Always", {}, {}, 4, ", will be restarted"),
        ("Always", {}, {"terminationGracePeriodSeconds": 9}, 9, ", will be restarted"),
        ("Never", {}, {}, 4, ""),
        ("Never", {"restartPolicy": "OnFailure"}, {}, 4, ", will be restarted"),
    ],
)
def test_a_container_that_fails_its_liveness_probe_is_stopped(
    policy: str, own: Any, probe: Any, grace_s: int, more: str
) -> None:
    main = {"name": "main", "image": "i", "livenessProbe": probe} | own
    it = pod(terminationGracePeriodSeconds=4, containers=[main], restartPolicy=policy)
    health = {"main": Health(started=True, ready=False, failed=Kind.LIVENESS)}
    why = f"Container main failed liveness probe{more}"
    assert decide(seen(it, run(), health=health)).steps == (StopContainer("main", grace_s, why),)


def test_a_container_whose_image_is_changed_is_started_anew_whatever_its_policy() -> None:
    it = pod(restartPolicy="Never", containers=[{"name": "main", "image": "new"}])
    why = "Container main definition changed, will be restarted"
    steps = (StopContainer("main", 30, why), StartContainer("main", 1))
    assert decide(seen(it, replace(run(), spec_image="old"))).steps == steps
    assert decide(seen(it, replace(run(), spec_image="new"))).steps == ()


def test_another_image_need_not_wait_for_the_failures_of_the_one_before() -> None:
    it = pod(containers=[{"name": "main", "image": "new"}])
    crashed = replace(run(code=1), spec_image="old")
    held = {"main": Backoff(160)}
    assert decide(seen(it, crashed, backoffs=held)).steps == (StartContainer("main", 1),)
    assert Backoff(160).after(crashed, "new") == Backoff(10)


def test_a_deleted_pod_is_stopped_then_removed_then_finished() -> None:
    it = pod(deleted=True)
    stop = StopContainer("main", 7, "Stopping container main")
    assert decide(seen(it, run())).steps == (stop,)
    assert decide(seen(it, run(code=143))).steps == (RemoveSandbox(),)
    assert decide(seen(it, sandbox=False)).finished


def test_sidecars_end_after_the_containers_they_serve_the_last_one_first() -> None:
    sidecars = [{"name": name, "image": "i", "restartPolicy": "Always"} for name in ("a", "b")]
    it = pod(deleted=True, initContainers=sidecars)
    order = [(step.name, step.after) for step in stops(seen(it, run("a"), run("b"), run()))]
    assert order == [("main", ()), ("b", ("main",)), ("a", ("main", "b"))]


def test_sidecars_end_when_the_work_is_done() -> None:
    sidecars = [{"name": name, "image": "i", "restartPolicy": "Always"} for name in ("a", "b")]
    it = pod(restartPolicy="Never", initContainers=sidecars)
    done = run(code=0)
    assert [step.name for step in stops(seen(it, run("a"), run("b"), done))] == ["b", "a"]
    over = decide(seen(it, run("a", code=143), run("b", code=143), done))
    assert (over.steps, over.terminal) == ((), "Succeeded")


def test_a_pod_fails_only_when_its_sidecars_have_ended_too() -> None:
    inits = [{"name": "side", "image": "i", "restartPolicy": "Always"}, {"name": "a", "image": "i"}]
    it = pod(restartPolicy="Never", initContainers=inits)
    failed = run("a", code=1)
    assert [step.name for step in stops(seen(it, run("side"), failed))] == ["side"]
    assert decide(seen(it, run("side", code=143), failed)).terminal == "Failed"


def test_a_pod_goes_on_as_long_as_one_of_its_containers_does() -> None:
    mains = [{"name": "main", "image": "i", "restartPolicy": "OnFailure"}]
    it = pod(restartPolicy="Never", containers=mains)
    assert decide(seen(it, run(code=1))).steps == (StartContainer("main", 1),)
    assert decide(seen(it, run(code=0))).terminal == "Succeeded"


def test_a_sidecar_that_fails_does_not_keep_the_next_ones_waiting() -> None:
    inits = [{"name": "side", "image": "i", "restartPolicy": "Always"}, {"name": "a", "image": "i"}]
    it = pod(initContainers=inits)
    backoffs = {"side": Backoff(10)}
    plan = decide(seen(it, run("side", code=1), run("a", code=0), backoffs=backoffs))
    assert (plan.steps, list(plan.waiting)) == ((StartContainer("main", 0),), ["side"])


def test_a_sidecar_that_does_not_get_ready_is_stopped_and_nothing_begins_after_it() -> None:
    side = {"name": "side", "image": "i", "restartPolicy": "Always", "startupProbe": {}}
    it = pod(initContainers=[side, {"name": "a", "image": "i"}])
    health = {"side": Health(started=False, ready=False, failed=Kind.STARTUP)}
    [stop] = decide(seen(it, run("side"), health=health)).steps
    why = "Init container side failed startup probe, will be restarted"
    assert stop == StopContainer("side", 30, why)


def test_what_just_failed_to_start_is_not_tried_again_at_once_and_holds_up_nobody() -> None:
    mains = [{"name": name, "image": "i"} for name in ("main", "other")]
    failure = next_failure(None, "ErrImagePull", "no such image", NOW, "i")
    plan = decide(seen(pod(containers=mains), failures={"main": failure}))
    assert plan.steps == (StartContainer("other", 0),)
    assert (plan.waiting, plan.recheck_at) == (
        {"main": ("ErrImagePull", "no such image")},
        NOW + timedelta(seconds=1),
    )
    again = next_failure(failure, "ErrImagePull", "no such image", NOW, "i")
    why = 'Back-off pulling image "i": ErrImagePull: no such image'
    assert (again.waiting_status, again.retry_at) == (
        ("ImagePullBackOff", why),
        NOW + timedelta(seconds=2),
    )


def test_a_container_may_want_its_whole_pod_to_begin_anew() -> None:
    codes = {"operator": "In", "values": [42]}
    rule = {"action": "RestartAllContainers", "exitCodes": codes}
    main = {"name": "main", "image": "i", "restartPolicy": "Never", "restartPolicyRules": [rule]}
    mains = [main, {"name": "other", "image": "i"}]
    it = pod(restartPolicy="Never", containers=mains, initContainers=[{"name": "a", "image": "i"}])
    before = (run("a", code=0), run(code=42))
    assert decide(seen(it, *before, run("other"))).steps == (StopContainer("other", 0, "killing"),)
    ended = (*before, run("other", code=137))
    assert decide(seen(it, *ended)).steps == (StartContainer("a", 1),)
    anew = run("a", code=0, attempt=1, started_at=NOW + timedelta(seconds=1))
    steps = (StartContainer("main", 1), StartContainer("other", 1))
    assert decide(seen(it, *ended[1:], anew)).steps == steps


def test_who_was_just_being_started_begins_anew_with_the_others() -> None:
    codes = {"operator": "In", "values": [42]}
    rule = {"action": "RestartAllContainers", "exitCodes": codes}
    main = {"name": "main", "image": "i", "restartPolicy": "Never", "restartPolicyRules": [rule]}
    mains = [main, {"name": "other", "image": "i"}]
    it = pod(restartPolicy="Never", containers=mains, initContainers=[{"name": "a", "image": "i"}])
    late = run("other", started_at=NOW + timedelta(seconds=1))
    runs = (run("a", code=0), run(code=42))
    assert decide(seen(it, *runs, late)).steps == (StopContainer("other", 0, "killing"),)
    ended = run("other", code=137, started_at=NOW + timedelta(seconds=1))
    assert decide(seen(it, *runs, ended)).steps == (StartContainer("a", 1),)


def test_a_pod_whose_sandbox_the_machine_lost_is_initialised_again() -> None:
    it = pod(initContainers=[{"name": "a", "image": "i"}])
    runs = (run("a", code=0), run(code=137))
    assert decide(seen(it, *runs, sandbox=False)).steps == (CreateSandbox(),)
    new = Sandbox("10.0.0.3", created_at=NOW)
    assert decide(seen(it, *runs, sandbox=new)).steps == (StartContainer("a", 1),)
    over = pod(restartPolicy="Never")
    assert decide(seen(over, run(code=137), sandbox=False)).terminal == "Failed"


def test_a_pod_that_may_not_run_so_long_fails() -> None:
    it = pod(activeDeadlineSeconds=60)
    status = msgspec.structs.replace(it.status, start_time=NOW - timedelta(seconds=59))
    it = msgspec.structs.replace(it, status=status)
    assert decide(seen(it, run())).recheck_at == NOW + timedelta(seconds=1)
    over = decide(seen(it, run(), now=NOW + timedelta(seconds=1)))
    assert (over.terminal, over.ending) == ("Failed", DEADLINE_EXCEEDED)


@pytest.mark.parametrize(
    ("runs", "phase"),
    [((), "Failed"), ((run(code=0),), "Succeeded"), ((run(code=143),), "Failed")],
)
def test_a_deleted_pod_says_what_it_came_to(runs: tuple[ContainerRun, ...], phase: str) -> None:
    assert decide(seen(pod(deleted=True), *runs)).terminal == phase
    assert decide(seen(pod(deleted=True), *runs, sandbox=False)).terminal == phase


def stops(it: Inputs) -> list[StopContainer]:
    return [step for step in decide(it).steps if isinstance(step, StopContainer)]
