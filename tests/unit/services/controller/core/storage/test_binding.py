"""PV and PVC binding, dynamic provisioning and reclaiming."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.contracts import local_volumes
from pybernetes.machinery import well_known
from pybernetes.rules import volumes
from pybernetes.services.controller.core.actions import Create, Delete, Patch, RecordEvent
from pybernetes.services.controller.core.storage import claims, reclaiming

BIND_COMPLETED = {volumes.BIND_COMPLETED: "yes"}
BOUND_BY_CONTROLLER = {volumes.BOUND_BY_CONTROLLER: "yes"}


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


def reconcile_pvc(inputs: claims.Observed) -> list[Any]:
    return list(claims.reconcile(inputs))


def events(actions: list[Any]) -> list[tuple[str, str]]:
    return [(each.reason, each.message) for each in actions if isinstance(each, RecordEvent)]


def test_binding_writes_the_pv_before_the_pvc() -> None:
    pv = volume()
    pvc = claim()
    first, phase, second, status = reconcile_pvc(claims.Observed(pvc, candidates=(pv,)))
    assert first.obj is pv
    assert first.is_versioned
    assert first.tree["spec"]["claimRef"]["uid"] == "c1"
    assert first.tree["metadata"] == {"annotations": BOUND_BY_CONTROLLER}
    assert (phase.obj, phase.tree["status"]["phase"]) == (pv, "Bound")
    changed = {
        "metadata": {"annotations": BOUND_BY_CONTROLLER | BIND_COMPLETED},
        "spec": {"volumeName": "pv"},
    }
    assert second == Patch(pvc, changed)
    assert status.tree["status"] == {
        "phase": "Bound",
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "currentVolumeAttributesClassName": None,
    }


def test_complete_binding_needs_no_action() -> None:
    status = {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}
    pvc = claim(volumeName="pv", annotations=BIND_COMPLETED, status=status)
    assert reconcile_pvc(claims.Observed(pvc, volume(ref="c1", phase="Bound"))) == []


@pytest.mark.parametrize(
    ("pvc", "existing", "expected"),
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
def test_smallest_matching_pv_is_chosen_unless_one_is_prebound(
    pvc: PersistentVolumeClaim, existing: list[PersistentVolume], expected: str | None
) -> None:
    best = volumes.best_match(pvc, existing)
    assert (best.metadata.name if best else None) == expected


def test_concurrent_pvcs_spread_over_equal_pvs() -> None:
    existing = [volume(f"pv-{number}") for number in range(20)]
    pvc = claim()
    chosen_pvs = set()
    for number in range(20):
        meta = msgspec.structs.replace(pvc.metadata, uid=f"c{number}")
        best = volumes.best_match(msgspec.structs.replace(pvc, metadata=meta), existing)
        chosen_pvs.add(best.metadata.name if best else None)
    assert len(chosen_pvs) > 10


@pytest.mark.parametrize(
    ("existing", "reason", "text"),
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
        (
            volume(volumeAttributesClassName="gold"),
            "VolumeMismatch",
            'Cannot bind to requested volume "pv": volumeAttributesClassName does not match',
        ),
    ],
)
def test_pv_requested_by_name_must_be_unbound_and_compatible(
    existing: PersistentVolume, reason: str, text: str
) -> None:
    pvc = claim(volumeName="pv")
    assert events(reconcile_pvc(claims.Observed(pvc, existing))) == [(reason, text)]


def test_bound_pvc_without_its_pv_is_marked_lost_once() -> None:
    pvc = claim(volumeName="pv", annotations=BIND_COMPLETED, status={"phase": "Bound"})
    actions = reconcile_pvc(claims.Observed(pvc))
    assert actions[0].tree["status"]["phase"] == "Lost"
    text = "Bound claim has lost its PersistentVolume. Data on the volume is lost!"
    assert events(actions) == [("ClaimLost", text)]
    lost = claim(volumeName="pv", annotations=BIND_COMPLETED, status={"phase": "Lost"})
    assert reconcile_pvc(claims.Observed(lost)) == []


@pytest.mark.parametrize(
    ("name", "existing"),
    [("", None), ("pv", None), ("pv", volume(ref="c0")), ("pv", volume("pv", "1Mi"))],
)
def test_lost_pvc_is_pending_again_without_its_annotations(name: str, existing: Any) -> None:
    pvc = claim(volumeName=name, status={"phase": "Lost"})
    assert phases(reconcile_pvc(claims.Observed(pvc, existing))) == ["Pending"]


def test_prebound_pv_without_the_access_mode_is_passed_over() -> None:
    existing = (volume("a", ref="", accessModes=["ReadOnlyMany"]), volume("b", "9Gi"))
    assert reconcile_pvc(claims.Observed(claim(), candidates=existing))[0].obj is existing[1]


@pytest.mark.parametrize(("size", "expected"), [("3072Mi", "3Gi"), ("large", "7Gi")])
def test_pvc_gets_the_capacity_from_before_an_unfinished_resize(size: str, expected: str) -> None:
    pv = volume("pv", "7Gi", annotations={"volume.alpha.kubernetes.io/pre-resize-capacity": size})
    *_, patch = reconcile_pvc(claims.Observed(claim(), candidates=(pv,)))
    assert patch.tree["status"]["capacity"] == {"storage": expected}


def test_wait_for_first_consumer_waits_for_a_pod_and_its_node() -> None:
    pvc = claim(storageClassName="standard")
    delayed = storage_class(volumeBindingMode=volumes.WAIT_FOR_FIRST_CONSUMER)
    free = volume(storageClassName="standard")
    inputs = claims.Observed(pvc, candidates=(free,), storage_class=delayed)
    text = "waiting for first consumer to be created before binding"
    assert events(reconcile_pvc(inputs)) == [("WaitForFirstConsumer", text)]
    inputs = claims.Observed(pvc, storage_class=delayed, waiting=("web-0",))
    text = "waiting for pod web-0 to be scheduled"
    assert events(reconcile_pvc(inputs)) == [("WaitForPodScheduled", text)]


def test_pvc_without_a_storage_class_gets_the_default_retroactively() -> None:
    pvc = claim(storageClassName=None)
    (action,) = reconcile_pvc(claims.Observed(pvc, default_class="standard"))
    assert action == Patch(pvc, {"spec": {"storageClassName": "standard"}})
    text = "no persistent volumes available for this claim and no storage class is set"
    assert events(reconcile_pvc(claims.Observed(pvc))) == [("FailedBinding", text)]
    none = claim()
    assert events(reconcile_pvc(claims.Observed(none, default_class="standard"))) != []


def test_local_pv_is_provisioned_on_the_selected_node() -> None:
    pvc = claim(storageClassName="standard", annotations={volumes.SELECTED_NODE: "node-1"})
    delayed = storage_class(volumeBindingMode=volumes.WAIT_FOR_FIRST_CONSUMER)
    _, create = reconcile_pvc(claims.Observed(pvc, storage_class=delayed, nodes=(node(),)))
    assert isinstance(create, Create)
    assert create.tree["metadata"]["name"] == "pvc-c1"
    spec = create.tree["spec"]
    assert spec["local"] == {"path": "/data/pvc-c1"}
    assert spec["claimRef"]["uid"] == "c1"
    assert spec["persistentVolumeReclaimPolicy"] == "Delete"
    (term,) = spec["nodeAffinity"]["required"]["nodeSelectorTerms"]
    assert term["matchExpressions"][0]["values"] == ["node-1"]


def test_selected_node_is_cleared_if_it_has_no_local_volumes() -> None:
    pvc = claim(storageClassName="standard", annotations={volumes.SELECTED_NODE: "node-1"})
    *_, patch = reconcile_pvc(claims.Observed(pvc, storage_class=storage_class()))
    assert patch == Patch(pvc, {"metadata": {"annotations": {volumes.SELECTED_NODE: None}}})


@pytest.mark.parametrize(
    ("found", "fields", "reason", "text"),
    [
        (None, {}, "ProvisioningFailed", 'storageclass.storage.k8s.io "standard" not found'),
        (
            storage_class(well_known.NO_PROVISIONER),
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
        (
            storage_class(),
            {"volumeAttributesClassName": "gold"},
            "ProvisioningFailed",
            'failed to provision volume with StorageClass "standard": VolumeAttributesClasses are'
            " not supported by the provisioner",
        ),
    ],
)
def test_unprovisionable_pvc_records_an_event(
    found: StorageClass | None, fields: dict[str, Any], reason: str, text: str
) -> None:
    pvc = claim(storageClassName="standard", **fields)
    inputs = claims.Observed(pvc, storage_class=found, nodes=(node(),))
    assert events(reconcile_pvc(inputs)) == [(reason, text)]


def reconcile_pv(existing: PersistentVolume, **inputs: Any) -> list[Any]:
    return list(reclaiming.reconcile(reclaiming.Observed(existing, **inputs)))


def phases(actions: list[Any]) -> list[str]:
    return [each.tree["status"]["phase"] for each in actions if isinstance(each, Patch)]


def test_pv_phase_follows_its_claim_ref() -> None:
    assert phases(reconcile_pv(volume(phase="Pending"))) == ["Available"]
    assert phases(reconcile_pv(volume(phase="Pending", ref=""))) == ["Available"]
    bound = claim(volumeName="pv")
    assert phases(reconcile_pv(volume(phase="Pending", ref="c1"), claim=bound)) == ["Bound"]
    # the PVC's reconcile completes the binding
    assert reconcile_pv(volume(ref="c1"), claim=claim()) == []
    assert phases(reconcile_pv(volume(phase="Bound", ref="c0"), claim=bound)) == ["Released"]
    assert phases(reconcile_pv(volume(phase="Bound", ref="c1"))) == ["Released"]


def test_released_pv_is_retained_deleted_or_recycled_by_policy() -> None:
    def released(policy: str, **fields: Any) -> Any:
        fields |= {"persistentVolumeReclaimPolicy": policy}
        return volume(phase="Released", ref="c0", **fields)

    assert reconcile_pv(released("Retain")) == []
    built_in = {volumes.PROVISIONED_BY: local_volumes.PROVISIONER}
    directory = released("Delete", annotations=built_in)
    assert reconcile_pv(directory) == [Delete(directory, is_versioned=True)]
    external = {volumes.PROVISIONED_BY: "disk.example.com"}
    assert reconcile_pv(released("Delete", annotations=external)) == []
    failed, event = reconcile_pv(released("Delete", nfs={"server": "a", "path": "/"}))
    assert phases([failed]) == ["Failed"]
    assert event.reason == "VolumeFailedDelete"

    path = released("Recycle", hostPath={"path": "/tmp/x"})
    (in_use_event,) = reconcile_pv(path, users=("ns/web",))
    assert in_use_event.message == "Volume is used by pods: ns/web"
    assert isinstance(reconcile_pv(path, users=("ns/web",), claim=claim())[0], Create)
    (create,) = reconcile_pv(path)
    assert create.tree["metadata"]["name"] == "recycler-for-pv"
    recycler = msgspec.convert({**create.tree, "status": {"phase": "Succeeded"}}, Pod)
    delete, recycled_event, free, phase = reconcile_pv(path, recycler=recycler)
    assert delete == Delete(recycler)
    assert recycled_event.reason == "VolumeRecycled"
    assert free.tree["spec"] == {"claimRef": {"uid": None}}
    assert phases([phase]) == ["Available"]


@pytest.mark.parametrize("path", ["/data", "/tmp/../data", "/tmp"])
def test_host_path_outside_tmp_is_never_deleted(path: str) -> None:
    policy = {"persistentVolumeReclaimPolicy": "Delete", "hostPath": {"path": path}}
    failed, event = reconcile_pv(volume(phase="Released", ref="c0", **policy))
    assert phases([failed]) == ["Failed"]
    text = f"host_path deleter only supports /tmp/.+ but received provided {path}"
    assert event.message == text


def test_host_path_under_tmp_is_scrubbed_before_its_pv_is_deleted() -> None:
    policy = {"persistentVolumeReclaimPolicy": "Delete", "hostPath": {"path": "/tmp/x"}}
    existing = volume(phase="Released", ref="c0", **policy)
    (create,) = reconcile_pv(existing)
    recycler = msgspec.convert({**create.tree, "status": {"phase": "Succeeded"}}, Pod)
    assert reconcile_pv(existing, recycler=recycler) == [
        Delete(recycler),
        Delete(existing, is_versioned=True),
    ]


def test_recycler_pod_of_an_earlier_pvc_is_deleted_and_ignored() -> None:
    policy = {"persistentVolumeReclaimPolicy": "Recycle", "hostPath": {"path": "/tmp/x"}}
    (create,) = reconcile_pv(volume(phase="Released", ref="c0", **policy))
    old = msgspec.convert({**create.tree, "status": {"phase": "Succeeded"}}, Pod)
    assert reconcile_pv(volume(phase="Released", ref="c2", **policy), recycler=old) == [Delete(old)]
