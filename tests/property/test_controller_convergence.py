"""Deployments converge to the same state despite controller crashes and stale caches."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.api.core_v1 import Pod
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.garbage import garbage
from pybernetes.services.controller.core.garbage.garbage import Owner
from pybernetes.services.controller.core.workloads import deployment, rollout
from tests.support.controller_world import (
    ROUNDS_MAX,
    Faults,
    Loop,
    View,
    World,
    reconcile_replicaset,
)


def reconcile_deployment(view: View, owner: Deployment) -> Iterator[Action]:
    sets = tuple(view.all(ReplicaSet))
    occupant = view.get(ReplicaSet, deployment.new_name(owner))
    all_pods = tuple(view.all(Pod))
    return deployment.reconcile(deployment.Observed(owner, sets, occupant, all_pods, view.now))


def collect_garbage(view: View, pod: Pod) -> Iterator[Action]:
    """Act as the garbage collector, which looks up uncached owners on the API server."""
    uids = {rs.metadata.uid for rs in view.all(ReplicaSet)}
    owners = tuple(
        Owner.SOLID if ref.uid in uids else Owner.ABSENT for ref in pod.metadata.owner_references
    )
    return garbage.reconcile(garbage.Observed(pod, owners, ()))


def world_of(tree: dict[str, Any]) -> World:
    world = World(
        (
            Loop(Deployment, reconcile_deployment),
            Loop(ReplicaSet, reconcile_replicaset),
            Loop(Pod, collect_garbage),
        )
    )
    world.create(Deployment, tree)
    return world


def final_state(world: World) -> Any:
    """Return the state that must be equal with and without faults."""
    web = world.one(Deployment, "web")
    status = msgspec.structs.replace(web.status, conditions=())
    sizes = sorted((rs.metadata.name, rs.spec.replicas) for rs in world.all(ReplicaSet))
    images = sorted(pod.spec.containers[0].image for pod in world.all(Pod))
    conditions = sorted((condition.type, condition.status) for condition in web.status.conditions)
    return sizes, images, msgspec.structs.replace(status, observed_generation=0), conditions


def web(replicas: int, strategy: dict[str, Any]) -> dict[str, Any]:
    return {
        "metadata": {"name": "web"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "strategy": strategy,
            "progressDeadlineSeconds": 600,
            "revisionHistoryLimit": 2,
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "c", "image": "v1"}]},
            },
        },
    }


def image(name: str) -> dict[str, Any]:
    return {"spec": {"template": {"spec": {"containers": [{"name": "c", "image": name}]}}}}


EDITS = st.one_of(
    st.sampled_from(["v1", "v2", "v3"]).map(image),
    st.integers(0, 5).map(lambda n: {"spec": {"replicas": n}}),
)
BOUNDS = st.one_of(st.integers(0, 3), st.sampled_from(["0%", "25%", "50%", "100%"]))
STRATEGIES = st.one_of(
    st.just({"type": "Recreate"}),
    st.builds(
        lambda surge, missing: {
            "type": "RollingUpdate",
            "rollingUpdate": {"maxSurge": surge, "maxUnavailable": missing},
        },
        BOUNDS,
        BOUNDS,
    ),
)
CRASHES = st.lists(st.integers(0, 4), max_size=40)
FAULTS = st.builds(Faults, CRASHES, st.lists(st.integers(0, 6), max_size=40))


@pytest.mark.core
@settings(max_examples=150, deadline=None)
@given(st.integers(0, 5), STRATEGIES, st.lists(EDITS, max_size=3), FAULTS)
def test_deployment_converges_despite_faults(
    replicas: int, strategy: dict[str, Any], edits: list[dict[str, Any]], faults: Faults
) -> None:
    baseline = world_of(web(replicas, strategy))
    faulty = world_of(web(replicas, strategy))
    for world in (baseline, faulty):
        for edit in [{}, *edits]:
            world.edit(Deployment, "web", edit)
            world.settle(faults if world is faulty else None)
        world.settle()
        assert world.round() == 0
    assert final_state(baseline) == final_state(faulty)
    spec = faulty.one(Deployment, "web").spec
    assert [pod.spec for pod in faulty.all(Pod)] == [spec.template.spec] * spec.replicas


@pytest.mark.core
@settings(max_examples=100, deadline=None)
@given(st.integers(1, 6), STRATEGIES.filter(lambda s: s["type"] != "Recreate"), CRASHES)
def test_rolling_update_respects_max_surge_and_max_unavailable(
    replicas: int, strategy: dict[str, Any], crashes: list[int]
) -> None:
    world = world_of(web(replicas, strategy))
    world.settle()
    world.edit(Deployment, "web", image("v2"))
    faults = Faults(crashes)
    for _ in range(ROUNDS_MAX):
        world.now += timedelta(seconds=1)
        writes = world.round(faults)
        owner = world.one(Deployment, "web")
        all_pods = world.all(Pod)
        minimum = rollout.replicas(owner) - rollout.max_unavailable(owner)
        desired = [each.spec.replicas or 0 for each in world.all(ReplicaSet)]
        assert sum(desired) <= rollout.max_replicas(owner)  # pod counts follow the ReplicaSet sizes
        assert sum(map(pods.is_ready, filter(pods.is_active, all_pods))) >= minimum
        if writes + world.nodes(world) == 0:
            break
    assert {pod.spec.containers[0].image for pod in world.all(Pod)} == {"v2"}


@pytest.mark.core
@settings(max_examples=100, deadline=None)
@given(st.integers(1, 6), FAULTS)
def test_rollout_that_never_becomes_ready_stalls_and_rolls_back(
    replicas: int, faults: Faults
) -> None:
    world = world_of(web(replicas, {"type": "RollingUpdate"}))
    world.settle()
    world.edit(Deployment, "web", image("broken"))
    world.settle(faults)
    owner = world.one(Deployment, "web")
    minimum = rollout.replicas(owner) - rollout.max_unavailable(owner)
    assert sum(map(pods.is_ready, world.all(Pod))) >= minimum
    world.now += timedelta(seconds=700)
    world.settle()
    assert reason(world, "Progressing") == "ProgressDeadlineExceeded"
    world.edit(Deployment, "web", image("v1"))
    world.settle(faults)
    world.settle()
    assert [pod.spec.containers[0].image for pod in world.all(Pod)] == ["v1"] * replicas
    assert world.one(Deployment, "web").metadata.annotations == {
        "deployment.kubernetes.io/revision": "3"
    }
    assert reason(world, "Progressing") == "NewReplicaSetAvailable"


def reason(world: World, type_: str) -> str:
    owner: Deployment = world.one(Deployment, "web")
    conditions = owner.status.conditions
    return next(condition.reason for condition in conditions if condition.type == type_)
