"""The volume plugins: PVC binding plans, assumed PVs, ReadWriteOncePod, zones and limits."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.api.storage_v1 import CSINode, StorageClass, VolumeAttachment
from pybernetes.machinery import volumes as words
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins.node_volume_limits import NodeVolumeLimits
from pybernetes.services.scheduler.core.plugins.volume_binding import VolumeBinding
from pybernetes.services.scheduler.core.plugins.volume_restrictions import VolumeRestrictions
from pybernetes.services.scheduler.core.plugins.volume_zone import VolumeZone
from pybernetes.services.scheduler.core.volumes import NO_MATCH, NO_VOLUME, NODE_CONFLICT, Plan
from tests.support.builders import node, pod

DONE = {words.BIND_COMPLETED: "yes"}


def cluster(*objects: Any) -> Cluster:
    """Two nodes, StorageClasses with and without a provisioner, and the given PVs and PVCs."""
    made = Cluster()
    for name in ("a", "b"):
        made.set_node(node(name, labels={"kubernetes.io/hostname": name}))
    for name, provisioner in (("standard", "disk"), ("manual", words.NO_PROVISIONER)):
        tree = {"metadata": {"name": name}, "provisioner": provisioner}
        delayed = {**tree, "volumeBindingMode": words.WAIT_FOR_FIRST_CONSUMER}
        made.volumes.classes[name] = msgspec.convert(delayed, StorageClass)
    for each in objects:
        if isinstance(each, PersistentVolume):
            made.volumes.set_volume(each)
        else:
            made.volumes.set_claim(each)
    return made


def claim(name: str = "data", of: str = "standard", **fields: Any) -> PersistentVolumeClaim:
    meta = {"name": name, "namespace": "default", "uid": name, "resourceVersion": "1"}
    meta |= fields.pop("metadata", {})
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": of} | fields.pop("spec", {})
    spec["resources"] = {"requests": {"storage": "1Gi"}}
    return msgspec.convert({"metadata": meta, "spec": spec, **fields}, PersistentVolumeClaim)


def volume(name: str, at: str, of: str = "manual", ref: str = "") -> PersistentVolume:
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [at]}
    spec: dict[str, Any] = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "storageClassName": of,
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
    }
    if ref:
        spec["claimRef"] = {"namespace": "default", "name": ref, "uid": ref}
    meta = {"name": name, "uid": name, "resourceVersion": "1"}
    tree = {"metadata": meta, "spec": spec, "status": {"phase": "Available"}}
    return msgspec.convert(tree, PersistentVolume)


def using(*claims: str, name: str = "web") -> PodInfo:
    named = [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in claims]
    return PodInfo.of(pod(name, volumes=named))


def at(within: Cluster, name: str) -> NodeInfo:
    return next(each for each in within.snapshot() if each.name == name)


def plans(within: Cluster, wanted: PodInfo) -> dict[str, Plan | str]:
    return {each.name: within.volumes.plan(wanted.pod, each) for each in within.snapshot()}


BOUND = {"volumeName": "disk"}


@pytest.mark.parametrize(
    ("there", "why"),
    [
        ((), 'persistentvolumeclaim "data" not found'),
        ((claim(of="unknown"),), "pod has unbound immediate PersistentVolumeClaims"),
        (
            (claim(metadata={"deletionTimestamp": "2026-01-01T00:00:00Z"}),),
            'persistentvolumeclaim "data" is being deleted',
        ),
        (
            (claim(spec=BOUND, status={"phase": "Lost"}),),
            'persistentvolumeclaim "data" bound to non-existent persistentvolume "disk"',
        ),
        ((claim(),), None),
    ],
)
def test_a_pod_is_told_what_its_claims_wait_for(there: tuple[Any, ...], why: str | None) -> None:
    said = VolumeBinding(cluster(*there).volumes).prefilter(using("data"))
    assert (said.reasons if said else None) == ((why,) if why else None)


def test_a_pod_goes_where_its_volume_is() -> None:
    bound = claim(spec=BOUND, metadata={"annotations": DONE})
    assert plans(cluster(bound), using("data")) == {"a": NO_VOLUME, "b": NO_VOLUME}
    within = cluster(bound, volume("disk", "b", ref="data"))
    assert plans(within, using("data")) == {"a": NODE_CONFLICT, "b": Plan("b")}


def test_a_volume_that_is_there_is_taken_before_one_is_made() -> None:
    wanted, disk = claim(), volume("disk", "b", "standard")
    assert plans(cluster(wanted, disk), using("data")) == {
        "a": Plan("a", provisions=(wanted,)),
        "b": Plan("b", bindings=((disk, wanted),)),
    }


def test_two_claims_of_a_pod_take_two_volumes() -> None:
    within = cluster(claim("x", "manual"), claim("y", "manual"), volume("one", "a", "manual"))
    assert plans(within, using("x", "y")) == {"a": NO_MATCH, "b": NO_MATCH}
    within.volumes.set_volume(volume("two", "a"))
    plan = plans(within, using("x", "y"))["a"]
    assert isinstance(plan, Plan)
    assert {has.metadata.name for has, _ in plan.bindings} == {"one", "two"}


def test_what_is_promised_to_one_pod_is_not_another_ones() -> None:
    within = cluster(claim("x", "manual"), claim("y", "manual"), volume("disk", "a", "manual"))
    plan = within.assume(using("x", name="first"), "a")
    assert plans(within, using("y", name="second"))["a"] == NO_MATCH
    within.volumes.forget(plan)
    assert plans(within, using("y", name="second"))["a"] != NO_MATCH


def test_pods_that_share_a_claim_follow_the_first_one() -> None:
    wanted = claim()
    within = cluster(wanted)
    within.assume(using("data", name="first"), "a")
    there = Plan("a", provisions=(wanted,))
    assert plans(within, using("data", name="second")) == {"a": there, "b": NO_MATCH}


def test_a_plan_is_done_when_its_claims_are_bound_and_fails_when_the_node_is_taken_back() -> None:
    wanted = claim()
    within = cluster(wanted)
    plan = Plan("a", provisions=(wanted,))
    written = {"default/data": 5}

    def becomes(version: str, annotations: dict[str, str], **spec: str) -> str | None:
        meta = {"resourceVersion": version, "annotations": annotations}
        within.volumes.set_claim(claim(metadata=meta, spec=spec))
        return within.volumes.outcome(plan, written)

    selected = {words.SELECTED_NODE: "a"}
    assert becomes("4", {}) is None  # older than the scheduler's write
    assert becomes("5", selected) is None
    assert becomes("6", {}) == 'provisioning failed for PVC "data"'
    assert becomes("7", selected | DONE, volumeName="disk") == ""


def test_a_claim_for_one_pod_keeps_the_second_one_waiting() -> None:
    alone = claim(spec={"accessModes": ["ReadWriteOncePod"]})
    within = cluster(alone)
    plugin = VolumeRestrictions(within)
    assert plugin.filter(using("data"), at(within, "a")) is None
    within.assume(using("data", name="first"), "a")
    why = plugin.filter(using("data", name="second"), at(within, "a"))
    assert why is not None
    assert "ReadWriteOncePod access mode" in why.reasons[0]
    within.forget("first")
    assert plugin.filter(using("data", name="second"), at(within, "a")) is None


def test_a_volume_of_some_zones_is_not_to_be_had_in_others() -> None:
    zone = "topology.kubernetes.io/zone"
    disk = volume("disk", "a")
    meta = msgspec.structs.replace(disk.metadata, labels={zone: "x__y"})
    within = cluster(claim(spec={"volumeName": "disk"}))
    within.volumes.set_volume(msgspec.structs.replace(disk, metadata=meta))
    within.set_node(node("a", labels={zone: "y"}))
    within.set_node(node("c", labels={"failure-domain.beta.kubernetes.io/zone": "z"}))
    plugin = VolumeZone(within.volumes)
    found = {each.name: plugin.filter(using("data"), each) for each in within.snapshot()}
    refused = {name: why.reasons for name, why in found.items() if why is not None}
    assert refused == {"c": ("node(s) had no available volume zone",)}


def test_a_node_has_only_so_many_volumes_of_a_driver() -> None:
    within = cluster(*(claim(name) for name in ("one", "two", "three")))
    driver = {"name": "disk", "allocatable": {"count": 2}}
    node_a = {"metadata": {"name": "a"}, "spec": {"drivers": [driver]}}
    assert within.attachments.set_limits(msgspec.convert(node_a, CSINode))
    plugin = NodeVolumeLimits(within.volumes, within.attachments)

    def refused(name: str) -> set[str]:
        nodes = within.snapshot()
        return {each.name for each in nodes if plugin.filter(using(name, name="new"), each)}

    within.assume(using("one", name="first"), "a")
    assert refused("two") == set()
    within.assume(using("two", name="second"), "a")
    assert (refused("three"), refused("two")) == ({"a"}, set())
    within.forget("second")
    csi = {"csi": {"driver": "disk", "volumeHandle": "7"}}
    within.volumes.set_volume(
        msgspec.convert({"metadata": {"name": "left"}, "spec": csi}, PersistentVolume)
    )
    source = {"persistentVolumeName": "left"}
    left = {"metadata": {"name": "x"}, "spec": {"nodeName": "a", "source": source}}
    attachment = msgspec.convert(left, VolumeAttachment)
    within.attachments.attach(attachment)
    assert refused("three") == {"a"}
    within.attachments.detach(attachment)
    assert refused("three") == set()
