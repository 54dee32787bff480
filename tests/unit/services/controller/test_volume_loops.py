"""PVC protection, ephemeral volumes, volume expansion and attach/detach."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import CSIDriver, VolumeAttachment
from pybernetes.machinery import local_volumes, volumes
from pybernetes.services.controller.core.actions import Create, Delete, Patch, RecordEvent
from pybernetes.services.controller.core.storage import (
    attachment,
    ephemeral,
    expansion,
    protection,
)
from tests.support.builders import pod

GONE = "2026-01-01T00:00:00Z"
USES_DATA = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
TEMPLATE = {"metadata": {"labels": {"app": "web"}}, "spec": {"accessModes": ["ReadWriteOnce"]}}
EPHEMERAL = [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": TEMPLATE}}]


def claim(name: str = "data", *, size: str = "1Gi", has: str = "1Gi", **meta: Any) -> Any:
    meta = {"name": name, "namespace": "default", "uid": name, **meta}
    spec = {"volumeName": "pv", "resources": {"requests": {"storage": size}}}
    status = {"phase": "Bound", "capacity": {"storage": has}}
    return msgspec.convert(
        {"metadata": meta, "spec": spec, "status": status}, PersistentVolumeClaim
    )


def volume(size: str = "1Gi", *, by: str = "", **spec: Any) -> PersistentVolume:
    meta = {"name": "pv", "annotations": {volumes.PROVISIONED_BY: by} if by else {}}
    spec["claimRef"] = {"namespace": "default", "name": "data", "uid": "data"}
    tree = {"metadata": meta, "spec": {"capacity": {"storage": size}} | spec}
    return msgspec.convert(tree, PersistentVolume)


@pytest.mark.parametrize(
    ("held", "is_used", "finalizers"),
    [
        (claim(), True, [protection.PVC_FINALIZER]),
        (claim(finalizers=[protection.PVC_FINALIZER]), False, "as before"),
        (claim(finalizers=["x", protection.PVC_FINALIZER], deletionTimestamp=GONE), False, ["x"]),
        (claim(finalizers=[protection.PVC_FINALIZER], deletionTimestamp=GONE), True, "as before"),
        (claim(deletionTimestamp=GONE), True, "as before"),
    ],
)
def test_what_is_deleted_is_held_while_it_is_used(
    held: PersistentVolumeClaim, is_used: bool, finalizers: Any
) -> None:
    actions = list(
        protection.reconcile(protection.Observed(held, protection.PVC_FINALIZER, is_used))
    )
    wanted = [Patch(held, {"metadata": {"finalizers": finalizers}})]
    assert actions == ([] if finalizers == "as before" else wanted)


def test_a_pod_uses_its_claims_as_long_as_it_is_there_and_has_a_node() -> None:
    assert not protection.uses(pod(volumes=USES_DATA), claim())
    assert protection.uses(pod(node="a", volumes=USES_DATA), claim())
    assert protection.uses(pod(node="a", phase="Succeeded", volumes=USES_DATA), claim())
    assert not protection.uses(pod(node="a", volumes=USES_DATA), claim("other"))


def makes(it: Pod, *there: PersistentVolumeClaim) -> list[Any]:
    seen = ephemeral.Observed(it, {each.metadata.name: each for each in there})
    return list(ephemeral.reconcile(seen))


def test_a_pod_gets_a_claim_of_its_own_for_each_ephemeral_volume() -> None:
    it = pod("web", volumes=EPHEMERAL)
    (made,) = makes(it)
    assert isinstance(made, Create)
    meta = made.tree["metadata"]
    assert (meta["name"], meta["labels"]) == ("web-scratch", {"app": "web"})
    assert meta["ownerReferences"][0]["uid"] == it.metadata.uid
    assert made.tree["spec"] == {"accessModes": ["ReadWriteOnce"]}
    assert makes(it, claim("web-scratch", ownerReferences=meta["ownerReferences"])) == []


def test_a_claim_of_somebody_else_is_not_taken() -> None:
    (said,) = makes(pod("web", volumes=EPHEMERAL), claim("web-scratch"))
    assert isinstance(said, RecordEvent)
    assert said.reason == "FailedBinding"
    assert said.message.endswith("was not created for pod default/web (pod is not owner)")


def test_directories_grow_at_once_and_other_volumes_by_their_drivers() -> None:
    wants = claim(size="3Gi")
    has = volume(by=local_volumes.PROVISIONER)
    more, status, said = expansion.reconcile(expansion.Observed(wants, has))
    assert more == Patch(has, {"spec": {"capacity": {"storage": "3Gi"}}})
    assert isinstance(status, Patch)
    assert status.tree == {"status": {"capacity": {"storage": "3Gi"}}}
    assert isinstance(said, RecordEvent)
    (waits,) = expansion.reconcile(expansion.Observed(wants, volume(by="disk.example.com")))
    assert isinstance(waits, RecordEvent)
    assert waits.reason == "ExternalExpanding"
    assert list(expansion.reconcile(expansion.Observed(claim(), has))) == []


DISK = {"driver": "disk.example.com", "volumeHandle": "1"}
NAME = attachment.name_of("1", "disk.example.com", "a")


def attached(node: str, name: str = "") -> VolumeAttachment:
    name = name or attachment.name_of("1", "disk.example.com", node)
    return msgspec.convert(
        {"metadata": {"name": name}, "spec": {"nodeName": node}}, VolumeAttachment
    )


def test_a_volume_is_attached_where_it_is_used_and_nowhere_else() -> None:
    disk, it = volume(csi=DISK, accessModes=["ReadWriteOnce"]), pod(node="a")

    def actions(*there: VolumeAttachment, **seen: Any) -> list[Any]:
        return list(attachment.reconcile(attachment.Observed(disk, attachments=there, **seen)))

    (made,) = actions(users=(("a", it),))
    assert made.tree["metadata"]["name"] == NAME
    assert made.tree["spec"]["source"] == {"persistentVolumeName": "pv"}
    assert actions(attached("a"), users=(("a", it),)) == []
    assert actions(attached("a")) == [Delete(attached("a"))]
    assert actions(attached("a", "a-user's")) == []
    detached, why = actions(attached("b"), users=(("a", it),))
    assert detached == Delete(attached("b"))
    assert why.reason == "FailedAttachVolume"
    driver = msgspec.convert({"spec": {"attachRequired": False}}, CSIDriver)
    assert actions(users=(("a", it),), driver=driver) == []
