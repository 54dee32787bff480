"""A bad release of each kind is rolled back once per attempt, despite crashes and stale caches."""

import json
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.apps_v1 import (
    ControllerRevision,
    DaemonSet,
    Deployment,
    ReplicaSet,
    StatefulSet,
)
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.contracts import auto_rollback
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.workloads import (
    daemonset,
    daemonset_nodes,
    deployment,
    history,
    replicaset,
    rollback,
    rollback_actions,
    rollback_kinds,
    statefulset,
)
from pybernetes.services.controller.core.workloads.rollback_inputs import LookupNeeded
from tests.support.controller_world import Faults, Loop, View, World

KINDS = pytest.mark.parametrize("kind", [Deployment, StatefulSet, DaemonSet])
CRASHING = {
    "name": "c",
    "restartCount": 2,
    "state": {"waiting": {"reason": "CrashLoopBackOff"}},
    "lastState": {"terminated": {"exitCode": 1}},
}


def reconcile(view: View, owner: Any) -> Iterator[Action]:
    members = tuple(view.all(Pod))
    nodes = tuple(view.all(Node))
    now = view.now
    observed: Any
    if isinstance(owner, Deployment):
        colliding = view.get(ReplicaSet, deployment.new_name(owner))
        observed = deployment.Observed(owner, tuple(view.all(ReplicaSet)), colliding, members, now)
        roll: Any = deployment.reconcile
    else:
        revisions = tuple(view.all(ControllerRevision))
        colliding = view.get(ControllerRevision, history.name_of(owner))
        if isinstance(owner, StatefulSet):
            observed = statefulset.Observed(owner, members, revisions, colliding, {}, now)
            roll = statefulset.reconcile
        else:
            observed = daemonset.Observed(owner, nodes, members, revisions, colliding, {}, now)
            roll = daemonset.reconcile
    by_name = {node.metadata.name: node for node in nodes}
    annotations = owner.metadata.annotations
    translated = rollback_kinds.translate(observed, annotations, by_name, is_refused=False)
    while True:
        try:
            step = rollback.advance(translated, auto_rollback.state_of(annotations))
        except LookupNeeded as dry_run:
            translated.inputs.dry_runs.append((dry_run.request, None))
        else:
            return rollback_actions.reconcile(
                translated, step, lambda each: roll(replace(observed, owner=each))
            )


def reconcile_set(view: View, owner: ReplicaSet) -> Iterator[Action]:
    return replicaset.reconcile(replicaset.Observed(owner, tuple(view.all(Pod)), (), view.now))


def image_of(pod: Any) -> str:
    return str(pod.spec.containers[0].image)


def crash(world: World, pod: Pod) -> None:
    world.set_pod_status(pod, phase="Running", ready=False, containerStatuses=[CRASHING])


def run_pods(world: World) -> int:
    """Bind and start the pods; the image `bad` crashes."""
    before = world.revision
    for pod in world.all(Pod):
        if pod.metadata.deletion_timestamp is not None:
            world.finish_termination(pod)
        elif not pod.spec.node_name:
            node = daemonset_nodes.target_node(pod) or "a"
            world.edit(Pod, pod.metadata.name, {"spec": {"nodeName": node}})
            if image_of(pod) == "bad":
                crash(world, pod)
            else:
                world.set_pod_status(pod, phase="Running", ready=True)
    return world.revision - before


def running(kind: type[Any], image: str = "v1") -> World:
    world = World((Loop(kind, reconcile), Loop(ReplicaSet, reconcile_set)), run_pods)
    for name in "ab":
        status = {"conditions": [{"type": "Ready", "status": "True"}]}
        world.create(Node, {"metadata": {"name": name}, "status": status})
    spec = {
        "replicas": 2,
        "revisionHistoryLimit": 0,
        "progressDeadlineSeconds": 600,
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}},
        "selector": {"matchLabels": {"app": "web"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c", "image": image}]},
        },
    }
    metadata = {"name": "web", "annotations": {auto_rollback.ENABLED: "true"}}
    world.create(kind, {"metadata": metadata, "spec": spec})
    world.settle()
    return world


def release(world: World, kind: type[Any], image: str, faults: Faults | None = None) -> None:
    template = {"spec": {"containers": [{"name": "c", "image": image}]}}
    world.edit(kind, "web", {"spec": {"template": template}})
    world.settle(faults)


