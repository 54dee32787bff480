"""The status of a pod with sidecars."""

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod, PodStatus
from pybernetes.machinery.errors import Conflict
from pybernetes.services.nodeagent.core.pods.container_status import Report
from pybernetes.services.nodeagent.core.pods.decide import decide
from pybernetes.services.nodeagent.core.pods.events import events_of
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Observed, Phase, Sandbox
from pybernetes.services.nodeagent.core.pods.plan import Inputs, Plan, StartContainer, StopContainer
from pybernetes.services.nodeagent.core.pods.probes import Health
from pybernetes.services.nodeagent.core.pods.restarts import Failure, Waiting
from pybernetes.services.nodeagent.core.pods.status import guard_phase, status, status_patch
from pybernetes.services.nodeagent.core.pods.stop_order import DEADLINE_EXCEEDED
from tests.support.builders import pod_tree
from tests.support.object_store import ObjectRef
from tests.support.objects import FakeObjects

NOW = datetime(2026, 1, 1, tzinfo=UTC)
SIDECAR = {"name": "side", "image": "i", "restartPolicy": "Always"}


def run(name: str, *, code: int | None = None) -> ContainerRun:
    phase = Phase.RUNNING if code is None else Phase.EXITED
    return ContainerRun(name, 0, f"x://{name}", "i", "i", phase, NOW, exit_code=code or 0)


def status_of(*runs: ContainerRun, health: dict[str, Health] | None = None, **spec: Any) -> Any:
    """Return the status of a pod with these runs."""
    pod = msgspec.convert(pod_tree(uid="u", initContainers=[SIDECAR], **spec), Pod)
    observed = Observed(Sandbox("10.0.0.2"), {each.name: (each,) for each in runs})
    inputs = Inputs(pod, observed, health or {}, {}, NOW)
    return status(Report(inputs, decide(inputs), "10.0.0.1"))


@pytest.mark.parametrize("is_ready", [True, False])
def test_pod_is_ready_only_when_its_sidecars_are(is_ready: bool) -> None:
    side = Health(started=True, ready=is_ready)
    pod_status = status_of(run("side"), run("main"), health={"side": side})
    ready = next(each for each in pod_status.conditions if each.type == "Ready")
    assert (ready.status, ready.message) == (
        ("True", "") if is_ready else ("False", "containers with unready status: [side]")
    )


def test_sidecar_exit_code_does_not_affect_the_phase() -> None:
    pod_status = status_of(run("side", code=137), run("main", code=0), restartPolicy="Never")
    assert pod_status.phase == "Succeeded"


def test_waiting_reason_emits_its_events_once() -> None:
    pod = msgspec.convert(pod_tree(uid="u"), Pod)
    failure = Failure("ErrImagePull", "not found", retry_at=NOW, count=2, image="app")
    plan = Plan(waiting={"main": failure.waiting_status})
    assert [(each.type, each.reason, each.message) for each in events_of(pod, plan)] == [
        ("Normal", "BackOff", 'Back-off pulling image "app"'),
        ("Warning", "Failed", "Error: ImagePullBackOff"),
    ]
    waiting = {"name": "main", "state": {"waiting": {"reason": "ImagePullBackOff"}}}
    status = msgspec.convert({"containerStatuses": [waiting]}, PodStatus)
    assert not list(events_of(msgspec.structs.replace(pod, status=status), plan))


def test_pod_is_pending_until_all_containers_have_started() -> None:
    mains = [{"name": name, "image": "i"} for name in ("b", "a")]
    pod_status = status_of(run("side"), run("a"), containers=mains)
    assert pod_status.phase == "Pending"
    assert [each.name for each in pod_status.container_statuses] == ["a", "b"]
    assert pod_status.container_statuses[1].state.waiting.reason == "PodInitializing"
    assert status_of(run("side"), run("a"), run("b"), containers=mains).phase == "Running"


@pytest.mark.parametrize(("is_started", "phase"), [(False, "Pending"), (True, "Running")])
def test_after_a_reboot_a_pod_is_pending_until_its_sidecar_has_started(is_started, phase) -> None:
    pod = msgspec.convert(pod_tree(uid="u", initContainers=[SIDECAR], restartPolicy="Always"), Pod)
    boot = NOW + timedelta(hours=1)
    runs = {"side": (replace(run("side"), started_at=boot),), "main": (run("main", code=255),)}
    health = {"side": Health(started=is_started, ready=False)}
    inputs = Inputs(pod, Observed(Sandbox("10.0.0.2", created_at=boot), runs), health, {}, boot)
    assert status(Report(inputs, decide(inputs), "10.0.0.1")).phase == phase


