"""The controllers of PVs, PVCs and VolumeAttachments."""

import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.api.core_v1 import PersistentVolume as Pv
from pybernetes.api.core_v1 import PersistentVolumeClaim as Pvc
from pybernetes.api.storage_v1 import (
    CSIDriver,
    StorageClass,
    VolumeAttachment,
    VolumeAttributesClass,
)
from pybernetes.contracts import local_volumes
from pybernetes.machinery import well_known
from pybernetes.rules import volumes
from pybernetes.services.controller.core.actions import tree_of
from pybernetes.services.controller.core.nodes.pod_gc import OUT_OF_SERVICE
from pybernetes.services.controller.core.storage.attachment import name_of
from tests.support.simulated_cluster.manifests import claim, pod, ready, volume

BINDER = "persistentvolume-binder"
LOCAL_NODE = {"annotations": {local_volumes.ROOT: "/volumes"}, "status": ready()}
LOCAL_CLASS = {
    "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
    "provisioner": local_volumes.PROVISIONER,
}
CSI = {"driver": "disks", "volumeHandle": "1"}
FORCE = {"gracePeriodSeconds": 0}


def phases(cluster, kind):
    return [each.status.phase for each in cluster.all(kind)]


def attached(cluster):
    return [each.spec.node_name for each in cluster.all(VolumeAttachment)]


def test_a_pending_claim_binds_to_a_new_volume_and_is_lost_with_it(start):
    cluster = start(BINDER)
    cluster.put(Pvc, "data", **claim())
    assert cluster.events("FailedBinding")
    cluster.put(Pv, "disk", **volume())
    assert phases(cluster, Pvc) == phases(cluster, Pv) == ["Bound"]
    cluster.delete(Pv, "disk")
    assert phases(cluster, Pvc) == ["Lost"]


def test_a_terminating_claim_does_not_take_the_volume_that_it_names(start):
    cluster = start(BINDER)
    cluster.put(Pvc, "data", finalizers=["example.com/keep"], **claim(volumeName="disk"))
    cluster.delete(Pvc, "data")
    cluster.put(Pv, "disk", **volume())
    assert phases(cluster, Pv) == ["Available"]


def test_a_volume_is_recycled_once_the_pods_of_its_deleted_claim_are_done(start):
    cluster = start(BINDER)
    members = volume(persistentVolumeReclaimPolicy="Recycle", hostPath={"path": "/data"})
    cluster.put(Pv, "disk", **members)
    cluster.put(Pvc, "data", **claim())
    cluster.put(Pod, "web", **pod(claim="data"))
    cluster.wait()
    cluster.delete(Pvc, "data")
    assert (phases(cluster, Pv), cluster.names(Pod)) == (["Released"], ["web"])
    cluster.delete(Pod, "web", **FORCE)
    cluster.edit(Pod, *cluster.names(Pod), status={"phase": "Succeeded"})
    assert (phases(cluster, Pv), cluster.names(Pod)) == (["Available"], [])


def test_a_failed_recycler_is_replaced(start):
    cluster = start(BINDER)
    members = volume(persistentVolumeReclaimPolicy="Recycle", hostPath={"path": "/data"})
    cluster.put(Pv, "disk", **members)
    cluster.put(Pvc, "data", **claim())
    cluster.wait()
    cluster.delete(Pvc, "data")
    cluster.edit(Pod, *cluster.names(Pod), status={"phase": "Failed"})
    assert phases(cluster, Pv) == phases(cluster, Pod) == ["Failed"]
    cluster.wait(61)
    assert phases(cluster, Pod) != ["Failed"]
    cluster.edit(Pod, *cluster.names(Pod), status={"phase": "Succeeded"})
    assert phases(cluster, Pv) == ["Available"]


def test_claims_wait_for_a_default_class_and_clones_for_their_source(start):
    cluster = start(BINDER)
    cluster.put(Node, "a", **LOCAL_NODE)
    cluster.put(Pvc, "clone", **claim(dataSourceRef={"kind": Pvc.resource.kind, "name": "data"}))
    cluster.wait()
    cluster.put(StorageClass, "local", **LOCAL_CLASS)
    assert cluster.names(Pv) == []
    cluster.put(Pvc, "data", **claim())
    original, copy = cluster.all(Pv)[::-1]
    assert copy.metadata.annotations[local_volumes.COPY_FROM] == original.metadata.name
    cluster.delete(StorageClass, "local")
    cluster.delete(Pvc, "data")
    assert len(cluster.names(Pv)) == 2
    cluster.delete(Node, "a")
    assert original.metadata.name not in cluster.names(Pv)


