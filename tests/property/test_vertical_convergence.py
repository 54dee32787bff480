"""Despite faults, the VPA applies its recommendation to all pods and keeps enough ready."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.apps_v1 import ReplicaSet
from pybernetes.api.autoscaling_k8s_io_v1 import (
    VerticalPodAutoscaler,
    VerticalPodAutoscalerCheckpoint,
)
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.resource import Json
from pybernetes.rules import vertical_scaling
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.autoscaling import vertical
from pybernetes.services.controller.core.autoscaling.checkpoints import StoredCheckpoints
from pybernetes.services.controller.core.autoscaling.recommender import Usage
from tests.support.controller_world import (
    ROUNDS_MAX,
    Faults,
    Loop,
    View,
    World,
    reconcile_replicaset,
)

RECOMMENDED = {"cpu": "25m", "memory": "262144k"}
FAULTS = st.builds(
    Faults,
    st.lists(st.integers(0, 4), max_size=30),
    st.lists(st.integers(0, 6), max_size=30),
)


class WorldWithAdmission(World):
    """Applies the VPA recommendation to new pods, as admission does."""

    def create(self, kind: type[Any], tree: Json) -> None:
        """Set a pod's recommended resources, then store the object."""
        vpa = self.objects.get((VerticalPodAutoscaler.resource.plural, "web"))
        if kind is Pod and vpa is not None:
            (container,) = tree["spec"]["containers"]
            recommended = vertical_scaling.resources_of(container, vpa)
            container = {**container, "resources": recommended or container["resources"]}
            tree = {**tree, "spec": {**tree["spec"], "containers": [container]}}
        super().create(kind, tree)


def reconcile_vpa(view: View, vpa: VerticalPodAutoscaler) -> Iterator[Action]:
    idle = Usage()
    for day in range(30):  # a long usage history narrows the recommendation bounds
        idle = idle.with_cpu(0.0, view.now + timedelta(days=day))
    active_pods = [pod for pod in view.all(Pod) if pods.is_active(pod)]
    checkpoints = {
        each.spec.container_name: each for each in view.all(VerticalPodAutoscalerCheckpoint)
    }
    return vertical.reconcile(
        vertical.Observed(
            vpa=vpa,
            error="",
            pods=active_pods,
            replicas=view.one(ReplicaSet, "web").spec.replicas,
            usage={"c": Usage(idle.cpu, idle.memory, idle.first, idle.last, 30 * 24 * 60)},
            checkpoints=StoredCheckpoints(checkpoints, timedelta(days=1)),
            ranges=(),
            period_s=60,
            now=view.now,
        )
    )


def world_of(replicas: int, mode: str) -> WorldWithAdmission:
    world = WorldWithAdmission(
        (Loop(VerticalPodAutoscaler, reconcile_vpa), Loop(ReplicaSet, reconcile_replicaset))
    )
    container = {"name": "c", "image": "v1", "resources": {"requests": {"cpu": "1"}}}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}}
    selector = {"matchLabels": {"app": "web"}}
    spec = {"replicas": replicas, "selector": selector, "template": template}
    world.create(ReplicaSet, {"metadata": {"name": "web"}, "spec": spec})
    for _ in range(3):
        world.round()
        world.nodes(world)
    policy = {"updateMode": mode}
    world.create(
        VerticalPodAutoscaler, {"metadata": {"name": "web"}, "spec": {"updatePolicy": policy}}
    )
    return world


@pytest.mark.core
@settings(max_examples=40, deadline=None)
@given(st.integers(2, 6), st.sampled_from(["Recreate", "InPlaceOrRecreate"]), FAULTS)
def test_vpa_applies_its_recommendation_and_keeps_enough_pods_ready(
    replicas: int, mode: str, faults: Faults
) -> None:
    world = world_of(replicas, mode)
    before = {pod.metadata.uid for pod in world.all(Pod)}
    assert len(before) == replicas
    for _ in range(ROUNDS_MAX):
        world.now += timedelta(seconds=1)
        writes = world.round(faults)
        running = [pod for pod in world.all(Pod) if pods.is_active(pod) and pods.is_ready(pod)]
        assert len(running) >= replicas - max(1, replicas // 2)
        if writes + world.nodes(world) == 0:
            break
    world.settle()
    assert world.round() == 0
    all_pods = world.all(Pod)
    assert [pod.spec.containers[0].resources.requests for pod in all_pods] == [
        RECOMMENDED
    ] * replicas
    is_in_place = mode == "InPlaceOrRecreate"
    assert ({pod.metadata.uid for pod in all_pods} == before) == is_in_place
