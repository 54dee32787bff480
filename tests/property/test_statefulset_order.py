"""Check the order of a StatefulSet's pod creations, deletions and updates at every write.

The rules come from the Kubernetes documentation; the checker is independent of the controller.
"""

from itertools import pairwise
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.apps_v1 import ControllerRevision, StatefulSet
from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.workloads import history
from tests.support.controller_world import ROUNDS_MAX, World

from .test_statefulset_convergence import db, image, world_of

Pods = dict[int, Pod]


@dataclass(frozen=True, slots=True)
class OrderChecker:
    """Checks pod creations and deletions against the StatefulSet's spec."""

    owner: StatefulSet
    current: str
    """The image of the previous current revision."""

    @property
    def ordinals(self) -> range:
        start = self.owner.spec.ordinals.start if self.owner.spec.ordinals else 0
        return range(start, start + (self.owner.spec.replicas or 0))

    @property
    def in_order(self) -> bool:
        return self.owner.spec.pod_management_policy == "OrderedReady"

    @property
    def updated(self) -> range:
        """The ordinals that a rolling update changes."""
        rolling = self.owner.spec.update_strategy.rolling_update
        return self.ordinals[rolling.partition or 0 :] if rolling else range(0)

    @property
    def max_unavailable(self) -> int:
        """The maxUnavailable of a rolling update; 0 for OnDelete."""
        rolling = self.owner.spec.update_strategy.rolling_update
        return int(rolling.max_unavailable or 1) if rolling else 0

    @property
    def image(self) -> str:
        return image_of(self.owner.spec)

    def check_creation(self, ordinal: int, before: Pods, new: Pod) -> None:
        assert ordinal not in before, "its former pod is not gone"
        assert ordinal in self.ordinals
        if self.in_order:
            assert all(map(is_up, (before.get(each) for each in range(self.ordinals[0], ordinal))))
        is_new = ordinal in self.updated or self.max_unavailable == 0
        assert image_of(new) == (self.image if is_new else self.current)

    def check_deletion(self, ordinal: int, before: Pods, together: set[int]) -> None:
        """Check a deletion; `before` is the state before the reconcile that deleted `together`."""
        pod = before[ordinal]
        down = {each for each in self.ordinals if not is_up(before.get(each))}
        surplus = before.keys() - set(self.ordinals)
        if ordinal in surplus:
            if self.in_order:
                assert not down, "scaling down waits until all are up"
                assert ordinal == max(surplus), "a higher one goes first"
                assert is_up(pod) or all(is_up(before[each]) for each in surplus - {ordinal})
            return
        if pods.is_terminal(pod):
            return
        assert ordinal in self.updated, "an update must not come here"
        assert image_of(pod) != self.image, "it was up to date"
        fresh = {
            each for each in down if each not in before or image_of(before[each]) == self.image
        }
        assert len(fresh | together) <= self.max_unavailable, "too many start at once"
        if is_up(pod):
            assert len(down | together) <= self.max_unavailable, "too many are down"
        if self.in_order:
            assert not down | surplus
            higher = {each for each in self.updated if each > ordinal} - together
            assert {image_of(before[each]) for each in higher} <= {self.image}


def image_of(holder: Any) -> str:
    """Return the image of a pod or of an object with a pod template."""
    image: str = getattr(holder, "template", holder).spec.containers[0].image
    return image


def is_up(pod: Pod | None) -> bool:
    return pod is not None and pods.is_ready(pod) and pods.is_active(pod)


def pods_at(world: World, revision: int) -> Pods:
    by_ordinal = {}
    for (plural, name), tree in world.snapshots[revision].items():
        if plural == "pods":
            by_ordinal[int(name.rpartition("-")[2])] = msgspec.convert(tree, Pod)
    return by_ordinal


def checked_round(world: World) -> int:
    """Run one reconcile round and check every pod creation and deletion."""
    first = world.revision
    before = world.one(StatefulSet, "db")
    current = world.get(ControllerRevision, before.status.current_revision)
    action_count = world.round()
    owner = world.one(StatefulSet, "db")
    checker = OrderChecker(
        owner, image_of(history.template_of(current)) if current else image_of(owner.spec)
    )
    steps = [pods_at(world, revision) for revision in range(first, world.revision + 1)]
    deleted = {
        ordinal
        for ordinal, pod in steps[0].items()
        if not is_terminating(pod)
        and (ordinal not in steps[-1] or is_terminating(steps[-1][ordinal]))
    }
    for earlier, later in pairwise(steps):
        for ordinal in later.keys() - earlier.keys():
            checker.check_creation(ordinal, earlier, later[ordinal])
    updated = {each for each in deleted & set(checker.ordinals) if pods.is_active(steps[0][each])}
    for ordinal in deleted:
        checker.check_deletion(ordinal, steps[0], updated)
    return action_count


def is_terminating(pod: Pod) -> bool:
    return pod.metadata.deletion_timestamp is not None


def rolling(partition: int, max_unavailable: int) -> dict[str, Any]:
    strategy = {"rollingUpdate": {"partition": partition, "maxUnavailable": max_unavailable}}
    return {"spec": {"updateStrategy": {"type": "RollingUpdate", **strategy}}}


EDITS = st.one_of(
    st.sampled_from(["v1", "v2", "v3"]).map(image),
    st.integers(0, 5).map(lambda n: {"spec": {"replicas": n}}),
    st.integers(0, 3).map(lambda n: {"spec": {"ordinals": {"start": n}}}),
    st.builds(rolling, st.integers(0, 4), st.integers(1, 3)),
    st.just({"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": None}}}),
)
DISRUPTIONS = st.tuples(st.sampled_from(["delete", "evict", "unready"]), st.integers(0, 3))
"""A disruption and the ordinal of the affected pod."""
NODES = st.none()
"""A step in which the nodes start and stop their pods."""


def disrupt(world: World, disruption: str, ordinal: int) -> None:
    pod = world.get(Pod, f"db-{ordinal}")
    if pod is None or is_terminating(pod):
        return
    match disruption:
        case "delete":
            world.delete(Pod, pod.metadata.name)
        case "evict":
            world.set_pod_status(
                pod, phase="Failed", ready=False, containerStatuses=[{"name": "c"}]
            )
        case "unready" if pods.is_active(pod):
            world.set_pod_status(pod, phase="Running", ready=False)


@pytest.mark.core
@settings(max_examples=120, deadline=None)
@given(
    st.sampled_from(["OrderedReady", "Parallel"]),
    st.lists(st.one_of(EDITS, DISRUPTIONS, NODES), max_size=12),
)
def test_every_step_follows_the_documented_ordering(
    policy: str, events: list[dict[str, Any] | tuple[str, int] | None]
) -> None:
    world = world_of(db(policy, "Retain"))
    world.settle()
    for event in events:
        match event:
            case None:
                world.nodes(world)
            case dict():
                world.edit(StatefulSet, "db", event)
            case (disruption, ordinal):
                disrupt(world, disruption, ordinal)
        checked_round(world)
    for _ in range(ROUNDS_MAX):
        if checked_round(world) + world.nodes(world) == 0:
            break
    checker = OrderChecker(world.one(StatefulSet, "db"), "")
    final_pods = pods_at(world, world.revision)
    assert set(final_pods) == set(checker.ordinals)
    assert {image_of(final_pods[each]) for each in checker.updated} <= {checker.image}