def test_a_claim_that_waits_for_its_consumer_is_provisioned_on_the_selected_node(start):
    cluster = start(BINDER)
    cluster.put(StorageClass, "local", volumeBindingMode="WaitForFirstConsumer", **LOCAL_CLASS)
    for name in "ab":
        cluster.put(Node, name, **LOCAL_NODE)
    cluster.put(Pvc, "data", **claim())
    assert cluster.names(Pv) == []
    cluster.edit(Pvc, "data", annotations={volumes.SELECTED_NODE: "b"})
    assert [each.metadata.labels[local_volumes.NODE] for each in cluster.all(Pv)] == ["b"]


@pytest.mark.parametrize("delay_s", [0, 3])
def test_a_used_claim_and_its_bound_volume_outlive_their_deletion(start, delay_s):
    cluster = start(BINDER, "persistentvolumeclaim-protection", "persistentvolume-protection")
    cluster.put(Pv, "disk", **volume())
    cluster.put(Pvc, "data", **claim())
    cluster.delay(Pod, delay_s)
    cluster.put(Pod, "web", **pod(claim="data"))
    cluster.delete(Pvc, "data")
    cluster.delete(Pv, "disk")
    assert cluster.names(Pvc) + cluster.names(Pv) == ["data", "disk"]
    cluster.delete(Pod, "web", **FORCE)
    cluster.wait(7)
    assert cluster.names(Pvc) + cluster.names(Pv) == []


def test_a_volume_attributes_class_outlives_its_deletion_while_a_claim_names_it(start):
    cluster = start("volumeattributesclass-protection")
    cluster.put(VolumeAttributesClass, "gold")
    cluster.put(Pvc, "data", **claim(volumeAttributesClassName="gold"))
    cluster.wait()
    cluster.delete(VolumeAttributesClass, "gold")
    assert cluster.get(VolumeAttributesClass, "gold").metadata.finalizers == (
        well_known.VAC_FINALIZER,
    )
    cluster.delete(Pvc, "data")
    assert cluster.names(VolumeAttributesClass) == []


@pytest.fixture
def attacher(start):
    cluster = start("persistentvolume-attach-detach")
    cluster.put(Pv, "other", **volume())
    members = volume(csi=CSI, claimRef={"namespace": "default", "name": "data"})
    cluster.put(Pv, "disk", status={"phase": "Bound"}, **members)
    return cluster


def test_a_read_write_once_volume_is_attached_to_one_node_at_a_time(attacher):
    attacher.delay(Pod, 0.5)
    for name in "ab":
        attacher.put(Pod, name, **pod(name, claim="data"))
    assert attached(attacher) == ["a"]
    attacher.edit(Pod, "a", status={"phase": "Failed"})
    assert attached(attacher) == ["b"]
    attacher.edit(Pv, "disk", status={"phase": "Released"})
    assert attached(attacher) == []


def test_a_pod_is_told_when_no_attacher_answers(attacher):
    attacher.put(Pod, "web", **pod(claim="data"))
    attacher.wait(110)
    assert attacher.events("FailedAttachVolume") == []
    attacher.wait(15)
    assert attacher.events("FailedAttachVolume") == [
        'AttachVolume.Attach failed for volume "disk" : timed out waiting for external-attacher'
        " of disks CSI driver to attach volume 1"
    ]


def test_a_volume_is_attached_only_while_its_driver_requires_it(attacher):
    attacher.put(Pod, "web", **pod(claim="data"))
    attacher.wait(100)
    attacher.put(CSIDriver, "disks", spec={"attachRequired": False})
    attacher.wait(50)
    assert attached(attacher) == ["a"]  # an attach that is under way can finish
    attacher.wait(15)
    assert attached(attacher) == []
    attacher.delete(CSIDriver, "disks")
    assert attached(attacher) == ["a"]


