"""Decisions about in-place resize and ephemeral containers."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod, PodStatus
from pybernetes.machinery.releases import parse
from pybernetes.services.nodeagent.core.pods.admission import Host
from pybernetes.services.nodeagent.core.pods.container_status import Report
from pybernetes.services.nodeagent.core.pods.decide import decide
from pybernetes.services.nodeagent.core.pods.deferred import resize_shortage, with_resize_granted
from pybernetes.services.nodeagent.core.pods.observed import (
    ContainerRun,
    Limits,
    Observed,
    Phase,
    Sandbox,
)
from pybernetes.services.nodeagent.core.pods.plan import (
    Inputs,
    Plan,
    ResizeContainer,
    StartContainer,
    StopContainer,
)
from pybernetes.services.nodeagent.core.pods.resize import (
    DEFERRED,
    Shortage,
    limits_of,
    memory_decrease_error,
    reports_shortage,
    requests_more_than_allocated,
    resize,
    resize_events,
    with_effective_resources,
)
from pybernetes.services.nodeagent.core.pods.restarts import Failure
from pybernetes.services.nodeagent.core.pods.status import status, terminations
from pybernetes.services.nodeagent.core.resources.oom import oom_score
from tests.support.builders import pod_tree

NOW = datetime(2026, 1, 1, tzinfo=UTC)
OLD = {"limits": {"cpu": "100m"}}
NEW = {"limits": {"cpu": "200m"}}


def run(name: str = "main", limits: Limits | None = None, *, ended: bool = False) -> ContainerRun:
    return ContainerRun(
        name=name,
        attempt=0,
        id=f"x://{name}",
        image="app",
        image_id="app",
        phase=Phase.EXITED if ended else Phase.RUNNING,
        started_at=NOW,
        limits=limits,
    )


def pod(resources: dict[str, Any], reported: dict[str, Any] | None = None, **container: Any) -> Pod:
    tree = pod_tree(
        uid="u",
        containers=[{"name": "main", "image": "app", "resources": resources, **container}],
    )
    if reported is not None:
        each = {"name": "main", "containerID": "x://main", "resources": reported}
        tree["status"]["containerStatuses"] = [each]
    return msgspec.convert(tree, Pod)


def inputs_of(pod: Pod, *runs: ContainerRun) -> Inputs:
    observed = Observed(Sandbox("10.0.0.2"), {each.name: (each,) for each in runs})
    return Inputs(pod, observed, {}, {}, NOW)


def status_of(inputs: Inputs) -> dict[str, Any]:
    resize_plan = resize(inputs.pod, inputs.observed, inputs.shortage)
    tree: dict[str, Any] = msgspec.to_builtins(
        status(Report(inputs, decide(inputs), "10.0.0.1", resize_plan))
    )
    return tree


def resizing(tree: dict[str, Any]) -> dict[str, str]:
    reasons = {each["type"]: each.get("reason", "") for each in tree["conditions"]}
    return {name: reason for name, reason in reasons.items() if name.startswith("PodResize")}


def test_limits_are_resized_in_place() -> None:
    inputs = inputs_of(pod(NEW, reported=OLD), run(limits=Limits(100, 0, 100)))
    assert decide(inputs) == Plan((ResizeContainer("main", Limits(200, 0, 200)),))
    tree = status_of(inputs)
    assert resizing(tree) == {"PodResizeInProgress": ""}
    assert tree["containerStatuses"][0]["resources"] == OLD


def test_completed_resize_updates_the_status_and_clears_its_condition() -> None:
    inputs = inputs_of(pod(NEW, reported=OLD), run(limits=Limits(200, 0, 200)))
    assert decide(inputs).steps == ()
    tree = status_of(inputs)
    assert resizing(tree) == {}
    assert tree["containerStatuses"][0]["resources"] == NEW


def test_resize_policy_can_require_a_restart() -> None:
    policy = [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]
    inputs = inputs_of(pod(NEW, reported=OLD, resizePolicy=policy), run(limits=Limits(100, 0, 100)))
    assert [type(each) for each in decide(inputs).steps] == [StopContainer, StartContainer]
    other = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
    inputs = inputs_of(pod(NEW, reported=OLD, resizePolicy=other), run(limits=Limits(100, 0, 100)))
    assert decide(inputs).steps == (ResizeContainer("main", Limits(200, 0, 200)),)


def test_limit_change_is_infeasible_if_limits_are_not_enforced() -> None:
    inputs = inputs_of(pod(NEW, reported=OLD), run())
    assert decide(inputs).steps == ()
    tree = status_of(inputs)
    assert resizing(tree) == {"PodResizePending": "Infeasible"}
    assert tree["containerStatuses"][0]["resources"] == OLD


@pytest.mark.parametrize("before", [None, NEW])
def test_initial_resources_are_not_a_resize(before: dict[str, Any] | None) -> None:
    tree = status_of(inputs_of(pod(NEW, reported=before), run()))
    assert resizing(tree) == {}
    assert tree["containerStatuses"][0]["resources"] == NEW


def test_restarted_container_has_the_resources_of_its_spec() -> None:
    tree = pod_tree(uid="u", containers=[{"name": "main", "image": "app", "resources": NEW}])
    previous = {"name": "main", "containerID": "x://an-elder-run", "resources": OLD}
    tree["status"]["containerStatuses"] = [previous]
    assert resizing(status_of(inputs_of(msgspec.convert(tree, Pod), run()))) == {}


def with_debugger(**fields: Any) -> Pod:
    each = {"name": "debugger", "image": "app", **fields}
    containers = [{"name": "main", "image": "app"}]
    return msgspec.convert(
        pod_tree(uid="u", containers=containers, ephemeralContainers=[each]), Pod
    )


def test_an_ephemeral_container_starts_once() -> None:
    subject = with_debugger()
    assert decide(inputs_of(subject, run())).steps == (StartContainer("debugger", 0),)
    assert decide(inputs_of(subject, run(), run("debugger"))).steps == ()
    assert decide(inputs_of(subject, run(), run("debugger", ended=True))).steps == ()


def test_an_ephemeral_container_waits_for_its_target() -> None:
    subject = with_debugger(targetContainerName="main")
    assert decide(inputs_of(subject)).steps == (StartContainer("main", 0),)
    assert decide(inputs_of(subject, run())).steps == (StartContainer("debugger", 0),)


def test_an_ephemeral_container_has_a_status_and_is_never_ready() -> None:
    [container_status] = status_of(inputs_of(with_debugger(), run(), run("debugger")))[
        "ephemeralContainerStatuses"
    ]
    assert container_status["name"] == "debugger"
    assert not container_status.get("ready")
    assert "running" in container_status["state"]


def test_ephemeral_containers_do_not_keep_a_pod_running() -> None:
    tree = msgspec.to_builtins(with_debugger())
    tree["spec"]["restartPolicy"] = "Never"
    subject = msgspec.convert(tree, Pod)
    plan = decide(inputs_of(subject, run(ended=True), run("debugger")))
    assert plan.terminal == "Succeeded"
    assert [step.name for step in plan.steps if isinstance(step, StopContainer)] == ["debugger"]


MORE = {"requests": {"cpu": "200m"}}
SHORTAGE = Shortage(
    DEFERRED, "Node didn't have enough resource: cpu, requested: 200, used: 0, capacity: 150"
)


def under_allocated() -> Pod:
    """Return a pod whose allocated resources are below its desired ones."""
    tree = msgspec.to_builtins(pod(MORE, reported={"requests": {"cpu": "100m"}}))
    tree["status"]["containerStatuses"][0]["allocatedResources"] = {"cpu": "100m"}
    return msgspec.convert(tree, Pod)


def test_resize_is_deferred_if_the_node_lacks_capacity() -> None:
    resizing_pod = under_allocated()
    assert requests_more_than_allocated(resizing_pod)
    inputs = replace(inputs_of(resizing_pod, run(limits=Limits(0, 0, 100))), shortage=SHORTAGE)
    plan = decide(inputs)
    assert (plan.steps, plan.recheck_at) == ((), NOW + timedelta(seconds=30))
    tree = status_of(inputs)
    assert resizing(tree) == {"PodResizePending": "Deferred"}
    assert tree["containerStatuses"][0]["allocatedResources"] == {"cpu": "100m"}
    pending = msgspec.convert(msgspec.to_builtins(resizing_pod) | {"status": tree}, Pod)
    assert limits_of(
        with_effective_resources(pending), with_effective_resources(pending).spec.containers[0]
    ) == Limits(0, 0, 100)
    assert [reason for _, reason, _ in resize_events(resizing_pod, pending.status)] == [
        "ResizeDeferred"
    ]


def test_a_crashed_container_keeps_its_allocation_while_its_resize_is_deferred() -> None:
    inputs = replace(inputs_of(under_allocated(), run(ended=True)), shortage=SHORTAGE)
    [main] = status_of(inputs)["containerStatuses"]
    assert main["allocatedResources"] == main["resources"]["requests"] == {"cpu": "100m"}


@pytest.mark.parametrize(
    ("version", "reason", "message"),
    [
        (
            "1.35",
            "Infeasible",
            "Node didn't have enough capacity: cpu, requested: 200, capacity: 150",
        ),
        ("1.36", "Deferred", SHORTAGE.message),
    ],
)
def test_a_resize_beyond_the_nodes_capacity_is_infeasible_before_1_36(
    version: str, reason: str, message: str
) -> None:
    subject = under_allocated()
    host = Host(allocatable={"cpu": 150, "pods": 1}, release=parse(version))
    shortage = resize_shortage(subject, (), host, ())
    tree = status_of(replace(inputs_of(subject, run()), shortage=shortage))
    [condition] = [each for each in tree["conditions"] if each["type"] == "PodResizePending"]
    assert (condition["reason"], condition["message"]) == (reason, message)
    assert reports_shortage(msgspec.convert({"status": tree}, Pod))
    assert tree["containerStatuses"][0]["allocatedResources"] == {"cpu": "100m"}


def growing(uid: str, **spec: Any) -> Pod:
    """Return a pod that is resizing from 100m to 600m of CPU."""
    tree = msgspec.to_builtins(under_allocated())
    tree["metadata"]["uid"] = uid
    tree["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "600m"}}
    return msgspec.convert(tree | {"spec": tree["spec"] | spec}, Pod)


def test_free_resources_go_to_one_resize_by_priority_then_age() -> None:
    host = Host(allocatable={"cpu": 1000, "memory": 1 << 30, "pods": 10})

    def fitting(*pods: Pod) -> list[str]:
        return [
            each.metadata.uid
            for each in pods
            if not resize_shortage(each, [one for one in pods if one is not each], host, ["b", "a"])
        ]

    a = growing("a")
    b = growing("b")
    assert fitting(a, b, growing("new")) == ["b"]
    assert fitting(a, b, growing("urgent", priority=1)) == ["urgent"]
    assert fitting(with_resize_granted(a), b) == ["a"]
    assert fitting(a, growing("huge", priority=1, overhead={"memory": "2Gi"})) == ["a"]


def test_pod_status_shows_the_old_resources_until_the_resize_completes() -> None:
    old, new = ({"requests": each, "limits": each} for each in ({"cpu": "1"}, {"cpu": "2"}))
    tree = msgspec.to_builtins(pod({}))
    tree["spec"]["resources"] = new
    tree["status"]["resources"] = old
    resized = msgspec.convert(tree, Pod)
    during = status_of(inputs_of(resized, run(limits=Limits(1000, 0, 1000))))
    assert (during["resources"], during["allocatedResources"]) == (old, {"cpu": "2"})
    assert status_of(inputs_of(resized, run(limits=Limits(2000, 0, 2000))))["resources"] == new


def test_allocated_resources_default_to_the_sum_of_the_containers() -> None:
    each = {"image": "app", "resources": {"requests": {"cpu": "750m", "memory": "512Mi"}}}
    tree = pod_tree(containers=[each | {"name": "a"}, each | {"name": "b"}])
    allocated = status_of(inputs_of(msgspec.convert(tree, Pod)))["allocatedResources"]
    assert allocated == {"cpu": "1500m", "memory": "1Gi"}


def test_container_termination_is_counted_once() -> None:
    running, ended = (
        msgspec.convert(status_of(inputs_of(pod({}), run(ended=has_exited))), PodStatus)
        for has_exited in (False, True)
    )
    assert [*terminations(running, ended)] == [("container", "0", "Completed")]
    assert [*terminations(ended, ended)] == []


def test_decrease_needs_no_admission() -> None:
    tree = msgspec.to_builtins(under_allocated())
    tree["status"]["containerStatuses"][0]["allocatedResources"] = {"cpu": "300m"}
    assert not requests_more_than_allocated(msgspec.convert(tree, Pod))
    assert not requests_more_than_allocated(pod(MORE))


def test_failed_resize_stays_in_progress_with_an_error() -> None:
    failure = Failure("ResizeError", "too small", NOW, 1, "")
    inputs = replace(
        inputs_of(under_allocated(), run(limits=Limits(1))), failures={"main": failure}
    )
    [condition] = [each for each in status_of(inputs)["conditions"] if "Resize" in each["type"]]
    assert (condition["type"], condition["reason"], condition["message"]) == (
        "PodResizeInProgress",
        "Error",
        "too small",
    )


@pytest.mark.parametrize(
    ("before", "limit", "used", "is_rejected"),
    [(100, 50, 60, True), (100, 50, 40, False), (50, 100, 60, False), (0, 50, 60, True)],
)
def test_memory_limit_cannot_be_decreased_below_usage(
    before: int, limit: int, used: int, is_rejected: bool
) -> None:
    assert (
        bool(memory_decrease_error("main", Limits(0, before), Limits(0, limit), used))
        == is_rejected
    )


def test_oom_score_depends_on_qos_class_and_memory_request() -> None:
    gib = 1 << 30

    def score(resources: dict[str, Any], **spec: Any) -> int:
        subject = pod(resources)
        subject = msgspec.structs.replace(
            subject, spec=msgspec.structs.replace(subject.spec, **spec)
        )
        return oom_score(subject, subject.spec.containers[0], 10 * gib)

    same = {"cpu": "1", "memory": "1Gi"}
    assert score({}) == 1000
    assert score({"requests": same, "limits": same}) == -997
    assert score({"requests": {"memory": "1Gi"}}) == 900
    assert score({"requests": {"memory": "1Ki"}}) == 999
    assert score({"requests": {"memory": "10Gi"}}) == 3
    assert score({}, priority=2_000_001_000) == -997


def sized(**changes: str) -> dict[str, Any]:
    amounts = {"requests_cpu": "1m", "limits_cpu": "5m"}
    amounts |= {"requests_memory": "32Mi", "limits_memory": "64Mi"} | changes
    return {
        kind: {name: amounts[f"{kind}_{name}"] for name in ("cpu", "memory")}
        for kind in ("requests", "limits")
    }


@pytest.mark.parametrize("is_reported", [True, False])
@pytest.mark.parametrize("restarting", ["cpu", "memory"])
@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("requests_cpu", "2m"),  # the same CPU shares
        ("limits_cpu", "8m"),  # the same quota
        ("limits_cpu", "1"),
        ("requests_memory", "48Mi"),
        ("limits_memory", "128Mi"),
    ],
)
def test_any_change_of_a_resource_follows_its_own_policy(field, value, restarting, is_reported):
    policy = [{"resourceName": restarting, "restartPolicy": "RestartContainer"}]
    resized = pod(sized(**{field: value}), sized() if is_reported else None, resizePolicy=policy)
    # An engine reports the minimum quota and shares, not what was asked for.
    inputs = inputs_of(resized, run(limits=Limits(10, 64 << 20, 0)))
    if not is_reported:
        inputs = replace(inputs, started_with={"main": pod(sized()).spec.containers[0].resources})
    steps = [each for each in decide(inputs).steps if not isinstance(each, ResizeContainer)]
    restart = [StopContainer("main", 30, "Container main resize requires restart")]
    assert steps == ([*restart, StartContainer("main", 1)] if field.endswith(restarting) else [])


def test_a_request_restarts_a_container_whose_limits_are_not_enforced() -> None:
    policy = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
    inputs = inputs_of(pod(sized(requests_memory="48Mi"), sized(), resizePolicy=policy), run())
    assert decide(inputs).steps[-1] == StartContainer("main", 1)
    assert status_of(inputs)["containerStatuses"][0]["resources"] == sized()


@pytest.mark.parametrize("sandbox_s", [None, -5, 5])
def test_the_first_status_has_a_start_time_before_the_sandbox_and_all_containers(sandbox_s):
    created_at = sandbox_s and NOW + timedelta(seconds=sandbox_s)
    observed = Observed(Sandbox("10.0.0.2", created_at), {"main": (run(),)})
    inputs = Inputs(pod({}), observed, {}, {}, NOW + timedelta(minutes=1))
    start_time = status(Report(inputs, decide(inputs), "10.0.0.1")).start_time
    assert start_time == min(NOW, created_at or NOW)
