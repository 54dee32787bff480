"""The volume plugins: PVC binding plans, assumed PVs, ReadWriteOncePod, zones and limits."""

from random import Random
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.api.storage_v1 import CSINode, StorageClass, VolumeAttachment
from pybernetes.machinery import well_known
from pybernetes.rules import volumes as words
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.columns.decide import Columns
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.node_volume_limits import NodeVolumeLimits
from pybernetes.services.scheduler.core.plugins.registry import default_profile
from pybernetes.services.scheduler.core.plugins.volume_binding import VolumeBinding
from pybernetes.services.scheduler.core.plugins.volume_restrictions import VolumeRestrictions
from pybernetes.services.scheduler.core.plugins.volume_zone import VolumeZone
from pybernetes.services.scheduler.core.schedule import schedule
from pybernetes.services.scheduler.core.volumes import NO_MATCH, NO_VOLUME, NODE_CONFLICT, Plan
from tests.support.builders import node, pod

BIND_COMPLETED = {words.BIND_COMPLETED: "yes"}


def cluster(*objects: Any) -> Cluster:
    """Two nodes, StorageClasses with and without a provisioner, and the given PVs and PVCs."""
    cache = Cluster()
    for name in ("a", "b"):
        cache.set_node(node(name, labels={"kubernetes.io/hostname": name}))
    for name, provisioner in (("standard", "disk"), ("manual", well_known.NO_PROVISIONER)):
        tree = {"metadata": {"name": name}, "provisioner": provisioner}
        delayed = {**tree, "volumeBindingMode": words.WAIT_FOR_FIRST_CONSUMER}
        cache.volumes.classes[name] = msgspec.convert(delayed, StorageClass)
    for each in objects:
        if isinstance(each, PersistentVolume):
            cache.volumes.set_volume(each)
        else:
            cache.volumes.set_claim(each)
    return cache


def claim(name: str = "data", of: str = "standard", **fields: Any) -> PersistentVolumeClaim:
    meta = {"name": name, "namespace": "default", "uid": name, "resourceVersion": "1"}
    meta |= fields.pop("metadata", {})
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": of} | fields.pop("spec", {})
    spec["resources"] = {"requests": {"storage": "1Gi"}}
    return msgspec.convert({"metadata": meta, "spec": spec, **fields}, PersistentVolumeClaim)


def volume(
    name: str, node_name: str, storage_class: str = "manual", ref: str = ""
) -> PersistentVolume:
    on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node_name]}
    spec: dict[str, Any] = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "storageClassName": storage_class,
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
    }
    if ref:
        spec["claimRef"] = {"namespace": "default", "name": ref, "uid": ref}
    meta = {"name": name, "uid": name, "resourceVersion": "1"}
    tree = {"metadata": meta, "spec": spec, "status": {"phase": "Available"}}
    return msgspec.convert(tree, PersistentVolume)


def using(*claims: str, name: str = "web") -> PodInfo:
    pvc_volumes = [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in claims]
    return PodInfo.of(pod(name, volumes=pvc_volumes))


def node_info(cache: Cluster, name: str) -> NodeInfo:
    return next(each for each in cache.snapshot() if each.name == name)


def plans(cache: Cluster, pod_info: PodInfo) -> dict[str, Plan | str]:
    return {each.name: cache.volumes.plan(pod_info.pod, each) for each in cache.snapshot()}


BOUND = {"volumeName": "disk"}


