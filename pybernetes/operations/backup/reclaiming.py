"""Keeps a copy or a drill from deleting the storage that it shares with its original. Pure.

The copy has the original's PVs and snapshots, and also runs the CSI drivers that delete them. So in
the copy, each one whose data is not in the data directory gets the policy Retain.
"""

from collections.abc import Sequence
from typing import Final

import orjson

from pybernetes.contracts import local_volumes
from pybernetes.machinery.resource import Json
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

from .relocation import VOLUMES, objects

RETAIN: Final = "Retain"
SNAPSHOT_CONTENTS: Final = (
    b"/registry/snapshot.storage.k8s.io/volumesnapshotcontents/",
    b"/registry/groupsnapshot.storage.k8s.io/volumegroupsnapshotcontents/",
)


def retain_external_storage(records: Sequence[KeyValue]) -> None:
    """Set the policy of external PVs and snapshots to Retain, in place. Raises ClusterError."""
    for record, volume in objects(records, VOLUMES):
        if not is_in_data_directory(volume):
            volume["spec"]["persistentVolumeReclaimPolicy"] = RETAIN
            record.value = orjson.dumps(volume)
    for prefix in SNAPSHOT_CONTENTS:
        for record, content in objects(records, prefix):
            if content["spec"]["driver"] != local_volumes.PROVISIONER:
                content["spec"]["deletionPolicy"] = RETAIN
                record.value = orjson.dumps(content)


def is_in_data_directory(volume: Json) -> bool:
    """Return whether a PV is a directory that the built-in provisioner has created."""
    metadata = volume["metadata"]
    path: str = volume["spec"].get("local", {}).get("path", "")
    is_provisioned = local_volumes.NODE in metadata.get("labels", {})
    return is_provisioned and path.endswith(f"/{local_volumes.DIRECTORY}/{metadata['name']}")
