"""Decisions about in-place resize and ephemeral containers."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod, PodStatus
from pybernetes.services.nodeagent.core.pods.admission import Host
from pybernetes.services.nodeagent.core.pods.container_status import Report
from pybernetes.services.nodeagent.core.pods.decide import decide
from pybernetes.services.nodeagent.core.pods.deferred import deferral, granted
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
    limits_of,
    memory_decrease_error,
    requests_increase,
    resize,
    resize_events,
    with_effective_resources,
)
from pybernetes.services.nodeagent.core.pods.restarts import Failure
from pybernetes.services.nodeagent.core.pods.status import status, terminations
from pybernetes.services.nodeagent.core.resources.oom import oom_score
from tests.support.builders import pod_tree

NOW = datetime(2026, 1, 1, tzinfo=UTC)
OLD, NEW = {"limits": {"cpu": "100m"}}, {"limits": {"cpu": "200m"}}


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


def pod(resources: dict[str, Any], told: dict[str, Any] | None = None, **container: Any) -> Pod:
    tree = pod_tree(
        uid="u",
        containers=[{"name": "main", "image": "app", "resources": resources, **container}],
    )
    if told is not None:
        each = {"name": "main", "containerID": "x://main", "resources": told}
        tree["status"]["containerStatuses"] = [each]
    return msgspec.convert(tree, Pod)


def seen(pod: Pod, *runs: ContainerRun) -> Inputs:
    observed = Observed(Sandbox("10.0.0.2"), {each.name: (each,) for each in runs})
    return Inputs(pod, observed, {}, {}, NOW)


def told(inputs: Inputs) -> dict[str, Any]:
    wanted = resize(inputs.pod, inputs.observed, inputs.shortage)
    tree: dict[str, Any] = msgspec.to_builtins(
        status(Report(inputs, decide(inputs), "10.0.0.1", wanted))
    )
    return tree


def resizing(tree: dict[str, Any]) -> dict[str, str]:
    found = {each["type"]: each.get("reason", "") for each in tree["conditions"]}
    return {name: why for name, why in found.items() if name.startswith("PodResize")}


def test_new_limits_are_set_while_the_container_runs() -> None:
    inputs = seen(pod(NEW, told=OLD), run(limits=Limits(100, 0, 100)))
    assert decide(inputs) == Plan((ResizeContainer("main", Limits(200, 0, 200)),))
    tree = told(inputs)
    assert resizing(tree) == {"PodResizeInProgress": ""}
    assert tree["containerStatuses"][0]["resources"] == OLD


def test_a_resize_that_is_done_is_told_and_over() -> None:
    inputs = seen(pod(NEW, told=OLD), run(limits=Limits(200, 0, 200)))
    assert decide(inputs).steps == ()
    tree = told(inputs)
    assert resizing(tree) == {}
    assert tree["containerStatuses"][0]["resources"] == NEW


def test_a_policy_may_want_a_restart_instead() -> None:
    policy = [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]
    inputs = seen(pod(NEW, told=OLD, resizePolicy=policy), run(limits=Limits(100, 0, 100)))
    [step] = decide(inputs).steps
    assert isinstance(step, StopContainer)
    other = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]
    inputs = seen(pod(NEW, told=OLD, resizePolicy=other), run(limits=Limits(100, 0, 100)))
    assert decide(inputs).steps == (ResizeContainer("main", Limits(200, 0, 200)),)


def test_where_nothing_is_limited_a_changed_limit_is_infeasible() -> None:
    inputs = seen(pod(NEW, told=OLD), run())
    assert decide(inputs).steps == ()
    tree = told(inputs)
    assert resizing(tree) == {"PodResizePending": "Infeasible"}
    assert tree["containerStatuses"][0]["resources"] == OLD


@pytest.mark.parametrize("before", [None, NEW])
def test_what_was_asked_from_the_beginning_is_no_resize(before: dict[str, Any] | None) -> None:
    tree = told(seen(pod(NEW, told=before), run()))
    assert resizing(tree) == {}
    assert tree["containerStatuses"][0]["resources"] == NEW


def test_a_new_run_has_what_its_spec_says() -> None:
    tree = pod_tree(uid="u", containers=[{"name": "main", "image": "app", "resources": NEW}])
    elder = {"name": "main", "containerID": "x://an-elder-run", "resources": OLD}
    tree["status"]["containerStatuses"] = [elder]
    assert resizing(told(seen(msgspec.convert(tree, Pod), run()))) == {}


def debugged(**fields: Any) -> Pod:
    each = {"name": "debugger", "image": "app", **fields}
    containers = [{"name": "main", "image": "app"}]
    return msgspec.convert(
        pod_tree(uid="u", containers=containers, ephemeralContainers=[each]), Pod
    )


def test_an_ephemeral_container_starts_once() -> None:
    made = debugged()
    assert decide(seen(made, run())).steps == (StartContainer("debugger", 0),)
    assert decide(seen(made, run(), run("debugger"))).steps == ()
    assert decide(seen(made, run(), run("debugger", ended=True))).steps == ()


def test_an_ephemeral_container_waits_for_its_target() -> None:
    made = debugged(targetContainerName="main")
    assert decide(seen(made)).steps == (StartContainer("main", 0),)
    assert decide(seen(made, run())).steps == (StartContainer("debugger", 0),)


def test_an_ephemeral_container_has_a_status_and_is_never_ready() -> None:
    [found] = told(seen(debugged(), run(), run("debugger")))["ephemeralContainerStatuses"]
    assert found["name"] == "debugger"
    assert not found.get("ready")
    assert "running" in found["state"]


def test_a_pod_ends_with_its_own_containers_and_not_with_its_debuggers() -> None:
    tree = msgspec.to_builtins(debugged())
    tree["spec"]["restartPolicy"] = "Never"
    made = msgspec.convert(tree, Pod)
    plan = decide(seen(made, run(ended=True), run("debugger")))
    assert plan.terminal == "Succeeded"
    assert [step.name for step in plan.steps if isinstance(step, StopContainer)] == ["debugger"]


MORE = {"requests": {"cpu": "200m"}}
LACK = "Node didn't have enough resource: cpu, requested: 200, used: 0, capacity: 150"


def given_less() -> Pod:
    """Return a pod whose allocated resources are below its desired ones."""
    tree = msgspec.to_builtins(pod(MORE, told={"requests": {"cpu": "100m"}}))
    tree["status"]["containerStatuses"][0]["allocatedResources"] = {"cpu": "100m"}
    return msgspec.convert(tree, Pod)


def test_what_the_node_has_not_is_waited_for_and_the_old_kept() -> None:
    wanting = given_less()
    assert requests_increase(wanting)
    inputs = replace(seen(wanting, run(limits=Limits(0, 0, 100))), shortage=LACK)
    plan = decide(inputs)
    assert (plan.steps, plan.recheck_at) == ((), NOW + timedelta(seconds=30))
    tree = told(inputs)
    assert resizing(tree) == {"PodResizePending": "Deferred"}
    assert tree["containerStatuses"][0]["allocatedResources"] == {"cpu": "100m"}
    pending = msgspec.convert(msgspec.to_builtins(wanting) | {"status": tree}, Pod)
    assert limits_of(
        with_effective_resources(pending), with_effective_resources(pending).spec.containers[0]
    ) == Limits(0, 0, 100)
    assert [reason for _, reason, _ in resize_events(wanting, pending.status)] == ["ResizeDeferred"]


def growing(uid: str, **spec: Any) -> Pod:
    """Return a pod that is resizing from 100m to 600m of CPU."""
    tree = msgspec.to_builtins(given_less())
    tree["metadata"]["uid"] = uid
    tree["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "600m"}}
    return msgspec.convert(tree | {"spec": tree["spec"] | spec}, Pod)


def test_free_resources_go_to_one_resize_by_priority_then_age() -> None:
    host = Host(allocatable={"cpu": 1000, "memory": 1 << 30, "pods": 10})

    def fitting(*pods: Pod) -> list[str]:
        return [
            each.metadata.uid
            for each in pods
            if not deferral(each, [one for one in pods if one is not each], host, ["b", "a"])
        ]

    a, b = growing("a"), growing("b")
    assert fitting(a, b, growing("new")) == ["b"]
    assert fitting(a, b, growing("urgent", priority=1)) == ["urgent"]
    assert fitting(granted(a), b) == ["a"]
    assert fitting(a, growing("huge", priority=1, overhead={"memory": "2Gi"})) == ["a"]


def test_a_pod_shows_its_old_resources_until_they_are_changed() -> None:
    old, new = ({"requests": each, "limits": each} for each in ({"cpu": "1"}, {"cpu": "2"}))
    tree = msgspec.to_builtins(pod({}))
    tree["spec"]["resources"], tree["status"]["resources"] = new, old
    resized = msgspec.convert(tree, Pod)
    during = told(seen(resized, run(limits=Limits(1000, 0, 1000))))
    assert (during["resources"], during["allocatedResources"]) == (old, {"cpu": "2"})
    assert told(seen(resized, run(limits=Limits(2000, 0, 2000))))["resources"] == new


def test_a_pod_without_resources_of_its_own_is_allocated_those_of_its_containers() -> None:
    each = {"image": "app", "resources": {"requests": {"cpu": "750m", "memory": "512Mi"}}}
    tree = pod_tree(containers=[each | {"name": "a"}, each | {"name": "b"}])
    found = told(seen(msgspec.convert(tree, Pod)))["allocatedResources"]
    assert found == {"cpu": "1500m", "memory": "1Gi"}


def test_the_end_of_a_run_is_counted_once() -> None:
    running, ended = (
        msgspec.convert(told(seen(pod({}), run(ended=is_over))), PodStatus)
        for is_over in (False, True)
    )
    assert [*terminations(running, ended)] == [("container", "0", "Completed")]
    assert [*terminations(ended, ended)] == []


def test_who_wants_less_asks_nobody() -> None:
    tree = msgspec.to_builtins(given_less())
    tree["status"]["containerStatuses"][0]["allocatedResources"] = {"cpu": "300m"}
    assert not requests_increase(msgspec.convert(tree, Pod))
    assert not requests_increase(pod(MORE))


def test_a_resize_that_fails_says_so_and_goes_on() -> None:
    failure = Failure("ResizeError", "too small", NOW, 1, "")
    inputs = replace(seen(given_less(), run(limits=Limits(1))), failures={"main": failure})
    [condition] = [each for each in told(inputs)["conditions"] if "Resize" in each["type"]]
    assert (condition["type"], condition["reason"], condition["message"]) == (
        "PodResizeInProgress",
        "Error",
        "too small",
    )


@pytest.mark.parametrize(
    ("before", "limit", "used", "is_refused"),
    [(100, 50, 60, True), (100, 50, 40, False), (50, 100, 60, False), (0, 50, 60, True)],
)
def test_no_container_gets_less_memory_than_it_uses(
    before: int, limit: int, used: int, is_refused: bool
) -> None:
    assert (
        bool(memory_decrease_error("main", Limits(0, before), Limits(0, limit), used)) == is_refused
    )


def test_the_kernel_ends_who_takes_more_than_requested_first() -> None:
    gib = 1 << 30

    def score(resources: dict[str, Any], **spec: Any) -> int:
        made = pod(resources)
        made = msgspec.structs.replace(made, spec=msgspec.structs.replace(made.spec, **spec))
        return oom_score(made, made.spec.containers[0], 10 * gib)

    same = {"cpu": "1", "memory": "1Gi"}
    assert score({}) == 1000
    assert score({"requests": same, "limits": same}) == -997
    assert score({"requests": {"memory": "1Gi"}}) == 900
    assert score({"requests": {"memory": "1Ki"}}) == 999
    assert score({"requests": {"memory": "10Gi"}}) == 3
    assert score({}, priority=2_000_001_000) == -997
