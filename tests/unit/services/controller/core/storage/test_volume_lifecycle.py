"""PVC protection, ephemeral volumes, volume expansion and attach/detach."""

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import (
    PersistentVolume,
    PersistentVolumeClaim,
    PersistentVolumeStatus,
    Pod,
)
from pybernetes.api.storage_v1 import (
    CSIDriver,
    VolumeAttachment,
    VolumeAttachmentStatus,
    VolumeError,
)
from pybernetes.contracts import local_volumes
from pybernetes.machinery import well_known
from pybernetes.rules import volumes
from pybernetes.services.controller.core.actions import Create, Delete, Patch, RecordEvent
from pybernetes.services.controller.core.storage import (
    attachment,
    ephemeral,
    expansion,
    protection,
)
from tests.support.builders import pod

DELETED_AT = "2026-01-01T00:00:00Z"
USES_DATA = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
TEMPLATE = {"metadata": {"labels": {"app": "web"}}, "spec": {"accessModes": ["ReadWriteOnce"]}}
EPHEMERAL = [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": TEMPLATE}}]


def claim(name: str = "data", *, size: str = "1Gi", capacity: str = "1Gi", **meta: Any) -> Any:
    meta = {"name": name, "namespace": "default", "uid": name, **meta}
    spec = {"volumeName": "pv", "resources": {"requests": {"storage": size}}}
    status = {"phase": "Bound", "capacity": {"storage": capacity}}
    return msgspec.convert(
        {"metadata": meta, "spec": spec, "status": status}, PersistentVolumeClaim
    )


def volume(size: str = "1Gi", *, provisioner: str = "", **spec: Any) -> PersistentVolume:
    meta = {
        "name": "pv",
        "annotations": {volumes.PROVISIONED_BY: provisioner} if provisioner else {},
    }
    spec["claimRef"] = {"namespace": "default", "name": "data", "uid": "data"}
    tree = {"metadata": meta, "spec": {"capacity": {"storage": size}} | spec}
    return msgspec.convert(tree, PersistentVolume)


@pytest.mark.parametrize(
    ("pvc", "is_used", "finalizers"),
    [
        (claim(), True, [well_known.PVC_FINALIZER]),
        (claim(finalizers=[well_known.PVC_FINALIZER]), False, "as before"),
        (
            claim(finalizers=["x", well_known.PVC_FINALIZER], deletionTimestamp=DELETED_AT),
            False,
            ["x"],
        ),
        (
            claim(finalizers=[well_known.PVC_FINALIZER], deletionTimestamp=DELETED_AT),
            True,
            "as before",
        ),
        (claim(deletionTimestamp=DELETED_AT), True, "as before"),
    ],
)
def test_deleted_pvc_keeps_its_finalizer_while_in_use(
    pvc: PersistentVolumeClaim, is_used: bool, finalizers: Any
) -> None:
    actions = list(
        protection.reconcile(protection.Observed(pvc, well_known.PVC_FINALIZER, is_used))
    )
    expected = [Patch(pvc, {"metadata": {"finalizers": finalizers}})]
    assert actions == ([] if finalizers == "as before" else expected)


def test_scheduled_pod_uses_its_pvcs_until_it_is_removed() -> None:
    assert not protection.uses(pod(volumes=USES_DATA), claim())
    assert protection.uses(pod(node="a", volumes=USES_DATA), claim())
    assert protection.uses(pod(node="a", phase="Succeeded", volumes=USES_DATA), claim())
    assert not protection.uses(pod(node="a", volumes=USES_DATA), claim("other"))


def reconcile_ephemeral(consumer: Pod, *existing: PersistentVolumeClaim) -> list[Any]:
    inputs = ephemeral.Observed(consumer, {each.metadata.name: each for each in existing})
    return list(ephemeral.reconcile(inputs))


def test_pvc_is_created_for_each_ephemeral_volume() -> None:
    consumer = pod("web", volumes=EPHEMERAL)
    (create,) = reconcile_ephemeral(consumer)
    assert isinstance(create, Create)
    meta = create.tree["metadata"]
    assert (meta["name"], meta["labels"]) == ("web-scratch", {"app": "web"})
    assert meta["ownerReferences"][0]["uid"] == consumer.metadata.uid
    assert create.tree["spec"] == {"accessModes": ["ReadWriteOnce"]}
    assert (
        reconcile_ephemeral(consumer, claim("web-scratch", ownerReferences=meta["ownerReferences"]))
        == []
    )


def test_pvc_not_owned_by_the_pod_records_a_warning() -> None:
    (event,) = reconcile_ephemeral(pod("web", volumes=EPHEMERAL), claim("web-scratch"))
    assert isinstance(event, RecordEvent)
    assert event.reason == "FailedBinding"
    assert event.message.endswith("was not created for pod default/web (pod is not owner)")


def test_local_pv_expands_at_once_and_others_wait_for_their_driver() -> None:
    pvc = claim(size="3Gi")
    pv = volume(provisioner=local_volumes.PROVISIONER)
    pv_patch, status, event = expansion.reconcile(expansion.Observed(pvc, pv))
    assert pv_patch == Patch(pv, {"spec": {"capacity": {"storage": "3Gi"}}})
    assert isinstance(status, Patch)
    size = {"storage": "3Gi"}
    assert status.tree == {"status": {"capacity": size, "allocatedResources": size}}
    assert isinstance(event, RecordEvent)
    (external_event,) = expansion.reconcile(
        expansion.Observed(pvc, volume(provisioner="disk.example.com"))
    )
    assert isinstance(external_event, RecordEvent)
    assert external_event.reason == "ExternalExpanding"
    assert list(expansion.reconcile(expansion.Observed(claim(), pv))) == []


DISK = {"driver": "disk.example.com", "volumeHandle": "1"}
NAME = attachment.name_of("1", "disk.example.com", "a")


def attached(node: str, name: str = "") -> VolumeAttachment:
    name = name or attachment.name_of("1", "disk.example.com", node)
    tree = {"metadata": {"name": name}, "spec": {"nodeName": node}, "status": {"attached": True}}
    return msgspec.convert(tree, VolumeAttachment)


def test_csi_volume_is_attached_only_to_nodes_that_use_it() -> None:
    disk = volume(csi=DISK, accessModes=["ReadWriteOnce"])
    consumer = pod(node="a")
    disk = msgspec.structs.replace(disk, status=PersistentVolumeStatus(phase="Bound"))

    def actions(*existing: VolumeAttachment, **inputs: Any) -> list[Any]:
        observed = attachment.Observed(disk, datetime.now(UTC), attachments=existing, **inputs)
        return list(attachment.reconcile(observed))

    (create,) = actions(pods=(consumer,))
    assert create.tree["metadata"]["name"] == NAME
    assert create.tree["spec"]["source"] == {"persistentVolumeName": "pv"}
    assert actions(attached("a"), pods=(consumer,)) == []
    assert actions(attached("a")) == [Delete(attached("a"))]
    assert actions(attached("a", "a-user's")) == []
    detached, event = actions(attached("b"), pods=(consumer,))
    assert detached == Delete(attached("b"))
    assert event.reason == "FailedAttachVolume"
    create, event = actions(pods=(consumer, pod(node="b")))
    assert (create.tree["spec"]["nodeName"], event.reason) == ("a", "FailedAttachVolume")
    driver = msgspec.convert({"spec": {"attachRequired": False}}, CSIDriver)
    assert actions(pods=(consumer,), driver=driver) == []
    assert actions(attached("a"), pods=(consumer,), driver=driver) == [Delete(attached("a"))]


def test_attachers_error_is_an_event_of_the_pod() -> None:
    disk = msgspec.structs.replace(volume(csi=DISK), status=PersistentVolumeStatus(phase="Bound"))
    status = VolumeAttachmentStatus(attach_error=VolumeError(message="node is full"))
    failed = msgspec.structs.replace(attached("a"), status=status)
    consumer = pod(node="a")
    observed = attachment.Observed(disk, datetime.now(UTC), (consumer,), (failed,))
    text = 'AttachVolume.Attach failed for volume "pv" : node is full'
    expected = RecordEvent(consumer, "Warning", "FailedAttachVolume", text)
    assert list(attachment.reconcile(observed)) == [expected]
