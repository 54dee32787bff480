"""Despite faults, PVCs and PVs end up bound one to one and no data is lost."""

from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import StorageClass, VolumeAttachment
from pybernetes.contracts import local_volumes
from pybernetes.machinery import well_known
from pybernetes.rules import volumes
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.storage import (
    attachment,
    claims,
    ephemeral,
    expansion,
    protection,
    reclaiming,
)
from tests.support.controller_world import Faults, Loop, View, World

FINALIZERS = {"finalizers": [well_known.PV_FINALIZER]}


def expand(view: View, claim: PersistentVolumeClaim) -> Iterator[Action]:
    pv = view.get(PersistentVolume, claim.spec.volume_name)
    return iter(()) if pv is None else expansion.reconcile(expansion.Observed(claim, pv))


def create_ephemeral_pvcs(view: View, pod: Pod) -> Iterator[Action]:
    pvcs = {each.metadata.name: each for each in view.all(PersistentVolumeClaim)}
    return ephemeral.reconcile(ephemeral.Observed(pod, pvcs))


def attach(view: View, volume: PersistentVolume) -> Iterator[Action]:
    attachments = tuple(view.all(VolumeAttachment))
    observed = attachment.Observed(volume, view.now, tuple(view.all(Pod)), attachments)
    return attachment.reconcile(observed)


def world_of(*, reclaim: str = "Delete") -> World:
    """Return a cluster with a local StorageClass, whose node agents remove deleted volumes."""

    def bind(view: View, claim: PersistentVolumeClaim) -> Iterator[Action]:
        all_pvs = tuple(view.all(PersistentVolume))
        named_pv = view.get(PersistentVolume, claim.spec.volume_name)
        if named_pv is None and claim.spec.volume_name:
            # live lookup, as in the controller
            named_pv = world.get(PersistentVolume, claim.spec.volume_name)
        observed = claims.Observed(
            claim,
            named_pv,
            candidates=tuple(
                each
                for each in all_pvs
                if each.spec.claim_ref is None or each.spec.claim_ref.name == claim.metadata.name
            ),
            storage_class=view.get(StorageClass, volumes.class_of(claim)),
            nodes=tuple(view.all(Node)),
        )
        return claims.reconcile(observed)

    def reclaim_(view: View, volume: PersistentVolume) -> Iterator[Action]:
        ref = volume.spec.claim_ref
        claim = None if ref is None else view.get(PersistentVolumeClaim, ref.name)
        if ref is not None and (claim is None or claim.metadata.uid != ref.uid):
            claim = world.get(PersistentVolumeClaim, ref.name)
        return reclaiming.reconcile(reclaiming.Observed(volume, claim))

    def protect_claim(view: View, claim: PersistentVolumeClaim) -> Iterator[Action]:
        observed = protection.Observed(claim, well_known.PVC_FINALIZER, is_used=False)
        return protection.reconcile(observed)

    def protect_volume(view: View, volume: PersistentVolume) -> Iterator[Action]:
        is_bound = volume.status.phase == "Bound"
        observed = protection.Observed(volume, well_known.PV_FINALIZER, is_bound)
        return protection.reconcile(observed)

    world = World(
        (
            Loop(PersistentVolumeClaim, bind),
            Loop(PersistentVolume, reclaim_),
            Loop(PersistentVolumeClaim, protect_claim),
            Loop(PersistentVolume, protect_volume),
            Loop(PersistentVolumeClaim, expand),
            Loop(Pod, create_ephemeral_pvcs),
        ),
        nodes=remove_directories,
    )
    world.create(
        StorageClass,
        {
            "metadata": {"name": "standard"},
            "provisioner": local_volumes.PROVISIONER,
            "reclaimPolicy": reclaim,
            "volumeBindingMode": "Immediate",
        },
    )
    for name in ("node-1", "node-2"):
        annotations = {local_volumes.ROOT: f"/data/{name}"}
        world.create(Node, {"metadata": {"name": name, "annotations": annotations}})
    return world


def remove_directories(world: World) -> int:
    """Act as the node agents: remove the finalizer of deleted local volumes."""
    removed = 0
    for volume in world.all(PersistentVolume):
        meta = volume.metadata
        if meta.deletion_timestamp is not None and meta.finalizers == (local_volumes.FINALIZER,):
            world.edit(PersistentVolume, meta.name, {"metadata": {"finalizers": None}})
            removed += 1
    return removed


def claim(name: str, size: int, storage_class: str = "") -> dict[str, Any]:
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": f"{size}Gi"}},
        "storageClassName": storage_class,
    }
    return {"metadata": {"name": name}, "spec": spec}


def volume(name: str, size: int) -> dict[str, Any]:
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": f"{size}Gi"},
        "persistentVolumeReclaimPolicy": "Retain",
        "hostPath": {"path": f"/{name}"},
    }
    return {"metadata": {"name": name, **FINALIZERS}, "spec": spec}


