"""PV and PVC binding, dynamic provisioning and reclaiming."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.machinery import local_volumes, volumes
from pybernetes.services.controller.core.actions import Create, Delete, Patch, RecordEvent
from pybernetes.services.controller.core.storage import claims, reclaiming

DONE = {volumes.BIND_COMPLETED: "yes"}
OURS = {volumes.BOUND_BY_CONTROLLER: "yes"}


def claim(size: str = "1Gi", *, status: Any = None, **fields: Any) -> PersistentVolumeClaim:
    """A PVC named `data`; further keyword arguments are spec fields."""
    annotations = fields.pop("annotations", {})
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""} | fields
    spec["resources"] = {"requests": {"storage": size}}
    meta = {"name": "data", "namespace": "ns", "uid": "c1", "annotations": annotations}
    tree = {"metadata": meta, "spec": spec, "status": status or {"phase": "Pending"}}
    return msgspec.convert(tree, PersistentVolumeClaim)


def volume(name: str = "pv", size: str = "1Gi", *, ref: str | None = None, **fields: Any) -> Any:
    """An unbound PV; with `ref`, one bound to the PVC `data` with that uid."""
    meta: dict[str, Any] = {"name": name, "uid": name}
    meta |= {key: fields.pop(key) for key in ("labels", "annotations") if key in fields}
    phase = fields.pop("phase", "Available")
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}} | fields
    if ref is not None:
        spec["claimRef"] = {"namespace": "ns", "name": "data", "uid": ref}
    tree = {"metadata": meta, "spec": spec, "status": {"phase": phase}}
    return msgspec.convert(tree, PersistentVolume)


def storage_class(provisioner: str = local_volumes.PROVISIONER, **fields: Any) -> StorageClass:
    tree = {"metadata": {"name": "standard"}, "provisioner": provisioner}
    return msgspec.convert(tree | {"reclaimPolicy": "Delete"} | fields, StorageClass)


def node(name: str = "node-1", **annotations: str) -> Node:
    root = {local_volumes.ROOT: "/data"}
    meta = {"name": name, "labels": {"kubernetes.io/hostname": name}, "annotations": root}
    return msgspec.convert({"metadata": meta}, Node)


def passes(seen: claims.Observed) -> list[Any]:
    return list(claims.reconcile(seen))


def said(actions: list[Any]) -> list[tuple[str, str]]:
    return [(each.reason, each.message) for each in actions if isinstance(each, RecordEvent)]


def test_a_binding_is_written_on_the_volume_first() -> None:
    has, wants = volume(), claim()
    first, phase, second, status = passes(claims.Observed(wants, candidates=(has,)))
    assert first.obj is has
    assert first.is_versioned
    assert first.tree["spec"]["claimRef"]["uid"] == "c1"
    assert first.tree["metadata"] == {"annotations": OURS}
    assert (phase.obj, phase.tree["status"]["phase"]) == (has, "Bound")
    changed = {"metadata": {"annotations": OURS | DONE}, "spec": {"volumeName": "pv"}}
    assert second == Patch(wants, changed)
    assert status.tree["status"] == {
        "phase": "Bound",
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "currentVolumeAttributesClassName": None,
    }


def test_a_whole_binding_is_left_alone() -> None:
    status = {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}
    wants = claim(volumeName="pv", annotations=DONE, status=status)
    assert passes(claims.Observed(wants, volume(ref="c1", phase="Bound"))) == []


@pytest.mark.parametrize(
    ("wants", "there", "gets"),
    [
        (claim("2Gi"), [volume("a", "1Gi"), volume("b", "5Gi"), volume("c", "3Gi")], "c"),
        (claim("2Gi"), [volume("a", "1Gi")], None),
        (claim(), [volume(storageClassName="fast")], None),
        (claim(storageClassName="fast"), [volume(storageClassName="fast")], "pv"),
        (claim(accessModes=["ReadWriteMany"]), [volume()], None),
        (claim(volumeMode="Block"), [volume()], None),
        (claim(selector={"matchLabels": {"disk": "ssd"}}), [volume()], None),
        (
            claim(selector={"matchLabels": {"disk": "ssd"}}),
            [volume("a"), volume("b", labels={"disk": "ssd"})],
            "b",
        ),
        (claim(), [volume(phase="Released", ref="c0")], None),
        (claim(), [volume("a"), volume("b", "9Gi", ref="")], "b"),
        (claim(), [volume("a"), volume("b", ref="c1", phase="Bound")], "b"),
        (
            claim(),
            [volume("a", accessModes=["ReadWriteOnce", "ReadOnlyMany"]), volume("b", "9Gi")],
            "b",
        ),
    ],
)
def test_the_smallest_volume_that_fits_is_taken_unless_one_is_reserved(
    wants: PersistentVolumeClaim, there: list[PersistentVolume], gets: str | None
) -> None:
    found = volumes.best(wants, there)
    assert (found.metadata.name if found else None) == gets


def test_claims_that_look_at_the_same_time_want_different_ones_of_equal_volumes() -> None:
    there, wants = [volume(f"pv-{number}") for number in range(20)], claim()
    found = set()
    for number in range(20):
        meta = msgspec.structs.replace(wants.metadata, uid=f"c{number}")
        best = volumes.best(msgspec.structs.replace(wants, metadata=meta), there)
        found.add(best.metadata.name if best else None)
    assert len(found) > 10


@pytest.mark.parametrize(
    ("there", "reason", "text"),
    [
        (volume(ref="c0"), "FailedBinding", 'volume "pv" already bound to a different claim.'),
        (
            volume(size="1Mi"),
            "VolumeMismatch",
            'Cannot bind to requested volume "pv": requested PV is too small',
        ),
        (
            volume(storageClassName="fast"),
            "VolumeMismatch",
            'Cannot bind to requested volume "pv": storageClassName does not match',
        ),
    ],
)
def test_a_volume_asked_for_by_name_must_be_free_and_fit(
    there: PersistentVolume, reason: str, text: str
) -> None:
    wants = claim(volumeName="pv")
    assert said(passes(claims.Observed(wants, there))) == [(reason, text)]


def test_a_bound_claim_without_its_volume_is_lost_and_says_so_once() -> None:
    wants = claim(volumeName="pv", annotations=DONE, status={"phase": "Bound"})
    actions = passes(claims.Observed(wants))
    assert actions[0].tree["status"]["phase"] == "Lost"
    text = "Bound claim has lost its PersistentVolume. Data on the volume is lost!"
    assert said(actions) == [("ClaimLost", text)]
    lost = claim(volumeName="pv", annotations=DONE, status={"phase": "Lost"})
    assert passes(claims.Observed(lost)) == []


def test_a_delayed_claim_waits_for_a_pod_and_then_for_its_node() -> None:
    wants = claim(storageClassName="standard")
    delayed = storage_class(volumeBindingMode=volumes.DELAYED)
    free = volume(storageClassName="standard")
    seen = claims.Observed(wants, candidates=(free,), storage_class=delayed)
    text = "waiting for first consumer to be created before binding"
    assert said(passes(seen)) == [("WaitForFirstConsumer", text)]
    seen = claims.Observed(wants, storage_class=delayed, waiting=("web-0",))
    text = "waiting for pod web-0 to be scheduled"
    assert said(passes(seen)) == [("WaitForPodScheduled", text)]


def test_a_claim_that_names_no_class_gets_the_default_one_late() -> None:
    wants = claim(storageClassName=None)
    (named,) = passes(claims.Observed(wants, default_class="standard"))
    assert named == Patch(wants, {"spec": {"storageClassName": "standard"}})
    text = "no persistent volumes available for this claim and no storage class is set"
    assert said(passes(claims.Observed(wants))) == [("FailedBinding", text)]
    none = claim()
    assert said(passes(claims.Observed(none, default_class="standard"))) != []


def test_a_directory_is_made_where_the_scheduler_says() -> None:
    wants = claim(storageClassName="standard", annotations={volumes.SELECTED_NODE: "node-1"})
    delayed = storage_class(volumeBindingMode=volumes.DELAYED)
    _, made = passes(claims.Observed(wants, storage_class=delayed, nodes=(node(),)))
    assert isinstance(made, Create)
    assert made.tree["metadata"]["name"] == "pvc-c1"
    spec = made.tree["spec"]
    assert spec["local"] == {"path": "/data/pvc-c1"}
    assert spec["claimRef"]["uid"] == "c1"
    assert spec["persistentVolumeReclaimPolicy"] == "Delete"
    (term,) = spec["nodeAffinity"]["required"]["nodeSelectorTerms"]
    assert term["matchExpressions"][0]["values"] == ["node-1"]


def test_a_node_that_offers_no_directory_is_not_asked_again() -> None:
    wants = claim(storageClassName="standard", annotations={volumes.SELECTED_NODE: "node-1"})
    *_, back = passes(claims.Observed(wants, storage_class=storage_class()))
    assert back == Patch(wants, {"metadata": {"annotations": {volumes.SELECTED_NODE: None}}})


@pytest.mark.parametrize(
    ("found", "fields", "reason", "text"),
    [
        (None, {}, "ProvisioningFailed", 'storageclass.storage.k8s.io "standard" not found'),
        (
            storage_class(volumes.NO_PROVISIONER),
            {},
            "ProvisioningFailed",
            "no volume plugin matched name: kubernetes.io/no-provisioner",
        ),
        (
            storage_class("disk.example.com"),
            {},
            "ExternalProvisioning",
            "Waiting for a volume to be created either by the external provisioner"
            " 'disk.example.com' or manually by the system administrator. If volume creation is"
            " delayed, please verify that the provisioner is running and correctly registered.",
        ),
        (
            storage_class(),
            {"volumeMode": "Block"},
            "ProvisioningFailed",
            'failed to provision volume with StorageClass "standard": block volumes are not'
            " supported by the provisioner",
        ),
    ],
)
def test_what_cannot_be_made_here_is_said(
    found: StorageClass | None, fields: dict[str, Any], reason: str, text: str
) -> None:
    wants = claim(storageClassName="standard", **fields)
    seen = claims.Observed(wants, storage_class=found, nodes=(node(),))
    assert said(passes(seen)) == [(reason, text)]


def reclaims(there: PersistentVolume, **seen: Any) -> list[Any]:
    return list(reclaiming.reconcile(reclaiming.Observed(there, **seen)))


def phases(actions: list[Any]) -> list[str]:
    return [each.tree["status"]["phase"] for each in actions if isinstance(each, Patch)]


def test_a_volume_says_how_it_is() -> None:
    assert phases(reclaims(volume(phase="Pending"))) == ["Available"]
    assert phases(reclaims(volume(phase="Pending", ref=""))) == ["Available"]
    bound = claim(volumeName="pv")
    assert phases(reclaims(volume(phase="Pending", ref="c1"), claim=bound)) == ["Bound"]
    # the PVC's reconcile completes the binding
    assert reclaims(volume(ref="c1"), claim=claim()) == []
    assert phases(reclaims(volume(phase="Bound", ref="c0"), claim=bound)) == ["Released"]
    assert phases(reclaims(volume(phase="Bound", ref="c1"))) == ["Released"]


def test_a_released_volume_is_kept_deleted_or_emptied_as_it_says() -> None:
    def released(policy: str, **fields: Any) -> Any:
        fields |= {"persistentVolumeReclaimPolicy": policy}
        return volume(phase="Released", ref="c0", **fields)

    assert reclaims(released("Retain")) == []
    ours = {volumes.PROVISIONED_BY: local_volumes.PROVISIONER}
    directory = released("Delete", annotations=ours)
    assert reclaims(directory) == [Delete(directory, is_versioned=True)]
    theirs = {volumes.PROVISIONED_BY: "disk.example.com"}
    assert reclaims(released("Delete", annotations=theirs)) == []
    failed, why = reclaims(released("Delete", nfs={"server": "a", "path": "/"}))
    assert phases([failed]) == ["Failed"]
    assert why.reason == "VolumeFailedDelete"

    path = released("Recycle", hostPath={"path": "/tmp/x"})
    (waits,) = reclaims(path, users=("ns/web",))
    assert waits.message == "Volume is used by pods: ns/web"
    assert isinstance(reclaims(path, users=("ns/web",), claim=claim())[0], Create)
    (made,) = reclaims(path)
    assert made.tree["metadata"]["name"] == "recycler-for-pv"
    emptied = msgspec.convert({**made.tree, "status": {"phase": "Succeeded"}}, Pod)
    gone, told, free, phase = reclaims(path, recycler=emptied)
    assert gone == Delete(emptied)
    assert told.reason == "VolumeRecycled"
    assert free.tree["spec"] == {"claimRef": {"uid": None, "resourceVersion": None}}
    assert phases([phase]) == ["Available"]


@pytest.mark.parametrize("path", ["/data", "/tmp/../data", "/tmp"])
def test_a_path_outside_of_tmp_is_never_deleted(path: str) -> None:
    policy = {"persistentVolumeReclaimPolicy": "Delete", "hostPath": {"path": path}}
    failed, why = reclaims(volume(phase="Released", ref="c0", **policy))
    assert phases([failed]) == ["Failed"]
    text = f"host_path deleter only supports /tmp/.+ but received provided {path}"
    assert why.message == text


def test_a_path_below_tmp_is_emptied_before_its_volume_is_deleted() -> None:
    policy = {"persistentVolumeReclaimPolicy": "Delete", "hostPath": {"path": "/tmp/x"}}
    there = volume(phase="Released", ref="c0", **policy)
    (made,) = reclaims(there)
    emptied = msgspec.convert({**made.tree, "status": {"phase": "Succeeded"}}, Pod)
    assert reclaims(there, recycler=emptied) == [Delete(emptied), Delete(there, is_versioned=True)]


def test_a_pod_that_emptied_a_volume_for_another_claim_counts_for_nothing() -> None:
    policy = {"persistentVolumeReclaimPolicy": "Recycle", "hostPath": {"path": "/tmp/x"}}
    (made,) = reclaims(volume(phase="Released", ref="c0", **policy))
    old = msgspec.convert({**made.tree, "status": {"phase": "Succeeded"}}, Pod)
    assert reclaims(volume(phase="Released", ref="c2", **policy), recycler=old) == [Delete(old)]