@pytest.mark.parametrize(
    ("objects", "reason"),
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
def test_prefilter_rejects_pods_with_unusable_pvcs(
    objects: tuple[Any, ...], reason: str | None
) -> None:
    rejection = VolumeBinding(cluster(*objects).volumes).prefilter(using("data"))
    assert (rejection.reasons if rejection else None) == ((reason,) if reason else None)


def test_bound_pv_restricts_the_pod_by_node_affinity() -> None:
    bound = claim(spec=BOUND, metadata={"annotations": BIND_COMPLETED})
    assert plans(cluster(bound), using("data")) == {"a": NO_VOLUME, "b": NO_VOLUME}
    cache = cluster(bound, volume("disk", "b", ref="data"))
    assert plans(cache, using("data")) == {"a": NODE_CONFLICT, "b": Plan("b")}


def test_existing_pv_is_preferred_over_provisioning() -> None:
    pvc = claim()
    disk = volume("disk", "b", "standard")
    assert plans(cluster(pvc, disk), using("data")) == {
        "a": Plan("a", provisions=(pvc,)),
        "b": Plan("b", bindings=((disk, pvc),)),
    }


def test_two_pvcs_of_one_pod_need_two_pvs() -> None:
    cache = cluster(claim("x", "manual"), claim("y", "manual"), volume("one", "a", "manual"))
    assert plans(cache, using("x", "y")) == {"a": NO_MATCH, "b": NO_MATCH}
    cache.volumes.set_volume(volume("two", "a"))
    plan = plans(cache, using("x", "y"))["a"]
    assert isinstance(plan, Plan)
    assert {pv.metadata.name for pv, _ in plan.bindings} == {"one", "two"}


def test_assumed_pv_is_unavailable_to_other_pods() -> None:
    cache = cluster(claim("x", "manual"), claim("y", "manual"), volume("disk", "a", "manual"))
    plan = cache.assume(using("x", name="first"), "a")
    assert plans(cache, using("y", name="second"))["a"] == NO_MATCH
    cache.volumes.forget(plan)
    assert plans(cache, using("y", name="second"))["a"] != NO_MATCH


def test_pods_sharing_a_pvc_follow_its_selected_node() -> None:
    pvc = claim()
    cache = cluster(pvc)
    cache.assume(using("data", name="first"), "a")
    expected = Plan("a", provisions=(pvc,))
    assert plans(cache, using("data", name="second")) == {"a": expected, "b": NO_MATCH}


def test_plan_completes_on_binding_and_fails_if_selected_node_is_removed() -> None:
    pvc = claim()
    cache = cluster(pvc)
    plan = Plan("a", provisions=(pvc,))
    written = {"default/data": 5}

    def outcome_after(version: str, annotations: dict[str, str], **spec: str) -> str | None:
        meta = {"resourceVersion": version, "annotations": annotations}
        cache.volumes.set_claim(claim(metadata=meta, spec=spec))
        return cache.volumes.outcome(plan, written)

    selected = {words.SELECTED_NODE: "a"}
    assert outcome_after("4", {}) is None  # older than the scheduler's write
    assert outcome_after("5", selected) is None
    assert outcome_after("6", {}) == 'provisioning failed for PVC "data"'
    assert outcome_after("7", selected | BIND_COMPLETED, volumeName="disk") == ""


def test_read_write_once_pod_pvc_rejects_a_second_pod() -> None:
    exclusive = claim(spec={"accessModes": ["ReadWriteOncePod"]})
    cache = cluster(exclusive)
    plugin = VolumeRestrictions(cache)
    assert plugin.filter(using("data"), node_info(cache, "a")) is None
    cache.assume(using("data", name="first"), "a")
    rejection = plugin.filter(using("data", name="second"), node_info(cache, "a"))
    assert rejection is not None
    assert "ReadWriteOncePod access mode" in rejection.reasons[0]
    cache.forget("first")
    assert plugin.filter(using("data", name="second"), node_info(cache, "a")) is None


def test_zonal_pv_rejects_nodes_in_other_zones() -> None:
    zone = "topology.kubernetes.io/zone"
    disk = volume("disk", "a")
    meta = msgspec.structs.replace(disk.metadata, labels={zone: "x__y"})
    cache = cluster(claim(spec={"volumeName": "disk"}))
    cache.volumes.set_volume(msgspec.structs.replace(disk, metadata=meta))
    cache.set_node(node("a", labels={zone: "y"}))
    cache.set_node(node("c", labels={"failure-domain.beta.kubernetes.io/zone": "z"}))
    plugin = VolumeZone(cache.volumes)
    reasons = {each.name: plugin.filter(using("data"), each) for each in cache.snapshot()}
    rejected = {
        name: rejection.reasons for name, rejection in reasons.items() if rejection is not None
    }
    assert rejected == {"c": ("node(s) had no available volume zone",)}


def test_csi_volume_limit_rejects_a_full_node() -> None:
    cache = cluster(*(claim(name) for name in ("one", "two", "three")))
    driver = {"name": "disk", "allocatable": {"count": 2}}
    node_a = {"metadata": {"name": "a"}, "spec": {"drivers": [driver]}}
    assert cache.attachments.set_limits(msgspec.convert(node_a, CSINode))
    plugin = NodeVolumeLimits(cache.volumes, cache.attachments)

    def rejected_nodes(name: str) -> set[str]:
        nodes = cache.snapshot()
        return {each.name for each in nodes if plugin.filter(using(name, name="new"), each)}

    cache.assume(using("one", name="first"), "a")
    assert rejected_nodes("two") == set()
    cache.assume(using("two", name="second"), "a")
    assert (rejected_nodes("three"), rejected_nodes("two")) == ({"a"}, set())
    cache.forget("second")
    csi = {"csi": {"driver": "disk", "volumeHandle": "7"}}
    cache.volumes.set_volume(
        msgspec.convert({"metadata": {"name": "left"}, "spec": csi}, PersistentVolume)
    )
    source = {"persistentVolumeName": "left"}
    tree = {"metadata": {"name": "x"}, "spec": {"nodeName": "a", "source": source}}
    attachment = msgspec.convert(tree, VolumeAttachment)
    cache.attachments.attach(attachment)
    assert rejected_nodes("three") == {"a"}
    cache.attachments.detach(attachment)
    assert rejected_nodes("three") == set()


def test_a_pvc_in_two_volumes_of_a_pod_counts_once() -> None:
    pvc = claim()
    cache = cluster(pvc)
    assert cache.assume(using("data", "data"), "a") == Plan("a", provisions=(pvc,))
    cache.forget("web")
    assert cache.count_pvc_users("default/data") == 0


def changed(obj, **spec):
    tree = msgspec.to_builtins(obj)
    return msgspec.convert(tree | {"spec": tree["spec"] | spec}, type(obj))


def test_the_smallest_pv_is_chosen_whatever_its_access_modes():
    small = changed(volume("small", "a"), accessModes=["ReadWriteOnce", "ReadOnlyMany"])
    large = changed(volume("large", "a"), capacity={"storage": "9Gi"})
    pvc = claim(of="manual")
    assert plans(cluster(pvc, small, large), using("data"))["a"].bindings == ((small, pvc),)


def test_bound_and_unbound_pvcs_each_give_a_reason():
    bound = claim(spec=BOUND, metadata={"annotations": BIND_COMPLETED})
    cache = cluster(bound, volume("disk", "b", ref="data"), claim("logs", "manual"))
    info = using("data", "logs")
    profile = default_profile(cache)
    expected = f"0/2 nodes are available: 1 {NODE_CONFLICT}, 2 {NO_MATCH}."
    assert schedule(info, cache.snapshot(), profile, Random(1)).message == expected
    assert Columns(cache).decide(info, profile, Nominations(cache), Random(1)).message == expected


def test_a_missing_pv_is_named():
    cache = cluster(claim(spec=BOUND, metadata={"annotations": BIND_COMPLETED}))
    result = schedule(using("data"), cache.snapshot(), default_profile(cache), Random(1))
    assert result.message == '0/2 nodes are available: persistentvolume "disk" not found.'


def test_an_empty_topology_term_allows_no_node():
    cache = cluster(claim())
    tree = msgspec.to_builtins(cache.volumes.classes["standard"]) | {"allowedTopologies": [{}]}
    cache.volumes.classes["standard"] = msgspec.convert(tree, StorageClass)
    assert plans(cache, using("data")) == {"a": NO_MATCH, "b": NO_MATCH}


def test_a_malformed_zone_label_is_ignored():
    meta = {"name": "disk", "labels": {well_known.ZONE: "x____y"}}
    cache = cluster(claim(spec=BOUND), msgspec.convert({"metadata": meta}, PersistentVolume))
    cache.set_node(node("a", labels={well_known.ZONE: "z"}))
    assert VolumeZone(cache.volumes).filter(using("data"), node_info(cache, "a")) is None


def test_attached_volumes_are_counted_by_handle_or_else_by_storage_class():
    csi = {"driver": "disk", "volumeHandle": "same"}
    pvs = [changed(volume(name, "a"), csi=csi) for name in ("one", "two")]
    names = "one", "two", "missing"
    cache = cluster(*pvs, *(claim(name, spec={"volumeName": name}) for name in names))
    assert [*cache.volumes.drivers_of(using("one", "two").pod).values()] == ["disk"]
    assert [*cache.volumes.drivers_of(using(*names).pod).values()] == ["disk", "disk"]


RBD = {"monitors": ["m1", "m2"], "pool": "p", "image": "i"}


@pytest.mark.parametrize(
    ("kind", "used", "wanted", "conflicts"),
    [
        ("iscsi", {"iqn": "x"}, {"readOnly": True}, True),
        ("iscsi", {"iqn": "x", "readOnly": True}, {}, False),
        ("iscsi", {"iqn": "x"}, {"iqn": "y"}, False),
        ("gcePersistentDisk", {"pdName": "x"}, {}, True),
        ("awsElasticBlockStore", {"volumeID": "x", "readOnly": True}, {}, True),
        ("rbd", RBD, {"monitors": ["m2", "m3"]}, True),
        ("rbd", RBD, {"monitors": ["m3"]}, False),
        ("rbd", RBD, {"pool": "q"}, False),
    ],
)
def test_an_inline_disk_has_one_writer_on_a_node(kind, used, wanted, conflicts):
    cache = cluster()
    cache.set_pod(pod("old", node="a", volumes=[{"name": "v", kind: used}]))
    info = PodInfo.of(pod(volumes=[{"name": "v", kind: used | wanted}]))
    profile = default_profile(cache)
    expected = {"b"} if conflicts else {"a", "b"}
    assert {*schedule(info, cache.snapshot(), profile, Random(1)).totals} == expected
    assert {*Columns(cache).decide(info, profile, Nominations(cache), Random(1)).totals} == expected


def test_a_binding_fails_if_the_claim_ref_loses_its_uid():
    pvc = claim(of="manual")
    disk = changed(volume("disk", "a"), claimRef={"namespace": "default", "name": "data"})
    outcome = cluster(pvc, disk).volumes.outcome(Plan("a", bindings=((disk, pvc),)), {})
    assert outcome == 'ClaimRef got reset for pv "disk"'
