"""The console model: totals, object states and the health view's data."""

import copy
import random
from typing import Any

import pytest

from pybernetes.api.core_v1 import Node, Pod, Service
from pybernetes.console.core import pod_states, states
from pybernetes.console.core.cluster_map import cluster_map
from pybernetes.console.core.health import FINDINGS_MAX, health
from pybernetes.diagnosis.core.findings import Finding, Ref
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.resources import pod_columns
from tests.support.console_objects import (
    application,
    ingress,
    model_of,
    node,
    pod,
    put,
    replica_set,
    service,
    workload,
)
from tests.support.scenes import CREATED, tree, typed

LATER = "2026-01-01T00:01:00Z"
RUNNING = {"running": {"startedAt": CREATED}}


def unready(*containers: Json, since: str = CREATED, init: Json | None = None, **more: Any) -> Json:
    manifest = pod("a", initContainers=[{"name": "init"}] if init else [])
    manifest["status"] = {
        "phase": "Running",
        "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": since}],
        "containerStatuses": list(containers),
        "initContainerStatuses": [{"name": "init", "state": init}] if init else [],
    } | more
    return manifest


def pending(reason: str) -> Json:
    scheduled = {"type": "PodScheduled", "status": "False", "reason": reason}
    return unready(phase="Pending", conditions=[scheduled])


@pytest.mark.parametrize(
    ("obj", "state", "status"),
    [
        (pod("a"), "ok", "Running"),
        (pod("a", waiting="ContainerCreating"), "busy", "ContainerCreating"),
        (pod("a", waiting="CrashLoopBackOff"), "error", "CrashLoopBackOff"),
        (pod("a") | {"metadata": {"deletionTimestamp": LATER}}, "idle", "Terminating"),
        (pending("Unschedulable"), "warning", "Pending"),
        (pending("SchedulingGated"), "busy", "SchedulingGated"),
        (unready({"state": RUNNING}), "busy", "Running"),
        (unready({"state": RUNNING}, since=LATER), "warning", "Running"),
        (unready({"state": RUNNING, "restartCount": 1}), "warning", "Running"),
        (unready({"state": RUNNING, "ready": True}), "warning", "Running"),
        (unready({"state": {"terminated": {"exitCode": 137, "signal": 9}}}), "error", "Signal:9"),
        (unready(init=RUNNING, phase="Pending"), "busy", "Init:0/1"),
        (unready(init={"terminated": {"exitCode": 2}}), "error", "Init:ExitCode:2"),
        (unready(init={"waiting": {"reason": "ErrImagePull"}}), "error", "Init:ErrImagePull"),
        (unready(phase="Failed", reason="Evicted"), "error", "Evicted"),
        (
            unready({"state": {"terminated": {"reason": "Completed"}}}, phase="Succeeded"),
            "idle",
            "Completed",
        ),
    ],
)
def test_a_pod_has_a_state_and_the_same_status_as_in_kubectl(
    obj: Json, state: str, status: str
) -> None:
    assert (pod_states.state(typed(obj)), pod_states.status(typed(obj))) == (state, status)
    assert pod_columns.status(obj) == status


def changed(obj: Json, **spec: Any) -> Json:
    return obj | {"spec": obj["spec"] | spec}


STUCK = [{"type": "Progressing", "status": "False"}]
HALF_UPDATED = workload("StatefulSet", "a", 2, updatedReplicas=1)


@pytest.mark.parametrize(
    ("obj", "pods", "state"),
    [
        (workload("Deployment", "a", 2), {"ok": 2, "error": 1}, "ok"),
        (workload("Deployment", "a", 0), {}, "idle"),
        (workload("Deployment", "a", 2, readyReplicas=1), {"ok": 1, "busy": 1}, "busy"),
        (workload("Deployment", "a", 2, readyReplicas=1), {"ok": 1, "error": 1}, "warning"),
        (workload("Deployment", "a", 2, readyReplicas=0, conditions=STUCK), {}, "error"),
        (changed(workload("Deployment", "a", 2, updatedReplicas=0), paused=True), {}, "ok"),
        (HALF_UPDATED, {}, "busy"),
        (changed(HALF_UPDATED, updateStrategy={"type": "OnDelete"}), {}, "ok"),
        (changed(HALF_UPDATED, updateStrategy={"rollingUpdate": {"partition": 1}}), {}, "ok"),
        (workload("Job", "a"), {"ok": 1, "error": 1}, "ok"),
        (workload("Job", "a"), {"error": 1}, "warning"),
        (workload("Job", "a", conditions=[{"type": "Failed", "status": "True"}]), {}, "error"),
    ],
)
def test_a_workload_is_busy_until_it_is_ready_or_fails(obj: Json, pods: Any, state: str) -> None:
    assert states.of_workload(typed(obj), pods).state == state


