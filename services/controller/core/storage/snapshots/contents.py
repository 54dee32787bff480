"""Creates and deletes the PV that stores a VolumeSnapshotContent, and reports its status.

The content's snapshot handle is the name of that PV. The PV has the annotation COPY_FROM until its
node has copied the data, and the annotation SNAPSHOTS lists what can be restored from it.
"""

from collections.abc import Iterator
from datetime import datetime
from posixpath import dirname
from typing import Final

from pybernetes.api.core_v1 import PersistentVolume
from pybernetes.contracts import local_volumes
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import volumes

from ...actions import Action, Create, Delete, Patch, tree_of
from .. import sources
from . import objects
from .objects import VolumeSnapshot, VolumeSnapshotContent

FINALIZER: Final = "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection"


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one VolumeSnapshotContent's reconcile."""

    content: VolumeSnapshotContent
    now: datetime
    snapshot: VolumeSnapshot | None = None
    """The VolumeSnapshot that it is bound to."""
    volume: PersistentVolume | None = None
    """The PV that its handle names."""
    source: PersistentVolume | None = None
    """The PV to copy."""


@dataclass(frozen=True, slots=True)
class ObservedVolume:
    """The inputs of the reconcile of a PV that stores a snapshot."""

    volume: PersistentVolume
    snapshots: tuple[tuple[VolumeSnapshot, bool], ...]
    """Each VolumeSnapshot that the PV stores, and whether a PVC still needs to restore from it."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Take one step towards a ready or a deleted content; ignore those of other drivers."""
    content = observed.content
    volume = observed.volume
    source = observed.source
    if content.spec.driver != local_volumes.PROVISIONER:
        return
    if content.metadata.deletion_timestamp is not None:
        yield from _delete(observed)
    elif FINALIZER not in content.metadata.finalizers:
        yield objects.add_finalizer(content, FINALIZER)
    elif volume is not None and stores_snapshot(volume):
        yield from _write_status(observed, volume)
    elif content.spec.source.snapshot_handle or content.status.snapshot_handle:
        # The content names a snapshot that should exist already, so no new one is taken.
        yield from _mark_not_ready(
            observed, f'there is no snapshot in a PV named "{content.handle}"'
        )
    elif reason := sources.copy_error(source):
        yield from _mark_not_ready(observed, f'PV "{content.spec.source.volume_handle}" {reason}')
    else:
        assert source is not None
        yield Create(PersistentVolume, _snapshot_volume(content, source))


def reconcile_volume(observed: ObservedVolume) -> Iterator[Action]:
    """List on a PV the VolumeSnapshots that PVCs can restore from it."""
    volume = observed.volume
    restorable_keys = sorted(
        snapshot.key
        for snapshot, is_needed in observed.snapshots
        if local_volumes.COPY_FROM not in volume.metadata.annotations
        and (snapshot.metadata.deletion_timestamp is None or is_needed)
    )
    if restorable_keys != sources.snapshots_in(volume):
        annotations = {local_volumes.SNAPSHOTS: ",".join(restorable_keys)}
        yield Patch(volume, {"metadata": {"annotations": annotations}})


def stores_snapshot(volume: PersistentVolume) -> bool:
    """Whether a PV was created for a snapshot; a handle must not name any other."""
    return local_volumes.SNAPSHOTS in volume.metadata.annotations


def _snapshot_volume(content: VolumeSnapshotContent, source: PersistentVolume) -> Json:
    """Return the PV into which the node will copy `source`.

    Its claimRef has no namespace, so no PVC can bind it.
    """
    spec = source.spec
    resource = content.resource
    assert spec.local is not None
    ref = {"apiVersion": resource.api_version, "kind": resource.kind, "name": content.metadata.name}
    return {
        "metadata": {
            "name": content.handle,
            "labels": {local_volumes.NODE: source.metadata.labels[local_volumes.NODE]},
            "annotations": {
                volumes.PROVISIONED_BY: local_volumes.PROVISIONER,
                local_volumes.COPY_FROM: source.metadata.name,
                local_volumes.SNAPSHOTS: "",
            },
            "finalizers": [local_volumes.FINALIZER],
        },
        "spec": {
            "capacity": dict(spec.capacity),
            "accessModes": ["ReadOnlyMany"],
            "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": ref,
            "local": {"path": f"{dirname(spec.local.path)}/{content.handle}"},
            "nodeAffinity": spec.node_affinity and tree_of(spec.node_affinity),
        },
    }


def _write_status(observed: Observed, volume: PersistentVolume) -> Iterator[Action]:
    """Mark the content as ready once the node has copied the data, and until then as not ready."""
    content = observed.content
    annotations = volume.metadata.annotations
    if local_volumes.COPY_FROM in annotations:
        yield from _mark_not_ready(observed, annotations.get(local_volumes.COPY_ERROR, ""))
    elif not content.status.ready_to_use:
        created = volume.metadata.creation_timestamp or observed.now
        status = {
            "readyToUse": True,
            "snapshotHandle": content.handle,
            "creationTime": int(created.timestamp()) * objects.NS_PER_S,
            "restoreSize": int(volumes.capacity(volume)),
            "error": None,
        }
        yield Patch(content, {"status": status}, subresource="status")


def _mark_not_ready(observed: Observed, message: str) -> Iterator[Action]:
    """Set readyToUse to false, with `message` as the error; "" means that there is no error."""
    status = observed.content.status
    current_message = (status.error or objects.Error()).message
    if status.ready_to_use is not False or message != current_message:
        error = {"message": message, "time": timestamps.format(observed.now)} if message else None
        change = {"status": {"readyToUse": False, "error": error}}
        yield Patch(observed.content, change, subresource="status")


def _delete(observed: Observed) -> Iterator[Action]:
    """Wait until the VolumeSnapshot is deleted too, then apply the deletionPolicy."""
    content = observed.content
    snapshot = observed.snapshot
    volume = observed.volume
    if volume is not None and not stores_snapshot(volume):
        volume = None  # the handle names an ordinary PV, which must not be deleted
    if snapshot is not None:
        is_restorable = volume is not None and snapshot.key in sources.snapshots_in(volume)
        if snapshot.metadata.deletion_timestamp is None or is_restorable:
            return
    if volume is not None and content.spec.deletion_policy == objects.DELETE:
        yield Delete(volume)
    yield from objects.remove_finalizers(content, FINALIZER)
