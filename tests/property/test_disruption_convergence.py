"""PDBs hold despite faults: permitted evictions never drop below desiredHealthy."""

from collections.abc import Iterator
from datetime import timedelta
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.apps_v1 import ReplicaSet
from pybernetes.api.core_v1 import Pod
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.machinery import labels
from pybernetes.machinery.errors import TooManyRequests
from pybernetes.services.apiserver.core.writing import disruption as eviction
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.ownership import controller_of
from pybernetes.services.controller.core.policy import disruption
from tests.support.controller_world import Faults, Loop, View, World, reconcile_replicaset

BUDGETS = PodDisruptionBudget.resource


def reconcile_pdb(view: View, budget: PodDisruptionBudget) -> Iterator[Action]:
    matching = labels.from_label_selector(budget.spec.selector)
    matching_pods = tuple(pod for pod in view.all(Pod) if matching.matches(pod.metadata.labels))
    scales: dict[str, int | str] = {
        rs.metadata.uid: rs.spec.replicas or 0 for rs in view.all(ReplicaSet)
    }
    return disruption.reconcile(disruption.Observed(budget, matching_pods, scales, view.now))


def reset_stale_condition(view: View, pod: Pod) -> Iterator[Action]:
    return disruption.reconcile(disruption.DisruptedPod(pod, view.now))


def world_of(replicas: int, threshold: dict[str, Any]) -> World:
    loops = (
        Loop(ReplicaSet, reconcile_replicaset),
        Loop(PodDisruptionBudget, reconcile_pdb),
        Loop(Pod, reset_stale_condition),
    )
    world = World(loops)
    selector = {"matchLabels": {"app": "web"}}
    template = {
        "metadata": {"labels": {"app": "web"}},
        "spec": {"containers": [{"name": "c", "image": "v1"}]},
    }
    spec = {"replicas": replicas, "selector": selector, "template": template}
    world.create(ReplicaSet, {"metadata": {"name": "web"}, "spec": spec})
    budget = {"metadata": {"name": "guard"}, "spec": {"selector": selector, **threshold}}
    world.create(PodDisruptionBudget, budget)
    world.settle()
    return world


def evict(world: World, pod: Pod, *, is_lost: bool) -> bool:
    """Evict a pod as the API server does; with `is_lost`, crash before deleting the pod."""
    name = pod.metadata.name
    tree = world.objects[BUDGETS.plural, "guard"]
    try:
        spent = eviction.spend(tree, name, world.now, BUDGETS)
    except TooManyRequests:
        return False
    world.edit(PodDisruptionBudget, "guard", {"status": spent["status"]}, status=True)
    if not is_lost:
        world.delete(Pod, name)
    return True


THRESHOLDS = st.one_of(
    st.builds(lambda n: {"minAvailable": n}, st.integers(0, 5)),
    st.builds(lambda n: {"maxUnavailable": n}, st.integers(0, 3)),
    st.sampled_from(["0%", "30%", "50%", "100%"]).map(lambda n: {"minAvailable": n}),
    st.sampled_from(["0%", "30%", "50%", "100%"]).map(lambda n: {"maxUnavailable": n}),
)
STEPS = st.lists(st.tuples(st.booleans(), st.booleans()), min_size=1, max_size=8)
"""Per step: whether evictions are interrupted, and whether nodes start and stop pods."""
FAULTS = st.builds(
    lambda crashes, seed: Faults(crashes, lags(Random(seed))),
    st.lists(st.integers(0, 4), max_size=30),
    st.integers(0, 10_000),
)


def lags(rng: Random) -> list[int]:
    """Return a long sequence of frequent cache lags, so that rare combinations occur."""
    return rng.choices((0, 1, 3, 6), (3, 1, 2, 1), k=80)


@pytest.mark.core
@settings(max_examples=150, deadline=None)
@given(st.integers(1, 5), THRESHOLDS, FAULTS, STEPS)
def test_evictions_never_violate_the_pdb(
    replicas: int, threshold: dict[str, Any], faults: Faults, steps: list[tuple[bool, bool]]
) -> None:
    world = world_of(replicas, threshold)
    desired = world.one(PodDisruptionBudget, "guard").status.desired_healthy
    for is_lost, nodes_act in steps:
        for pod in filter(pods.is_active, world.all(Pod)):
            if pods.is_ready(pod) and evict(world, pod, is_lost=is_lost):
                serving = sum(map(pods.is_ready, filter(pods.is_active, world.all(Pod))))
                assert serving >= desired
        world.now += timedelta(seconds=1)
        world.round(faults)
        if nodes_act:
            world.nodes(world)
    world.now += disruption.DELETION_TIMEOUT
    world.settle(faults)
    world.settle()
    assert world.round() == 0
    status = world.one(PodDisruptionBudget, "guard").status
    assert (status.current_healthy, status.desired_healthy) == (replicas, desired)
    assert status.disruptions_allowed == max(replicas - desired, 0)
    assert status.disrupted_pods == {}


@pytest.mark.core
@settings(max_examples=50, deadline=None)
@given(FAULTS)
def test_stale_disruption_target_condition_is_reset(faults: Faults) -> None:
    world = world_of(1, {"minAvailable": 1})
    [pod] = world.all(Pod)
    tree = world.objects[Pod.resource.plural, pod.metadata.name]
    marked = eviction.with_disruption_target(tree, {}, Pod.resource, world.now)
    world.edit(Pod, pod.metadata.name, {"status": marked["status"]}, status=True)
    world.settle(faults)
    assert disruption.stale_at(world.one(Pod, pod.metadata.name)) is not None
    world.now += disruption.STALE_AFTER
    world.settle(faults)
    condition = pods.condition(world.one(Pod, pod.metadata.name), disruption.DISRUPTION_TARGET)
    assert condition is not None
    assert (condition.status, condition.reason) == ("False", "")
    assert controller_of(world.one(Pod, pod.metadata.name).metadata) is not None
