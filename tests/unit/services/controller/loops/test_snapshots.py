"""The snapshot controller for local PVs, beside the binder."""

import pytest

from pybernetes.api.core_v1 import Node
from pybernetes.api.core_v1 import PersistentVolume as Pv
from pybernetes.api.core_v1 import PersistentVolumeClaim as Pvc
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.contracts.local_volumes import COPY_FROM, PROVISIONER, ROOT, SNAPSHOT_GROUP
from pybernetes.rules import volumes
from pybernetes.services.controller.core.storage.snapshots.objects import (
    VolumeSnapshot,
    VolumeSnapshotClass,
    VolumeSnapshotContent,
)
from pybernetes.services.controller.core.storage.snapshots.snapshots import IS_DEFAULT_CLASS
from tests.support.simulated_cluster.manifests import Crd, claim, ready

KINDS = (VolumeSnapshot, VolumeSnapshotContent, VolumeSnapshotClass)
OF_DATA = {"source": {"persistentVolumeClaimName": "data"}}
RESTORE = {"apiGroup": SNAPSHOT_GROUP, "kind": "VolumeSnapshot", "name": "daily"}


@pytest.fixture
def cluster(start):
    cluster = start("persistentvolume-binder", "local-snapshot")
    cluster.put(Node, "a", annotations={ROOT: "/volumes"}, status=ready())
    cluster.put(StorageClass, "now", provisioner=PROVISIONER)
    cluster.put(Crd, "widgets.example.com")
    for plural in ("others", *(kind.resource.plural for kind in KINDS)):
        cluster.put(Crd, f"{plural}.{SNAPSHOT_GROUP}")
    cluster.wait()
    return cluster


def copy(cluster):
    """Do what the node agent does."""
    for each in cluster.all(Pv):
        cluster.edit(Pv, each.metadata.name, annotations={COPY_FROM: None})


def take_snapshot(cluster, **spec):
    cluster.put(VolumeSnapshot, "daily", spec=OF_DATA | spec)
    assert "does not exist" in cluster.get(VolumeSnapshot, "daily").status.error.message
    cluster.put(Pvc, "data", **claim(storageClassName="now"))
    cluster.wait(2)
    copy(cluster)
    assert cluster.get(VolumeSnapshot, "daily").status.ready_to_use


def stored(cluster):
    return [x for x in cluster.all(Pv) if "snapshot" in x.metadata.name and is_kept(x)]


def is_kept(obj):
    return obj.metadata.deletion_timestamp is None


@pytest.mark.sampled
@pytest.mark.parametrize("delay_s", [0, 0.9])
def test_a_deleted_snapshot_stays_until_a_waiting_claim_is_restored(cluster, delay_s):
    take_snapshot(cluster)
    cluster.put(
        StorageClass, "later", provisioner=PROVISIONER, volumeBindingMode="WaitForFirstConsumer"
    )
    cluster.delay(Pvc, delay_s)
    cluster.put(Pvc, "restored", **claim(storageClassName="later", dataSourceRef=RESTORE))
    cluster.delete(VolumeSnapshot, "daily")
    assert cluster.events("SnapshotDeletePending")
    cluster.edit(Pvc, "restored", annotations={volumes.SELECTED_NODE: "a"})
    cluster.wait(10)
    copy(cluster)
    cluster.wait(10)
    assert cluster.get(Pvc, "restored").status.phase == "Bound"
    assert (
        cluster.all(VolumeSnapshot) == cluster.all(VolumeSnapshotContent) == stored(cluster) == []
    )


def test_a_retained_snapshot_can_be_imported_again(cluster):
    cluster.put(VolumeSnapshotClass, "keep", driver=PROVISIONER, deletionPolicy="Retain")
    take_snapshot(cluster, volumeSnapshotClassName="keep")
    cluster.delete(VolumeSnapshot, "daily")
    (content,) = cluster.all(VolumeSnapshotContent)
    cluster.delete(VolumeSnapshotContent, content.metadata.name)
    cluster.put(VolumeSnapshot, "daily", spec={"source": {"volumeSnapshotContentName": "old"}})
    spec = {"driver": PROVISIONER, "source": {"snapshotHandle": content.handle}}
    spec["volumeSnapshotRef"] = {"namespace": "default", "name": "daily"}
    cluster.put(VolumeSnapshotContent, "old", spec=spec)
    assert cluster.get(VolumeSnapshot, "daily").status.ready_to_use


def test_nothing_is_restored_from_a_snapshot_whose_crd_is_deleted(cluster):
    take_snapshot(cluster)
    cluster.delete(Crd, f"volumesnapshots.{SNAPSHOT_GROUP}")
    cluster.wait()
    cluster.put(Pvc, "restored", **claim(storageClassName="now", dataSourceRef=RESTORE))
    assert cluster.get(Pvc, "restored").spec.volume_name == ""


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("spec", "text"),
    [
        (OF_DATA | {"volumeSnapshotClassName": "other"}, 'Class "other" does not exist'),
        (OF_DATA | {"volumeSnapshotClassName": "a"}, "and no parameters"),
        (OF_DATA, "several classes are the default: a, b"),
        ({"volumeSnapshotClassName": "b", "source": {}}, "its content"),
    ],
)
def test_a_snapshot_that_cannot_be_taken_says_why(cluster, spec, text):
    default = {"annotations": {IS_DEFAULT_CLASS: "true"}, "driver": PROVISIONER}
    cluster.put(VolumeSnapshotClass, "a", parameters={"speed": "high"}, **default)
    cluster.put(VolumeSnapshotClass, "b", **default)
    cluster.put(Pvc, "data", **claim(storageClassName="now"))
    cluster.put(VolumeSnapshot, "daily", spec=spec)
    assert text in cluster.get(VolumeSnapshot, "daily").status.error.message
