"""When quota rejects pods, the owner reports FailedCreate and recovers once quota is raised."""

from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.apps_v1 import ReplicaSet
from pybernetes.api.core_v1 import Pod, ReplicationController
from pybernetes.machinery.resource import Json
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.workloads import replicaset
from tests.support.controller_world import Conflict, Faults, Loop, View, World

ROUNDS = 12
FAULTS = st.builds(
    Faults, st.lists(st.integers(0, 4), max_size=8), st.lists(st.integers(0, 6), max_size=8)
)


class Quota(World):
    """A simulated cluster that admits at most `room` pods."""

    room = 0
    refusal = ""

    def create(self, kind: type[Any], tree: Json) -> None:
        """Reject pods over the limit, as a ResourceQuota does."""
        if kind is Pod and len(self.all(Pod)) >= self.room:
            self.refusal = "exceeded quota"
            raise Conflict(self.refusal)
        super().create(kind, tree)


def world_of(kind: type[Any], replicas: int) -> Quota:
    def replicate(view: View, owner: Any) -> Iterator[Action]:
        refusal = world.refusal
        world.refusal = ""
        pods = tuple(view.all(Pod))
        return replicaset.reconcile(replicaset.Observed(owner, pods, (), view.now, refusal))

    world = Quota((Loop(kind, replicate),))
    selector: Json = {"app": "web"}
    spec = {
        "replicas": replicas,
        "selector": {"matchLabels": selector} if kind is ReplicaSet else selector,
        "template": {"metadata": {"labels": selector}, "spec": {"containers": [{"name": "c"}]}},
    }
    world.create(kind, {"metadata": {"name": "web"}, "spec": spec})
    return world


@pytest.mark.sampled
@pytest.mark.parametrize("kind", [ReplicaSet, ReplicationController])
@settings(max_examples=60, deadline=None)
@given(st.integers(1, 5), st.integers(0, 4), FAULTS)
def test_replicas_fill_the_quota_and_report_failed_create(
    kind: type[Any], replicas: int, room: int, faults: Faults
) -> None:
    world = world_of(kind, replicas)
    world.room = room
    for _ in range(ROUNDS):
        world.round(faults)
        world.nodes(world)
    for _ in range(ROUNDS):
        world.round()
    conditions = world.one(kind, "web").status.conditions
    assert len(world.all(Pod)) == min(replicas, room)
    assert [condition.reason for condition in conditions] == ["FailedCreate"] * (room < replicas)
    world.room = replicas
    world.settle(faults)
    status = world.one(kind, "web").status
    assert (status.ready_replicas, status.conditions) == (replicas, ())