def bindings(world: World) -> dict[str, str]:
    """Return the PV of each bound PVC, asserting that both sides of the binding agree."""
    by_name = {}
    for each in world.all(PersistentVolumeClaim):
        if each.status.phase != "Bound":
            assert not each.spec.volume_name
            continue
        pv = world.one(PersistentVolume, each.spec.volume_name)
        assert pv.spec.claim_ref.uid == each.metadata.uid
        assert pv.status.phase == "Bound"
        assert volumes.capacity(pv) >= volumes.requested(each)
        by_name[each.metadata.name] = pv.metadata.name
    assert len(set(by_name.values())) == len(by_name)
    return by_name


SIZES = st.lists(st.integers(1, 4), min_size=1, max_size=4)
FAULTS = st.builds(
    Faults,
    st.lists(st.integers(0, 3), max_size=30),
    st.lists(st.integers(0, 6), max_size=30),
)


@pytest.mark.core
@settings(max_examples=100, deadline=None)
@given(SIZES, SIZES, FAULTS)
def test_every_satisfiable_pvc_binds_and_no_pv_binds_twice(
    wanted: list[int], pv_sizes: list[int], faults: Faults
) -> None:
    world = world_of()
    for number, size in enumerate(wanted):
        world.create(PersistentVolumeClaim, claim(f"claim-{number}", size))
    for number, size in enumerate(pv_sizes):
        world.create(PersistentVolume, volume(f"volume-{number}", size))
    world.settle(faults)
    world.settle()
    assert world.round() == 0
    bound = bindings(world)
    free = [v for v in world.all(PersistentVolume) if v.status.phase == "Available"]
    assert len(bound) + len(free) == len(pv_sizes)
    for each in world.all(PersistentVolumeClaim):
        if each.metadata.name not in bound:
            assert volumes.best_match(each, free) is None


@pytest.mark.core
@settings(max_examples=100, deadline=None)
@given(st.integers(1, 3), st.sampled_from(["Delete", "Retain"]), FAULTS)
def test_local_volumes_are_provisioned_once_and_follow_the_reclaim_policy(
    count: int, reclaim: str, faults: Faults
) -> None:
    world = world_of(reclaim=reclaim)
    for number in range(count):
        world.create(PersistentVolumeClaim, claim(f"claim-{number}", 1, "standard"))
    world.settle(faults)
    world.settle()
    before = bindings(world)
    assert world.one(PersistentVolumeClaim, "claim-0").metadata.finalizers
    assert len(before) == count == len(world.all(PersistentVolume))
    world.delete(PersistentVolumeClaim, "claim-0")
    world.settle(faults)
    world.settle()
    assert world.round() == 0
    deleted = before.pop("claim-0")
    assert bindings(world) == before
    released = world.get(PersistentVolume, deleted)
    if reclaim == "Delete":
        assert released is None
    else:
        assert released.status.phase == "Released"


@pytest.mark.core
@settings(max_examples=60, deadline=None)
@given(st.integers(1, 3), FAULTS)
def test_each_pod_gets_one_expandable_ephemeral_volume(count: int, faults: Faults) -> None:
    world = world_of()
    template = {"spec": claim("", 1, "standard")["spec"]}
    volumes_ = [{"name": "own", "ephemeral": {"volumeClaimTemplate": template}}]
    for number in range(count):
        spec = {"containers": [{"name": "c"}], "volumes": volumes_}
        world.create(Pod, {"metadata": {"name": f"pod-{number}"}, "spec": spec})
    world.settle(faults)
    world.settle()
    assert sorted(bindings(world)) == [f"pod-{number}-own" for number in range(count)]
    more = {"spec": {"resources": {"requests": {"storage": "2Gi"}}}}
    world.edit(PersistentVolumeClaim, "pod-0-own", more)
    world.settle(faults)
    world.settle()
    assert world.round() == 0
    pv = world.one(PersistentVolume, bindings(world)["pod-0-own"])
    grown = world.one(PersistentVolumeClaim, "pod-0-own").status.capacity
    assert pv.spec.capacity == grown == {"storage": "2Gi"}
    assert len(world.all(PersistentVolume)) == count


@pytest.mark.core
@settings(max_examples=60, deadline=None)
@given(st.lists(st.sets(st.sampled_from("abc")), min_size=1, max_size=4), FAULTS)
def test_volume_attachments_converge_to_the_nodes_of_its_pods(
    placements: list[set[str]], faults: Faults
) -> None:
    world = World((Loop(PersistentVolume, attach),), nodes=lambda _: 0)
    disk = {"csi": {"driver": "d", "volumeHandle": "h"}, "accessModes": ["ReadWriteMany"]}
    tree = {"metadata": {"name": "disk"}, "spec": disk, "status": {"phase": "Bound"}}
    world.create(PersistentVolume, tree)
    for nodes in placements:
        for pod in world.all(Pod):
            world.delete(Pod, pod.metadata.name)
        for name in sorted(nodes):
            world.create(Pod, {"metadata": {"generateName": "pod-"}, "spec": {"nodeName": name}})
        world.settle(faults)
    world.settle()
    assert world.round() == 0
    assert {each.spec.node_name for each in world.all(VolumeAttachment)} == placements[-1]
