"""Data sources of PVCs, and VolumeSnapshots of local PVs."""

from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import PersistentVolume
from pybernetes.contracts import local_volumes
from pybernetes.rules import volumes
from pybernetes.services.controller.core.actions import Patch, RecordEvent
from pybernetes.services.controller.core.storage import claims
from pybernetes.services.controller.core.storage.snapshots import contents, snapshots
from pybernetes.services.controller.core.storage.snapshots.objects import (
    VolumeSnapshot,
    VolumeSnapshotClass,
    VolumeSnapshotContent,
)

from .test_binding import claim, events, node, storage_class, volume

NOW = datetime(2026, 1, 1, tzinfo=UTC)
CLONE = {"kind": "PersistentVolumeClaim", "name": "a"}
OURS = local_volumes.PROVISIONER


def local(size: str = "1Gi") -> PersistentVolume:
    labels = {local_volumes.NODE: "node-1"}
    annotations = {volumes.PROVISIONED_BY: OURS}
    found: PersistentVolume = volume(
        "source", size, labels=labels, annotations=annotations, local={"path": "/data/source"}
    )
    return found


def reconcile_copy(ref: dict[str, str], source: Any, *candidates: Any) -> list[Any]:
    pvc = claim(storageClassName="standard", dataSourceRef=ref)
    observed = claims.Observed(
        pvc, None, candidates, storage_class(), nodes=(node(),), source=source
    )
    return list(claims.reconcile(observed))


@pytest.mark.parametrize(
    ("ref", "source", "reason"),
    [
        (CLONE, None, "does not exist"),
        (CLONE, claim(), "is not bound yet"),
        (CLONE, volume(), "is not a volume of pybernetes.io/local-path"),
        (CLONE, local("2Gi"), "has a size of 2Gi, more than the requested 1Gi"),
        (CLONE | {"namespace": "b"}, local(), "is in another namespace, which is not supported"),
        (CLONE | {"apiGroup": "a.io"}, None, "it needs a volume populator"),
    ],
)
def test_unusable_data_source_gives_an_event_and_no_volume(
    ref: dict[str, str], source: Any, reason: str
) -> None:
    _annotation, event = reconcile_copy(ref, source)
    assert (event.type, event.reason) == ("Warning", "ProvisioningFailed")
    assert event.message.endswith(reason)


def test_clone_gets_a_copy_even_if_an_empty_pv_is_available() -> None:
    _annotation, create = reconcile_copy(CLONE, local(), volume(storageClassName="standard"))
    assert create.tree["metadata"]["annotations"][local_volumes.COPY_FROM] == "source"


def test_pv_is_not_bound_until_its_copy_is_complete() -> None:
    copying = {local_volumes.COPY_FROM: "source"}
    assert reconcile_copy(CLONE, local(), volume(ref="c1", annotations=copying)) == []
    failed = volume(ref="c1", annotations=copying | {local_volumes.COPY_ERROR: "no space"})
    (event,) = reconcile_copy(CLONE, local(), failed)
    assert events([event]) == [("ProvisioningFailed", "no space")]


def snapshot(class_name: str = "", **status: Any) -> VolumeSnapshot:
    spec = {"source": {"persistentVolumeClaimName": "data"}, "volumeSnapshotClassName": class_name}
    meta = {"name": "s", "namespace": "ns", "uid": "s1"}
    return msgspec.convert({"metadata": meta, "spec": spec, "status": status}, VolumeSnapshot)


def snapshot_class(name: str, driver: str) -> VolumeSnapshotClass:
    meta = {"name": name, "annotations": {snapshots.IS_DEFAULT_CLASS: "true"}}
    return msgspec.convert({"metadata": meta, "driver": driver}, VolumeSnapshotClass)


def content(driver: str, **fields: Any) -> VolumeSnapshotContent:
    meta = {"name": "snapcontent-s1", "uid": "k1", "finalizers": [contents.FINALIZER]}
    spec = {"driver": driver, "deletionPolicy": "Delete", "source": {"snapshotHandle": "source"}}
    return msgspec.convert({"metadata": meta | fields, "spec": spec}, VolumeSnapshotContent)


def test_snapshots_of_other_drivers_are_left_alone() -> None:
    classes = (snapshot_class("csi", "a.io"),)
    foreign = content("a.io")
    for observed in (
        snapshots.Observed(snapshot(), NOW, source=volume()),
        snapshots.Observed(snapshot(), NOW, source=claim(), provisioner="a.io"),
        snapshots.Observed(snapshot("csi"), NOW, classes=classes),
        snapshots.Observed(snapshot(), NOW, content=foreign),
        snapshots.Observed(snapshot(boundVolumeSnapshotContentName="gone"), NOW),
    ):
        assert list(snapshots.reconcile(observed)) == []
    assert list(contents.reconcile(contents.Observed(foreign, NOW))) == []


def test_snapshot_gets_the_default_class_of_our_driver() -> None:
    classes = (snapshot_class("csi", "a.io"), snapshot_class("mine", OURS))
    observed = snapshots.Observed(snapshot(), NOW, classes=classes, source=local())
    change = {"spec": {"volumeSnapshotClassName": "mine"}}
    assert list(snapshots.reconcile(observed)) == [Patch(snapshot(), change)]


def test_error_of_another_controller_is_not_overwritten() -> None:
    observed = snapshots.Observed(snapshot(), NOW)
    patch, event = snapshots.reconcile(observed)
    assert isinstance(patch, Patch)
    message = 'cannot take the snapshot: PVC "data" does not exist'
    assert patch.tree["status"]["error"]["message"] == message
    assert events([event]) == [("SnapshotContentCreationFailed", message)]
    (only,) = snapshots.reconcile(replace(observed, snapshot=snapshot(error={"message": "theirs"})))
    assert isinstance(only, RecordEvent)


def test_handle_that_names_an_ordinary_pv_neither_exposes_nor_deletes_it() -> None:
    (patch,) = contents.reconcile(contents.Observed(content(OURS), NOW, volume=local()))
    assert isinstance(patch, Patch)
    assert patch.tree["status"]["readyToUse"] is False
    deleted = content(OURS, deletionTimestamp="2026-01-01T00:00:00Z")
    actions = contents.reconcile(contents.Observed(deleted, NOW, volume=local()))
    assert list(actions) == [Patch(deleted, {"metadata": {"finalizers": None}})]