def outcome(world: World, kind: type[Any]) -> tuple[str, list[str], int]:
    """Return the spec's image, those of the ready pods, and the number of rollbacks."""
    owner = world.one(kind, "web")
    ready = [image_of(pod) for pod in world.all(Pod) if pods.is_ready(pod)]
    state = auto_rollback.state_of(owner.metadata.annotations)
    return image_of(owner.spec.template), ready, state.rollbacks


@pytest.mark.core
@KINDS
@settings(max_examples=12, deadline=None, derandomize=True)
@given(st.lists(st.integers(0, 2), max_size=20), st.lists(st.integers(0, 4), max_size=30))
def test_a_bad_release_is_tried_twice_and_then_waits(kind, crashes, lags):
    world = running(kind)
    release(world, kind, "bad", Faults(crashes, lags))
    assert outcome(world, kind) == ("v1", ["v1", "v1"], 1)
    assert len(world.all(Pod)) == 2

    release(world, kind, "bad", Faults(crashes, lags))
    assert outcome(world, kind) == ("v1", ["v1", "v1"], 2)

    release(world, kind, "bad", Faults(crashes, lags))
    assert outcome(world, kind) == ("bad", ["v1", "v1"], 2)
    assert auto_rollback.is_rejected(world.one(kind, "web").status.conditions)

    release(world, kind, "v2", Faults(crashes, lags))
    assert outcome(world, kind) == ("v2", ["v2", "v2"], 2)


@pytest.mark.sampled
@KINDS
@pytest.mark.parametrize(
    ("minutes", "expected"), [(4, ("v1", ["v1", "v1"], 1)), (6, ("v2", [], 0))]
)
def test_a_completed_revision_can_fail_only_within_its_window(kind, minutes, expected):
    world = running(kind)
    release(world, kind, "v2")
    world.now += timedelta(minutes=minutes)
    world.settle()
    assert outcome(world, kind) == ("v2", ["v2", "v2"], 0)
    for pod in world.all(Pod):
        crash(world, pod)
    world.settle()
    assert outcome(world, kind) == expected


@KINDS
def test_it_returns_to_the_last_revision_that_was_fully_available(kind):
    world = running(kind)
    release(world, kind, "v2")
    release(world, kind, "bad")
    assert outcome(world, kind) == ("v2", ["v2", "v2"], 1)


@KINDS
def test_a_record_of_data_format_4_keeps_its_good_revision_and_count(kind):
    world = running(kind)
    for _ in range(3):
        release(world, kind, "bad")
    state = auto_rollback.state_of(world.one(kind, "web").metadata.annotations)
    failure = {"reason": "CrashLoopBackOff", "message": "it exits", "pod": "a", "container": "c"}
    last = {"revision": state.last.revision, "failure": failure, "generation": 2}
    record = {"good": state.good, "rejected": state.rejected[:1], "last": last, "rollbacks": 7}
    annotations = {auto_rollback.STATE: json.dumps(record)}
    world.edit(kind, "web", {"metadata": {"annotations": annotations}})
    world.settle()
    assert outcome(world, kind) == ("v1", ["v1", "v1"], 8)


@KINDS
def test_a_first_revision_is_left_alone(kind):
    world = running(kind, "bad")
    assert outcome(world, kind) == ("bad", [], 0)
    assert {image_of(pod) for pod in world.all(Pod)} == {"bad"}


@KINDS
def test_a_change_between_the_rejection_and_the_restore_is_kept(kind):
    world = running(kind)
    template = {"spec": {"containers": [{"name": "c", "image": "bad"}]}}
    world.edit(kind, "web", {"spec": {"template": template}})
    while not outcome(world, kind)[2]:
        assert world.round() + run_pods(world)
    release(world, kind, "v2", Faults(lags=[1] * 5))
    assert outcome(world, kind) == ("v2", ["v2", "v2"], 1)


def test_a_paused_rollout_is_rolled_back_only_when_it_is_resumed():
    world = running(Deployment)
    release(world, Deployment, "v2")
    world.edit(Deployment, "web", {"spec": {"paused": True}})
    for pod in world.all(Pod):
        crash(world, pod)
    world.settle()
    assert outcome(world, Deployment) == ("v2", [], 0)
    world.edit(Deployment, "web", {"spec": {"paused": False}})
    world.settle()
    assert outcome(world, Deployment) == ("v1", ["v1", "v1"], 1)
