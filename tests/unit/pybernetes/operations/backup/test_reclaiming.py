import orjson

from pybernetes.contracts import local_volumes
from pybernetes.operations.backup.reclaiming import retain_external_storage

from .test_relocation import stored

CONTENTS = "snapshot.storage.k8s.io/volumesnapshotcontents"


def volume(name, policy, metadata=(), **source):
    spec = {"persistentVolumeReclaimPolicy": policy, **source}
    return stored(f"persistentvolumes/{name}", name, metadata=dict(metadata), spec=spec)


def content(name, driver):
    return stored(f"{CONTENTS}/{name}", name, spec={"driver": driver, "deletionPolicy": "Delete"})


def test_a_copy_deletes_only_the_storage_in_its_own_data_directory():
    provisioned = {"labels": {local_volumes.NODE: "node-1"}}
    records = [
        volume("csi", "Delete", csi={"driver": "disks.example.com", "volumeHandle": "1"}),
        volume("nfs", "Recycle", nfs={"server": "files", "path": "/a"}),
        content("external", "disks.example.com"),
        volume("own", "Delete", provisioned, local={"path": "/d/nodes/node-1/local-volumes/own"}),
        content("built-in", local_volumes.PROVISIONER),
    ]
    retain_external_storage(records)
    specs = [orjson.loads(record.value)["spec"] for record in records]
    policies = [
        spec.get("deletionPolicy") or spec["persistentVolumeReclaimPolicy"] for spec in specs
    ]
    assert policies == ["Retain", "Retain", "Retain", "Delete", "Delete"]
