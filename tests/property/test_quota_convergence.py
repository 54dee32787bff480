"""A ResourceQuota is never exceeded, even if the quota controller crashes or lags."""

from collections.abc import Iterator
from datetime import timedelta
from random import Random
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.core_v1 import Pod, ResourceQuota
from pybernetes.machinery.resource import Json
from pybernetes.rules import quota
from pybernetes.services.apiserver.core.writing import charging
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.policy import resourcequota
from tests.support.controller_world import NAMESPACE, Faults, Loop, View, World

LIMIT = 3
QUOTA = (ResourceQuota.resource.plural, "small")


class QuotaController:
    """The quota controller, which loses its in-memory state on a crash."""

    def __init__(self) -> None:
        self.world = World((Loop(ResourceQuota, self.count),), nodes=lambda _: 0)
        self._charges = resourcequota.Charges()
        self._listed_revision = -1
        self._cached: ResourceQuota | None = None
        spec = {"hard": {"pods": str(LIMIT), "count/pods": "9"}}
        self.world.create(ResourceQuota, {"metadata": {"name": "small"}, "spec": spec})
        self.world.settle()

    def count(self, view: View, resource_quota: ResourceQuota) -> Iterator[Action]:
        if self._listed_revision != self.world.relisted_at:
            self._listed_revision = self.world.relisted_at
            self._cached = None
            self._charges = resourcequota.Charges()
        self._replay(resource_quota)
        if view.revision_of(Pod) < self._charges.last(resource_quota, quota.PODS):
            return
        trees = (msgspec.to_builtins(pod) for pod in view.all(Pod))
        usages = [quota.usage(quota.PODS, tree, view.now) for tree in trees]
        yield from resourcequota.reconcile(
            resourcequota.Observed(resource_quota, {quota.PODS: usages})
        )

    def _replay(self, resource_quota: ResourceQuota) -> None:
        """Replay each change of the quota up to `resource_quota`, as an informer does."""
        revision = int(resource_quota.metadata.resource_version)
        since = int(self._cached.metadata.resource_version) + 1 if self._cached else revision
        for past_revision in range(since, revision + 1):
            new = msgspec.convert(self.world.snapshots[past_revision][QUOTA], ResourceQuota)
            self._charges.change(self._cached, new)
            self._cached = new

    def admit(self, name: str) -> None:
        """Store a pod and its quota charge in one revision, as the API server does."""
        world = self.world
        pod: Json = {"metadata": {"name": name, "namespace": NAMESPACE, "uid": name}, "spec": {}}
        try:
            [charged] = charging.charge([world.objects[QUOTA]], quota.PODS, pod, None, world.now)
        except charging.RefusedError:
            return
        world.revision += 1
        version = str(world.revision)
        world.objects = dict(world.objects)
        for key, tree in ((QUOTA, charged), (("pods", name), pod)):
            meta = {**tree["metadata"], "resourceVersion": version}
            world.objects[key] = {**tree, "metadata": meta}
        world.snapshots.append(world.objects)


STEPS = st.lists(
    st.tuples(st.integers(0, 3), st.integers(0, 2), st.booleans()), min_size=8, max_size=12
)
"""Per step: pods created, pods deleted, and whether the controller runs."""


@pytest.mark.core
@settings(max_examples=100, deadline=None)
@given(STEPS, st.integers(0, 10_000), st.lists(st.integers(0, 2), max_size=8))
def test_quota_is_never_exceeded_and_can_be_fully_used(
    steps: list[tuple[int, int, bool]], seed: int, crashes: list[int]
) -> None:
    controller = QuotaController()
    world = controller.world
    faults = Faults(crashes, Random(seed).choices((0, 1, 2, 4), (3, 1, 1, 2), k=80))
    for number, (creations, deletions, controller_runs) in enumerate(steps):
        for each in range(creations):
            controller.admit(f"p{number}-{each}")
        pods: list[Any] = world.all(Pod)
        assert len(pods) <= LIMIT
        for pod in pods[:deletions]:
            world.delete(Pod, pod.metadata.name)
        if controller_runs:
            world.now += timedelta(seconds=1)
            world.round(faults)
    world.settle(faults)
    world.settle()
    assert world.round() == 0
    left = len(world.all(Pod))
    used = {"pods": str(left), "count/pods": str(left)}
    assert world.one(ResourceQuota, "small").status.used == used
    for each in range(LIMIT + 1):
        controller.admit(f"last-{each}")
    assert len(world.all(Pod)) == LIMIT
