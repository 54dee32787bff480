"""Clones and VolumeSnapshots of the default StorageClass in a full cluster."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.contracts import local_volumes
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support.volume_snapshots import GROUP, claim, crds, pod, snapshot, tree
from tests.support.waiting import until

pytestmark = pytest.mark.invariant


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=2, runtime="fake") as started, started.namespace() as owner:
        owner.apply(*crds())
        yield started


def directory(pyb: Pyb, pvc: str) -> Path:
    """Wait until a PVC is bound, and return its directory."""
    bound = pyb.wait(PersistentVolumeClaim, pvc, lambda found: found.status.phase == "Bound")
    return stored(pyb, bound.spec.volume_name)


def stored(pyb: Pyb, volume: str) -> Path:
    local = pyb.get(PersistentVolume, volume).spec.local
    assert local is not None
    return Path(local.path)


def source(pyb: Pyb) -> Path:
    """Create the PVC `data` on node-2, and return a file in it."""
    pyb.apply(claim("data"), pod("data", nodeSelector={"kubernetes.io/hostname": "node-2"}))
    pyb.wait(Pod, "data", "Ready")
    (file := directory(pyb, "data") / "file").write_text("first")
    return file


def ready(pyb: Pyb, name: str) -> Json:
    """Wait until a snapshot is ready, and return its content."""
    found = pyb.wait("volumesnapshot", name, lambda each: each.get("status", {}).get("readyToUse"))
    assert (found["status"]["restoreSize"], found["status"].get("error")) == ("1Gi", None)
    content: Json = pyb.get(
        "volumesnapshotcontent", found["status"]["boundVolumeSnapshotContentName"]
    )
    return content


def warned(pyb: Pyb, text: str) -> None:
    until(lambda: any(text in each["message"] for each in pyb.list("events")), what=text)


def test_clone_waits_for_its_source_and_draws_its_pod_to_that_node(pyb: Pyb) -> None:
    file = source(pyb)
    pyb.apply(claim("second", clone="first"), pod("second"))
    warned(pyb, 'data source PersistentVolumeClaim "first" does not exist')
    pyb.apply(claim("first", clone="data"))
    assert pyb.wait(Pod, "second", "Ready").spec.node_name == "node-2"
    file.write_text("changed")
    assert (directory(pyb, "second") / "file").read_text() == "first"


def test_snapshot_outlives_its_source_and_is_deleted_with_its_data(pyb: Pyb) -> None:
    file = source(pyb)
    pyb.apply(snapshot("backup"))
    data = stored(pyb, ready(pyb, "backup")["status"]["snapshotHandle"])
    pyb.delete("pod", "data")
    pyb.delete("pvc", "data")
    until(file.exists, False)
    pyb.apply(claim("restored", restore="backup"))
    pyb.delete("volumesnapshot", "backup")
    assert (directory(pyb, "restored") / "file").read_text() == "first"
    until(lambda: pyb.list("volumesnapshots"), [])
    until(data.exists, False)


def test_retained_snapshot_can_be_bound_again(pyb: Pyb) -> None:
    source(pyb)
    keep = {
        "apiVersion": f"{GROUP}/v1",
        "kind": "VolumeSnapshotClass",
        "metadata": {"name": "keep"},
    }
    keep |= {"driver": local_volumes.PROVISIONER, "deletionPolicy": "Retain"}
    pyb.apply(keep, snapshot("old", volumeSnapshotClassName="keep"))
    content = ready(pyb, "old")
    handle = content["status"]["snapshotHandle"]
    pyb.delete("volumesnapshot", "old")
    until(lambda: pyb.list("volumesnapshots"), [])
    pyb.delete("volumesnapshotcontent", content["metadata"]["name"])
    spec = {
        "driver": local_volumes.PROVISIONER,
        "deletionPolicy": "Delete",
        "source": {"snapshotHandle": handle},
        "volumeSnapshotRef": {"namespace": pyb.namespace, "name": "new"},
    }
    pyb.apply(claim("restored", restore="new"), snapshot("new", content="imported"))
    pyb.apply(tree(f"{GROUP}/v1", "VolumeSnapshotContent", "imported", spec))
    ready(pyb, "new")
    assert (directory(pyb, "restored") / "file").read_text() == "first"
    pyb.delete("volumesnapshot", "new")


def test_snapshot_whose_directory_is_lost_does_not_restore_as_an_empty_volume(pyb: Pyb) -> None:
    source(pyb)
    pyb.apply(snapshot("backup"))
    shutil.rmtree(stored(pyb, ready(pyb, "backup")["status"]["snapshotHandle"]))
    pyb.apply(claim("restored", restore="backup"))
    warned(pyb, "is missing; restore it")
    pyb.delete("volumesnapshot", "backup")
    warned(pyb, "The snapshot is needed to restore PVC restored")
    assert pyb.get(PersistentVolumeClaim, "restored").status.phase == "Pending"
    pyb.delete("pvc", "restored")
    until(lambda: pyb.list("volumesnapshots"), [])
