"""StatefulSets converge despite faults, and no ordinal ever has two pods."""

from collections.abc import Iterator
from itertools import pairwise
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.apps_v1 import ControllerRevision, StatefulSet
from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.garbage import garbage
from pybernetes.services.controller.core.garbage.garbage import Owner
from pybernetes.services.controller.core.workloads import history, statefulset
from tests.support.controller_world import Faults, Loop, View, World


def reconcile_statefulset(view: View, owner: StatefulSet) -> Iterator[Action]:
    pvcs = {pvc.metadata.name: pvc for pvc in view.all(PersistentVolumeClaim)}
    return statefulset.reconcile(
        statefulset.Observed(
            owner=owner,
            pods=tuple(view.all(Pod)),
            revisions=tuple(view.all(ControllerRevision)),
            colliding_revision=view.get(ControllerRevision, history.name_of(owner)),
            claims=pvcs,
            now=view.now,
        )
    )


def world_of(tree: dict[str, Any]) -> World:
    def collect(view: View, claim: PersistentVolumeClaim) -> Iterator[Action]:
        """Act as the garbage collector, which looks up uncached owners on the API server."""
        uids = {owner.metadata.uid for kind in (StatefulSet, Pod) for owner in world.all(kind)}
        refs = claim.metadata.owner_references
        owners = tuple(Owner.SOLID if ref.uid in uids else Owner.ABSENT for ref in refs)
        return garbage.reconcile(garbage.Observed(claim, owners, ()))

    world = World((Loop(StatefulSet, reconcile_statefulset), Loop(PersistentVolumeClaim, collect)))
    world.create(StatefulSet, tree)
    return world


def db(policy: str, retention: str, max_unavailable: int | str = 1) -> dict[str, Any]:
    return {
        "metadata": {"name": "db"},
        "spec": {
            "replicas": 2,
            "serviceName": "db",
            "podManagementPolicy": policy,
            "selector": {"matchLabels": {"app": "db"}},
            "updateStrategy": {
                "type": "RollingUpdate",
                "rollingUpdate": {"partition": 0, "maxUnavailable": max_unavailable},
            },
            "revisionHistoryLimit": 1,
            "persistentVolumeClaimRetentionPolicy": {
                "whenScaled": retention,
                "whenDeleted": "Delete",
            },
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
            "template": {
                "metadata": {"labels": {"app": "db"}},
                "spec": {"containers": [{"name": "c", "image": "v1"}]},
            },
        },
    }


def image(name: str) -> dict[str, Any]:
    return {"spec": {"template": {"spec": {"containers": [{"name": "c", "image": name}]}}}}


def final_state(world: World) -> Any:
    """Return the state that must be equal with and without faults."""
    owner = world.one(StatefulSet, "db")
    images = sorted((pod.metadata.name, pod.spec.containers[0].image) for pod in world.all(Pod))
    pvcs = sorted(pvc.metadata.name for pvc in world.all(PersistentVolumeClaim))
    templates = {
        revision.metadata.name: history.template_of(revision).spec.containers[0].image
        for revision in world.all(ControllerRevision)
    }
    status = msgspec.structs.replace(owner.status, observed_generation=0)
    return images, pvcs, templates, status


def check_pods(world: World) -> None:
    """Each ordinal has a pod of the template, and a PVC; other PVCs follow the retention policy."""
    spec = world.one(StatefulSet, "db").spec
    start = spec.ordinals.start if spec.ordinals else 0
    names = [f"db-{ordinal}" for ordinal in range(start, start + spec.replicas)]
    images, pvcs, _, _ = final_state(world)
    assert images == [(name, spec.template.spec.containers[0].image) for name in names]
    is_retained = spec.persistent_volume_claim_retention_policy.when_scaled == "Retain"
    expected = {f"data-{name}" for name in names}
    assert expected <= {*pvcs} if is_retained else expected == {*pvcs}


EDITS_IN_PLACE = st.one_of(
    st.sampled_from(["v1", "v2", "v3"]).map(image),
    st.integers(0, 4).map(lambda n: {"spec": {"replicas": n}}),
)
EDITS = st.one_of(
    EDITS_IN_PLACE,
    st.integers(0, 3).map(lambda n: {"spec": {"ordinals": {"start": n}}}),
)
FAULTS = st.builds(
    Faults,
    st.lists(st.integers(0, 4), max_size=40),
    st.lists(st.integers(0, 6), max_size=60),
)


@pytest.mark.core
@settings(max_examples=80, deadline=None)
@given(
    st.sampled_from(["OrderedReady", "Parallel"]),
    st.sampled_from(["Retain", "Delete"]),
    st.lists(EDITS, max_size=3),
    FAULTS,
)
def test_statefulset_converges_despite_faults(
    policy: str, retention: str, edits: list[dict[str, Any]], faults: Faults
) -> None:
    baseline = world_of(db(policy, retention))
    faulty = world_of(db(policy, retention))
    for world in (baseline, faulty):
        for edit in [{}, *edits]:
            world.edit(StatefulSet, "db", edit)
            world.settle(faults if world is faulty else None)
        world.settle()
        assert world.round() == 0
    assert final_state(baseline) == final_state(faulty)
    check_pods(faulty)


@pytest.mark.core
@settings(max_examples=60, deadline=None)
@given(st.lists(EDITS_IN_PLACE, max_size=4), FAULTS)
def test_ordered_ready_changes_one_pod_at_a_time_with_stale_caches(
    edits: list[dict[str, Any]], faults: Faults
) -> None:
    world = world_of(db("OrderedReady", "Delete"))
    for edit in [{}, *edits]:
        world.edit(StatefulSet, "db", edit)
        world.settle(faults)
    check_pods(world)
    for before, after in pairwise(map(pods_in, world.snapshots)):
        assert sum(map(is_terminating, after.values())) <= 1
        for name in after.keys() - before.keys():
            earlier = [f"db-{ordinal}" for ordinal in range(int(name.removeprefix("db-")))]
            assert all(each in before and pods.is_ready(before[each]) for each in earlier)
            assert not any(map(is_terminating, before.values()))


def pods_in(objects: dict[Any, Any]) -> dict[str, Pod]:
    return {
        name: msgspec.convert(tree, Pod)
        for (plural, name), tree in objects.items()
        if plural == "pods"
    }


def is_terminating(pod: Pod) -> bool:
    return pod.metadata.deletion_timestamp is not None
