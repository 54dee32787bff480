"""An HPA converges to the replica count for the load despite crashes and stale caches."""

import math
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import Pod
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.autoscaling import horizontal
from pybernetes.services.controller.core.autoscaling.behavior import History
from pybernetes.services.controller.core.autoscaling.metrics import Reading
from pybernetes.services.controller.core.autoscaling.replicas import ReadinessDelays, Sample
from pybernetes.services.controller.core.autoscaling.targets import scale_type
from pybernetes.services.controller.core.workloads import deployment
from tests.support.controller_world import Faults, Loop, View, World, reconcile_replicaset

TARGET_MILLI = 1_000
RULES = horizontal.Settings(15, 0, 0.1, ReadinessDelays(0, 0))
FAULTS = st.builds(
    Faults,
    st.lists(st.integers(0, 4), max_size=30),
    st.lists(st.integers(0, 6), max_size=30),
)


class Autoscaling:
    """The HPA controller, with a load shared evenly by all ready pods."""

    def __init__(self, load_milli: int) -> None:
        self.load_milli = load_milli
        self.truth = World(())
        """The authoritative state: the scale subresource is read from the server, not a cache."""
        self._history = History()

    def __call__(self, view: View, hpa: HorizontalPodAutoscaler) -> Iterator[Action]:
        web: Deployment = self.truth.one(Deployment, "web")
        replicas = web.spec.replicas or 0
        tree = {
            "metadata": {"name": "web", "uid": web.metadata.uid},
            "spec": {"replicas": replicas},
            "status": {"replicas": web.status.replicas, "selector": "app=web"},
        }
        pods = [pod for pod in view.all(Pod) if pod.metadata.deletion_timestamp is None]
        ready = [pod.metadata.name for pod in pods if pod.status.phase == "Running"]
        each = self.load_milli // max(1, len(ready))
        readings = [Reading({name: Sample(each, view.now, 0) for name in ready})]
        self._history = yield from horizontal.reconcile(
            horizontal.Observed(
                hpa=hpa,
                scale=msgspec.convert(tree, scale_type(Deployment.resource)),
                error="",
                pods=pods,
                selecting_hpas=["default/web"],
                readings=readings,
                history=self._history,
                settings=RULES,
                now=view.now,
            )
        )


def reconcile_deployment(view: View, owner: Deployment) -> Iterator[Action]:
    sets = tuple(view.all(ReplicaSet))
    occupant = view.get(ReplicaSet, deployment.new_name(owner))
    return deployment.reconcile(deployment.Observed(owner, sets, occupant, (), view.now))


WEB: dict[str, Any] = {
    "metadata": {"name": "web"},
    "spec": {
        "replicas": 1,
        "selector": {"matchLabels": {"app": "web"}},
        "strategy": {"type": "RollingUpdate"},
        "progressDeadlineSeconds": 600,
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c", "image": "v1"}]},
        },
    },
}
QPS = {
    "type": "Pods",
    "pods": {"metric": {"name": "qps"}, "target": {"type": "AverageValue", "averageValue": "1"}},
}


@pytest.mark.core
@settings(max_examples=40, deadline=None)
@given(st.lists(st.integers(0, 12_000), min_size=1, max_size=3), st.integers(1, 4), FAULTS)
def test_replica_count_follows_the_load(
    loads: list[int], min_replicas: int, faults: Faults
) -> None:
    autoscaling = Autoscaling(0)
    loops = (
        Loop(HorizontalPodAutoscaler, autoscaling),
        Loop(Deployment, reconcile_deployment),
        Loop(ReplicaSet, reconcile_replicaset),
    )
    world = autoscaling.truth = World(loops)
    world.create(Deployment, WEB)
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    spec = {
        "scaleTargetRef": target,
        "minReplicas": min_replicas,
        "maxReplicas": 8,
        "metrics": [QPS],
    }
    world.create(HorizontalPodAutoscaler, {"metadata": {"name": "web"}, "spec": spec})
    for load in loads:
        autoscaling.load_milli = load
        world.settle(faults)
        world.settle()
        assert world.round() == 0
        replicas = world.one(Deployment, "web").spec.replicas
        assert len(world.all(Pod)) == replicas
        desired = min(8, max(min_replicas, math.ceil(load / TARGET_MILLI)))
        is_within_tolerance = 0.9 <= load / TARGET_MILLI / replicas <= 1.1
        assert replicas == desired or (is_within_tolerance and min_replicas <= replicas <= 8)