def test_a_failed_pull_is_shown_during_the_next_pull() -> None:
    pod = msgspec.convert(pod_tree(uid="u"), Pod)
    failures = {"main": Failure("ErrImagePull", "timeout", retry_at=NOW, count=2)}
    inputs = Inputs(pod, Observed(Sandbox("10.0.0.2"), {}), {}, {}, NOW, failures)
    plan = decide(inputs)
    assert plan.steps == (StartContainer("main", 0),)
    (shown,) = status(Report(inputs, plan.during(plan), "10.0.0.1")).container_statuses
    assert shown.state.waiting.reason == "ImagePullBackOff"


def test_a_container_that_is_being_replaced_is_not_shown_as_terminated() -> None:
    pod = msgspec.convert(pod_tree(uid="u", restartPolicy="Never"), Pod)
    inputs = Inputs(
        pod, Observed(Sandbox("10.0.0.2"), {"main": (run("main", code=1),)}), {}, {}, NOW
    )
    replacing = Plan((StopContainer("main", 30, ""), StartContainer("main", 1)))
    shown = status(Report(inputs, decide(inputs).during(replacing), "10.0.0.1"))
    assert (shown.phase, shown.container_statuses[0].state.terminated) == ("Running", None)


async def test_a_completed_init_container_stays_terminated_while_it_runs_again() -> None:
    api = FakeObjects()
    ref = ObjectRef("", "pods", "default", "web")
    inits = [{"name": "init", "image": "i"}]
    api.put(Pod, pod_tree("web", uid="u", initContainers=inits, restartPolicy="OnFailure"))
    boot = NOW + timedelta(hours=1)
    done = replace(run("init", code=0), finished_at=NOW)
    again = replace(run("init"), attempt=1, started_at=boot)
    shown = []
    for at, runs in (
        (NOW, {"init": (done,), "main": (run("main"),)}),
        (boot, {"init": (done, again), "main": (run("main", code=137),)}),
    ):
        pod = api.get(Pod, "web", "default")
        inputs = Inputs(pod, Observed(Sandbox("10.0.0.2", at), runs), {}, {}, at)
        new = status(Report(inputs, decide(inputs), "10.0.0.1"))
        api.store.patch(ref, status_patch(pod, new), "strategic", "status")
        shown += [(new.phase, new.init_container_statuses[0].state.terminated is not None)]
    assert shown == [("Running", True), ("Pending", True)]


def interim_status(pod: Pod, *runs: ContainerRun) -> PodStatus:
    """Return the status that is reported while a plan is in progress."""
    observed = Observed(None, {each.name: (each,) for each in runs})
    return status(Report(Inputs(pod, observed, {}, {}, NOW), Plan(), "10.0.0.1"))


@pytest.mark.parametrize("code", [0, 1])
def test_a_terminal_status_stays_even_if_the_runtime_loses_the_containers(code: int) -> None:
    final = status_of(run("side", code=0), run("main", code=code), restartPolicy="Never")
    pod = msgspec.structs.replace(msgspec.convert(pod_tree(uid="u"), Pod), status=final)
    assert interim_status(pod, run("main", code=code)).phase == ("Failed" if code else "Succeeded")
    after_loss = interim_status(pod)
    assert after_loss.phase == final.phase
    assert after_loss.container_statuses == final.container_statuses


@pytest.mark.parametrize("cached_phase", ["Pending", "Running"])
async def test_a_late_status_patch_does_not_undo_a_terminal_phase(cached_phase: str) -> None:
    api = FakeObjects()
    ref = ObjectRef("", "pods", "default", "web")
    api.put(Pod, pod_tree("web", uid="u") | {"status": {"phase": cached_phase}})
    stale = api.get(Pod, "web", "default")
    late = guard_phase(stale, status_patch(stale, interim_status(stale, run("main", code=0))))
    api.store.patch(ref, {"status": {"phase": "Succeeded"}}, "strategic", "status")
    with suppress(Conflict):
        api.store.patch(ref, late, "strategic", "status")
    assert api.get(Pod, "web", "default").status.phase == "Succeeded"


async def test_a_new_node_ip_replaces_the_old_one() -> None:
    api = FakeObjects()
    ref = ObjectRef("", "pods", "default", "web")
    old_status = {"hostIP": "10.0.0.9", "hostIPs": [{"ip": "10.0.0.9"}]}
    api.put(Pod, pod_tree("web", uid="u") | {"status": old_status})
    pod = api.get(Pod, "web", "default")
    api.store.patch(ref, status_patch(pod, interim_status(pod)), "strategic", "status")
    assert [each.ip for each in api.get(Pod, "web", "default").status.host_ips] == ["10.0.0.1"]


