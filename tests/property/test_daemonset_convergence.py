"""DaemonSets converge despite faults and respect their rolling update limits."""

from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.apps_v1 import ControllerRevision, DaemonSet
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery.resource import Json
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.workloads import daemonset, daemonset_rollout, history
from pybernetes.services.controller.core.workloads.daemonset_failures import Failures
from pybernetes.services.controller.core.workloads.daemonset_nodes import target_node
from tests.support.controller_world import ROUNDS_MAX, Faults, Loop, View, World, ready_nodes

TAINTS = {"NoSchedule", "NoExecute"}


def loop() -> Loop:
    failures = Failures()

    def spread(view: View, owner: DaemonSet) -> Iterator[Action]:
        all_pods = tuple(view.all(Pod))
        failed = [pod for pod in all_pods if pod.status.phase == "Failed"]
        return daemonset.reconcile(
            daemonset.Observed(
                owner=owner,
                nodes=tuple(view.all(Node)),
                pods=all_pods,
                revisions=tuple(view.all(ControllerRevision)),
                colliding_revision=view.get(ControllerRevision, history.name_of(owner)),
                replaceable=failures.due(owner, failed, view.now),
                now=view.now,
            )
        )

    return Loop(DaemonSet, spread)


def bind_and_run(world: World) -> int:
    """Bind each pod to its target node and run it; remove pods whose node no longer exists."""
    changed = 0
    for pod in world.all(Pod):
        name = target_node(pod)
        node = world.get(Node, name or "")
        if not pod.spec.node_name and node is not None:
            world.edit(Pod, pod.metadata.name, {"spec": {"nodeName": name}})
            changed += 1
        elif pod.spec.node_name and node is None:
            changed += world.finish_termination(pod)
    return changed + ready_nodes(world)


def world_of(nodes: int, strategy: Json) -> World:
    world = World((loop(),), bind_and_run)
    for number in range(nodes):
        world.create(Node, {"metadata": {"name": f"n{number}"}})
    template = {
        "metadata": {"labels": {"app": "agent"}},
        "spec": {"containers": [{"name": "c", "image": "v1"}]},
    }
    spec = {
        "selector": {"matchLabels": {"app": "agent"}},
        "updateStrategy": strategy,
        "revisionHistoryLimit": 1,
        "template": template,
    }
    world.create(DaemonSet, {"metadata": {"name": "agent"}, "spec": spec})
    return world


def image(name: str) -> Callable[[World], None]:
    template = {"spec": {"containers": [{"name": "c", "image": name}]}}
    return lambda world: world.edit(DaemonSet, "agent", {"spec": {"template": template}})


def taint(number: int, effect: str) -> Callable[[World], None]:
    """Return an edit that sets or clears a node's taint, creating the node if necessary."""
    taints = [{"key": "full", "effect": effect}] if effect else None

    def change(world: World) -> None:
        if world.get(Node, f"n{number}") is None:
            world.create(Node, {"metadata": {"name": f"n{number}"}})
        world.edit(Node, f"n{number}", {"spec": {"taints": taints}})

    return change


def remove(number: int) -> Callable[[World], None]:
    def change(world: World) -> None:
        if world.get(Node, f"n{number}") is not None:
            world.delete(Node, f"n{number}")

    return change


EDITS = st.one_of(
    st.sampled_from(["v1", "v2", "v3"]).map(image),
    st.builds(taint, st.integers(0, 4), st.sampled_from(["", "NoSchedule", "NoExecute"])),
    st.integers(0, 4).map(remove),
)
BOUNDS = st.one_of(st.integers(0, 3), st.sampled_from(["0%", "30%", "100%"]))
ROLLING = st.one_of(
    st.builds(lambda most: {"maxUnavailable": most, "maxSurge": 0}, BOUNDS),
    st.builds(lambda most: {"maxUnavailable": 0, "maxSurge": most}, BOUNDS),
).map(lambda bounds: {"type": "RollingUpdate", "rollingUpdate": bounds})
CRASHES = st.lists(st.integers(0, 4), max_size=30)
FAULTS = st.builds(Faults, CRASHES, st.lists(st.integers(0, 6), max_size=30))


def final_state(world: World) -> Any:
    """Return the state that must be equal with and without faults; tainted nodes are ignored."""
    eligible = {
        node.metadata.name
        for node in world.all(Node)
        if not TAINTS & {taint.effect for taint in node.spec.taints}
    }
    running = sorted((target_node(pod), pod.spec.containers[0].image) for pod in world.all(Pod))
    status = world.one(DaemonSet, "agent").status
    assert status.number_available == status.desired_number_scheduled == len(eligible)
    assert status.updated_number_scheduled == len(eligible)
    assert {name for name, _ in running} >= eligible
    assert len({name for name, _ in running}) == len(running)
    return [each for each in running if each[0] in eligible]


@pytest.mark.core
@settings(max_examples=120, deadline=None)
@given(st.integers(0, 4), ROLLING, st.lists(EDITS, max_size=4), FAULTS)
def test_daemonset_converges_despite_faults(
    nodes: int, strategy: Json, edits: list[Callable[[World], None]], faults: Faults
) -> None:
    baseline = world_of(nodes, strategy)
    faulty = world_of(nodes, strategy)
    for world in (baseline, faulty):
        world.settle(faults if world is faulty else None)
        for edit in edits:
            edit(world)
            world.settle(faults if world is faulty else None)
        world.settle()
        assert world.round() == 0
        current, *old = reversed(history.in_order(world.all(ControllerRevision)))
        owner = world.one(DaemonSet, "agent")
        assert history.template_of(current) == owner.spec.template
        in_use = {pod.metadata.labels[history.POD_HASH] for pod in world.all(Pod)}
        assert (
            len([each for each in old if each.metadata.labels[history.POD_HASH] not in in_use]) <= 1
        )
    assert final_state(baseline) == final_state(faulty)


@pytest.mark.core
@settings(max_examples=80, deadline=None)
@given(st.integers(1, 5), ROLLING, CRASHES)
def test_rolling_update_respects_max_surge_and_max_unavailable(
    nodes: int, strategy: Json, crashes: list[int]
) -> None:
    world = world_of(nodes, strategy)
    world.settle()
    image("v2")(world)
    faults = Faults(crashes)
    for _ in range(ROUNDS_MAX):
        world.now += timedelta(seconds=1)
        writes = world.round(faults)
        owner = world.one(DaemonSet, "agent")
        surge = daemonset_rollout.max_surge(owner, nodes)
        active = [pod for pod in world.all(Pod) if pods.is_active(pod)]
        serving = {target_node(pod) for pod in active if pods.is_ready(pod)}
        missing = 0 if surge else daemonset_rollout.max_unavailable(owner, nodes)
        assert len(serving) >= nodes - missing
        assert len(active) <= nodes + surge
        if writes + world.nodes(world) == 0:
            break
    assert {pod.spec.containers[0].image for pod in world.all(Pod)} == {"v2"}