@pytest.mark.parametrize(
    ("change", "after_s"),
    [
        ({"status": {"volumesInUse": None}}, 0),
        ({"status": ready(False), "spec": {"taints": [{"key": OUT_OF_SERVICE}]}}, 0),
        ({"status": ready(False)}, 360),
    ],
)
def test_a_mounted_volume_is_detached_only_from_a_lost_node(attacher, change, after_s):
    attacher.put(Node, "a", status=ready(volumesInUse=["kubernetes.io/csi/disks^1"]))
    attacher.put(Pod, "web", **pod(claim="data"))
    attacher.wait()
    attacher.delete(Pod, "web", **FORCE)
    assert attached(attacher) == ["a"]
    attacher.edit(Node, "a", **change)
    assert attached(attacher) == ["a"] * bool(after_s)
    attacher.wait(after_s)
    assert attached(attacher) == []


@pytest.mark.parametrize("successor", [None, {}, {"csi": CSI | {"volumeHandle": "2"}}])
def test_a_volume_is_detached_after_its_unmount_even_if_its_pv_is_gone(attacher, successor):
    attacher.put(Node, "a", status=ready(volumesInUse=["kubernetes.io/csi/disks^1"]))
    attacher.put(Pod, "web", **pod(claim="data"))
    attacher.wait()
    attacher.delete(Pod, "web", **FORCE)
    attacher.delete(Pv, "disk")
    assert attacher.names(Pv) == ["other"]
    if successor is not None:
        attacher.put(Pv, "disk", **volume(**successor))
    assert attached(attacher) == ["a"]
    attacher.edit(Node, "a", status={"volumesInUse": None})
    assert attached(attacher) == []


def test_an_attachment_left_without_its_pv_is_deleted_unless_a_user_made_it(attacher):
    spec = {"attacher": "disks", "nodeName": "a", "source": {"persistentVolumeName": "gone"}}
    attacher.put(VolumeAttachment, name_of("9", "disks", "a"), spec=spec)
    attacher.put(VolumeAttachment, "mine", spec=spec)
    attacher.wait()
    assert attacher.names(VolumeAttachment) == ["mine"]


@pytest.mark.parametrize("delay_s", [0, 0.5])
def test_a_local_claim_is_expanded_even_if_its_volume_is_cached_late(start, delay_s):
    cluster = start("persistentvolume-expander")
    cluster.delay(Pv, delay_s)
    local = {volumes.PROVISIONED_BY: local_volumes.PROVISIONER}
    ref = {"namespace": "default", "name": "data"}
    cluster.put(Pv, "disk", annotations=local, **volume(claimRef=ref))
    status = {"phase": "Bound", "capacity": {"storage": "1Gi"}}
    cluster.put(Pvc, "data", status=status, **claim("2Gi", volumeName="disk"))
    assert cluster.get(Pvc, "data").status.capacity == {"storage": "2Gi"}


def test_a_pod_gets_its_ephemeral_claim_once_the_name_is_free(start):
    cluster = start("ephemeral-volume")
    cluster.put(Pvc, "web-data", **claim())
    cluster.put(Pod, "other", **pod(claim="web-data"))
    scratch = {"name": "data", "ephemeral": {"volumeClaimTemplate": claim()}}
    cluster.put(Pod, "web", **pod(volumes=[scratch]))
    assert cluster.events("FailedBinding")
    cluster.delete(Pvc, "web-data")
    assert cluster.get(Pvc, "web-data").metadata.owner_references[0].name == "web"


@pytest.mark.parametrize("reference", [None, {"namespace": "default", "name": "data"}])
def test_a_claim_binds_to_the_volume_that_it_names_once_that_exists(start, reference):
    cluster = start(BINDER)
    cluster.put(Pvc, "data", **claim(volumeName="disk"))
    cluster.wait()
    cluster.put(Pv, "disk", **volume(claimRef=reference))
    assert phases(cluster, Pvc) == ["Bound"]


@pytest.mark.parametrize(("name", "reason"), [("", "ClaimLost"), ("disk", "ClaimMisbound")])
def test_a_copy_of_a_bound_claim_is_lost(start, name, reason):
    cluster = start(BINDER)
    cluster.put(Pv, "disk", **volume())
    cluster.put(Pvc, "data", **claim())
    annotations = cluster.get(Pvc, "data").metadata.annotations
    cluster.put(Pvc, "copy", annotations=annotations, **claim(volumeName=name))
    assert (phases(cluster, Pvc), len(cluster.events(reason))) == (["Lost", "Bound"], 1)