def test_a_node_heartbeat_does_not_count_as_a_change() -> None:
    first = node("node-1")
    model = model_of(first)
    heartbeat = copy.deepcopy(first)
    heartbeat["metadata"]["resourceVersion"] = "2"
    heartbeat["status"]["conditions"][0]["lastHeartbeatTime"] = LATER
    assert not model.apply(typed(first), typed(heartbeat))
    assert model.apply(typed(heartbeat), typed(node("node-1", "False")))


def random_object(rng: random.Random) -> Json:
    name = rng.choice("abc")
    app = rng.choice("abc")
    deployment = workload("Deployment", app, readyReplicas=rng.randrange(2))
    owners = [deployment, replica_set(deployment, 1), replica_set(deployment, 2)]
    owners += [workload("ReplicaSet", f"{app}-1"), workload("StatefulSet", app)]
    pods = [
        pod(
            f"pod-{rng.randrange(12)}",
            rng.choice([None, tree("Shop", app), *owners[1:]]),
            waiting=rng.choice(["", "", "ContainerCreating", "ErrImagePull"]),
            labels={"app": app},
            node=rng.choice(["", *"abc"]),
        )
    ]
    others = [node(name, rng.choice(["True", "False"])), service(name, app), ingress(name, app)]
    return rng.choice([*owners, *others, *pods * 8])


@pytest.mark.core
@pytest.mark.parametrize("seed", range(5))
def test_incremental_updates_match_a_rebuilt_model_and_leak_nothing(seed: int) -> None:
    rng = random.Random(seed)
    model = model_of()
    existing: dict[str, Json] = {}
    for _ in range(150):
        obj = random_object(rng)
        if rng.random() < 0.3 and (old := existing.pop(obj["metadata"]["uid"], None)):
            model.apply(typed(old), None)
        else:
            existing[obj["metadata"]["uid"]] = obj
            put(model, obj)
        new = model_of(*existing.values())
        assert cluster_map(model, "", "", []) == cluster_map(new, "", "", [])
        assert health(model, "default", []) == health(new, "default", [])
    for old in existing.values():
        model.apply(typed(old), None)
    assert not any(vars(model.workloads).values())
    assert (model.pod_states(""), model.routes, model.nodes.rows()) == ({}, {}, [])


@pytest.mark.core
def test_ready_or_idle_objects_without_findings_count_as_healthy() -> None:
    model = model_of(node("a"), node("b", "False"), node("c", unschedulable=True))
    put(model, *application("web", 2), pod("new", waiting="ContainerCreating"))
    finding = Finding("error", "WrongTargetPort", "", (Ref.of(typed(service("web"))),))
    value = health(model, "", [finding] * (FINDINGS_MAX + 2))
    assert (len(value["findings"]), value["more"], value["unreadable"]) == (FINDINGS_MAX, 2, [])
    assert value["counts"] == {
        "nodes": {"total": 3, "healthy": 2},
        "workloads": {"total": 2, "healthy": 1},
        "pods": {"total": 3, "healthy": 2},
        "services": {"total": 1, "healthy": 0},
    }
    assert value["failing"] == ["nodes", "services"]
    assert health(model, "other", [])["counts"]["pods"] == {"total": 0, "healthy": 0}


def test_health_omits_counts_of_unreadable_kinds() -> None:
    model = model_of()
    model.set_readable(Node, [])
    model.set_readable(Service, ["other"])
    model.set_readable(Pod, ["default"])
    value = health(model, "default", [])
    assert (sorted(value["counts"]), value["unreadable"]) == (
        ["pods", "workloads"],
        ["nodes", "services"],
    )