async def test_a_status_patch_keeps_a_newer_condition_of_another_owner() -> None:
    api = FakeObjects()
    ref = ObjectRef("", "pods", "default", "web")
    gate = {"type": "example.com/gate", "status": "False"}
    api.put(Pod, pod_tree("web", uid="u") | {"status": {"conditions": [gate]}})
    stale = api.get(Pod, "web", "default")
    opened = {"status": {"conditions": [gate | {"status": "True"}]}}
    for patch in (opened, status_patch(stale, interim_status(stale))):
        api.store.patch(ref, patch, "strategic", "status")
    found = {each.type: each.status for each in api.get(Pod, "web", "default").status.conditions}
    assert (found["example.com/gate"], found["PodScheduled"]) == ("True", "True")


async def test_the_reason_and_message_of_one_phase_do_not_pass_to_the_next() -> None:
    api = FakeObjects()
    ref = ObjectRef("", "pods", "default", "web")
    old_status = {"phase": "Pending", "reason": "NodeLost", "message": "no heartbeat"}
    api.put(Pod, pod_tree("web", uid="u") | {"status": old_status})
    for runs, expected in (((), ("NodeLost", "no heartbeat")), ((run("main"),), ("", ""))):
        pod = api.get(Pod, "web", "default")
        api.store.patch(ref, status_patch(pod, interim_status(pod, *runs)), "strategic", "status")
        after = api.get(Pod, "web", "default").status
        assert (after.reason, after.message) == expected


@pytest.mark.parametrize("has_started", [True, False])
def test_a_deleted_pod_ends_its_waiting_container_if_its_sidecar_had_started(has_started) -> None:
    before = status_of(run("side"), health={"side": Health(has_started, has_started)})
    tree = pod_tree(uid="u", initContainers=[SIDECAR])
    tree["metadata"]["deletionTimestamp"] = NOW.isoformat()
    pod = msgspec.convert(tree, Pod)
    stopped = run("side", code=0)
    interim = interim_status(msgspec.structs.replace(pod, status=before), stopped)
    pod = msgspec.structs.replace(pod, status=interim)
    inputs = Inputs(pod, Observed(None, {"side": (stopped,)}), {}, {}, NOW)
    state = status(Report(inputs, decide(inputs), "10.0.0.1")).container_statuses[0].state
    assert (state.terminated and state.terminated.exit_code) == (137 if has_started else None)


def test_a_container_keeps_its_waiting_reason_while_its_failed_pod_is_stopped() -> None:
    waiting = {"waiting": {"reason": "CreateContainerConfigError"}}
    tree = pod_tree(uid="u", initContainers=[SIDECAR])
    tree["status"]["containerStatuses"] = [{"name": "main", "state": waiting}]
    pod = msgspec.convert(tree, Pod)
    observed = Observed(None, {"side": (run("side"),)})
    inputs = Inputs(pod, observed, {}, {}, NOW, ending=DEADLINE_EXCEEDED)
    plan = decide(inputs)
    interim = status(Report(inputs, plan.during(plan), "10.0.0.1"))
    assert interim.container_statuses == pod.status.container_statuses


@pytest.mark.parametrize(
    ("waiting", "expected"), [({}, "True"), ({"main": Waiting("Back")}, "False")]
)
def test_a_restarting_sidecar_uninitializes_a_pod_whose_containers_all_wait(waiting, expected):
    observed = Observed(None, {name: (run(name, code=1),) for name in ("side", "main")})
    pod = msgspec.convert(pod_tree(uid="u", initContainers=[SIDECAR]), Pod)
    shown = status(Report(Inputs(pod, observed, {}, {}, NOW), Plan(waiting=waiting), "10.0.0.1"))
    assert next(x.status for x in shown.conditions if x.type == "Initialized") == expected


def test_a_restarted_agent_shows_the_ip_of_running_containers_without_a_new_mount() -> None:
    pod = msgspec.convert(pod_tree(uid="u"), Pod)
    observed = Observed(Sandbox("10.0.0.2"), {"main": (run("main"),)})
    inputs = Inputs(pod, observed, {}, {}, NOW, awaits_volumes=True)
    assert status(Report(inputs, Plan(), "10.0.0.1")).pod_ip == "10.0.0.2"