@pytest.mark.parametrize(("policy", "left"), [("Retain", ["disk", "spare"]), ("Delete", ["disk"])])
def test_a_second_volume_for_a_bound_claim_is_freed_or_deleted(start, policy, left):
    cluster = start(BINDER)
    cluster.put(Pv, "disk", **volume())
    cluster.put(Pvc, "data", **claim())
    reference = tree_of(cluster.get(Pv, "disk").spec.claim_ref)
    marks = {volumes.BOUND_BY_CONTROLLER: "yes", volumes.PROVISIONED_BY: local_volumes.PROVISIONER}
    members = volume(claimRef=reference, persistentVolumeReclaimPolicy=policy)
    cluster.put(Pv, "spare", annotations=marks, **members)
    assert cluster.names(Pv) == left
    assert [each.metadata.name for each in cluster.all(Pv) if each.spec.claim_ref] == ["disk"]


@pytest.mark.parametrize("source", [{"nfs": {"server": "a", "path": "/"}}, {"csi": CSI}])
def test_a_volume_that_cannot_be_recycled_fails(start, source):
    cluster = start(BINDER)
    reference = {"namespace": "default", "name": "data", "uid": "gone"}
    members = volume(claimRef=reference, persistentVolumeReclaimPolicy="Recycle", **source)
    cluster.put(Pv, "disk", **members)
    for name in cluster.names(Pod):
        cluster.edit(Pod, name, status={"phase": "Failed"})
    assert phases(cluster, Pv) == ["Failed"]


@pytest.mark.parametrize(
    ("spec", "options", "text"),
    [({"selector": {}}, [], "Selector is not supported"), ({}, ["ro"], "mount options are not")],
)
def test_a_claim_that_no_directory_satisfies_is_told_why(start, spec, options, text):
    cluster = start(BINDER)
    cluster.put(StorageClass, "local", mountOptions=options, **LOCAL_CLASS)
    cluster.put(Pvc, "data", **claim(**spec))
    assert text in cluster.events("ProvisioningFailed")[0]


def test_a_claim_that_found_no_node_gets_a_volume_once_one_is_usable(start):
    cluster = start(BINDER)
    cluster.put(StorageClass, "local", **LOCAL_CLASS)
    cluster.put(Node, "a", **LOCAL_NODE, spec={"unschedulable": True})
    cluster.put(Pvc, "data", **claim())
    assert cluster.names(Pv) == []
    cluster.edit(Node, "a", spec={"unschedulable": False})
    assert phases(cluster, Pvc) == ["Bound"]


def unused(cluster):
    return [(x.status, x.reason) for x in cluster.get(Pvc, "data").status.conditions]


def test_a_bound_pvc_is_unused_while_no_unfinished_pod_references_it(start):
    cluster = start("persistentvolumeclaim-protection", emulated_version="1.37")
    idle = [("True", "NoPodsUsingPVC")]
    used = [("False", "PodUsingPVC")]
    running = {"containerStatuses": [{"name": "main", "state": {"running": {}}}]}
    stopped = {"containerStatuses": [{"name": "main", "state": {"terminated": {}}}]}
    for change, expected in (
        (lambda: cluster.put(Pvc, "data", **claim()), []),
        (lambda: cluster.edit(Pvc, "data", status={"phase": "Bound"}), idle),
        (lambda: cluster.put(Pod, "pending", **pod("", "data")), used),
        (lambda: cluster.edit(Pod, "pending", status={"phase": "Failed"}), idle),
        (lambda: cluster.put(Pod, "web", **pod(claim="data") | {"status": running}), used),
        (lambda: cluster.delete(Pod, "web"), used),
        (lambda: cluster.edit(Pod, "web", status=stopped), idle),
    ):
        change()
        assert unused(cluster) == expected


@pytest.mark.parametrize("is_owner", [True, False])
def test_an_ephemeral_volume_uses_only_its_own_pvc(start, is_owner):
    cluster = start("persistentvolumeclaim-protection", emulated_version="1.37")
    user = cluster.put(Pod, "web", **pod(volumes=[{"name": "tmp", "ephemeral": {}}]))
    cluster.put(Pvc, "web-tmp", user if is_owner else None, **claim(), status={"phase": "Bound"})
    assert cluster.get(Pvc, "web-tmp").status.conditions[0].status == str(not is_owner)


def test_pvcs_get_no_unused_condition_before_1_37(start):
    cluster = start("persistentvolumeclaim-protection")
    cluster.put(Pvc, "data", **claim(), status={"phase": "Bound"})
    assert unused(cluster) == []
