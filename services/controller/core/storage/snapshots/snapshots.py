"""Binds a VolumeSnapshot of a local PV to its content, reports its status, and deletes it.

The reconciler in `contents` gets the data copied into a new PV, and then lists the snapshot there.
PVCs can be restored only from a listed snapshot. So a snapshot is reported as ready only once it is
listed, and is deleted only after that reconciler has unlisted it.
"""

from collections.abc import Iterator
from datetime import UTC, datetime
from decimal import Decimal
from typing import Final

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.contracts import local_volumes
from pybernetes.machinery import quantity, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ...actions import Action, Create, Delete, Patch, RecordEvent, WriteEvents
from .. import sources
from . import objects
from .objects import VolumeSnapshot, VolumeSnapshotClass, VolumeSnapshotContent

FINALIZER: Final = "pybernetes.io/local-snapshot"
"""The finalizer of our snapshots.

It also marks a snapshot as ours after its content, class and source have been deleted.
"""
IS_DEFAULT_CLASS: Final = "snapshot.storage.kubernetes.io/is-default-class"
FALLBACK_CLASS: Final = "pybernetes-local-path"
"""The VolumeSnapshotClass that is created for the first snapshot that has no other."""
_ERROR_PREFIX: Final = "cannot take the snapshot: "


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one VolumeSnapshot's reconcile."""

    snapshot: VolumeSnapshot
    now: datetime
    content: VolumeSnapshotContent | None = None
    classes: tuple[VolumeSnapshotClass, ...] = ()
    source: PersistentVolumeClaim | PersistentVolume | None = None
    """The PV of the source PVC; the PVC itself if it has no PV; None if the PVC is missing."""
    provisioner: str = ""
    """The provisioner of the source PVC's StorageClass."""
    restores: tuple[str, ...] = ()
    """The names of the PVCs that wait to be restored from a snapshot that is being deleted."""
    is_listed: bool = False
    """Whether a PV's annotation lists the snapshot as restorable from that PV."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Take one step towards a ready or a deleted snapshot; ignore those of other drivers."""
    snapshot = observed.snapshot
    content = observed.content
    if not _is_ours(observed):
        return
    if snapshot.metadata.deletion_timestamp is not None:
        yield from _delete(observed)
    elif content is None:
        yield from _create_content(observed)
    elif not content.is_for(snapshot):
        yield from _report_error(
            observed, f'its content "{content.metadata.name}" names another snapshot'
        )
    elif FINALIZER not in snapshot.metadata.finalizers:
        yield objects.add_finalizer(snapshot, FINALIZER)
    elif not content.spec.volume_snapshot_ref.uid:
        yield Patch(content, {"spec": {"volumeSnapshotRef": {"uid": snapshot.metadata.uid}}})
    elif observed.is_listed or not content.status.ready_to_use:
        # A ready status is held back until the snapshot is listed; any other is copied at once.
        yield from _write_status(observed, content)


def _is_ours(observed: Observed) -> bool:
    """Whether this controller handles the snapshot: by its content's driver, class or source."""
    snapshot = observed.snapshot
    source = observed.source
    if observed.content is not None:
        return observed.content.spec.driver == local_volumes.PROVISIONER
    snapshot_class = _find_class(observed, snapshot.spec.volume_snapshot_class_name)
    if snapshot_class is not None and snapshot_class.driver == local_volumes.PROVISIONER:
        return True
    if FINALIZER in snapshot.metadata.finalizers:
        return True
    if source is None:
        # No driver can snapshot a missing PVC. Take on a new snapshot that no other driver's class
        # claims, so that the user gets an error message.
        is_new = not snapshot.status.bound_volume_snapshot_content_name
        has_claim = bool(snapshot.spec.source.persistent_volume_claim_name)
        return is_new and has_claim and snapshot_class is None
    if isinstance(source, PersistentVolume):
        return sources.is_local(source)
    return observed.provisioner == local_volumes.PROVISIONER


def _create_content(observed: Observed) -> Iterator[Action]:
    """Create the content. First set the class and the finalizer, one step per reconcile.

    If the snapshot cannot be taken, report why.
    """
    snapshot = observed.snapshot
    source = observed.source
    pvc_name = snapshot.spec.source.persistent_volume_claim_name
    class_name = snapshot.spec.volume_snapshot_class_name
    snapshot_class = _find_class(observed, class_name)
    if not pvc_name or snapshot.status.bound_volume_snapshot_content_name:
        # The snapshot names a pre-provisioned content, or had one before: do not create another.
        yield from _report_error(observed, f'its content "{snapshot.content_name}" does not exist')
    elif reason := sources.copy_error(source):
        yield from _report_error(observed, f'PVC "{pvc_name}" {reason}')
    elif not class_name:
        yield from _set_default_class(observed)
    elif snapshot_class is None:
        yield from _report_error(observed, f'VolumeSnapshotClass "{class_name}" does not exist')
    elif snapshot_class.driver != local_volumes.PROVISIONER or snapshot_class.parameters:
        text = f"must have the driver {local_volumes.PROVISIONER} and no parameters"
        yield from _report_error(observed, f'VolumeSnapshotClass "{class_name}" {text}')
    elif FINALIZER not in snapshot.metadata.finalizers:
        yield objects.add_finalizer(snapshot, FINALIZER)
    else:
        assert source is not None
        text = f'Copying PVC "{pvc_name}" for VolumeSnapshotContent {{name}}'
        events = WriteEvents(snapshot, "CreatingSnapshot", text)
        tree = _new_content(snapshot, snapshot_class, source.metadata.name)
        yield Create(VolumeSnapshotContent, tree, events)


def _new_content(
    snapshot: VolumeSnapshot, snapshot_class: VolumeSnapshotClass, source_pv_name: str
) -> Json:
    meta = snapshot.metadata
    resource = snapshot.resource
    ref = {
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "namespace": meta.namespace,
        "name": meta.name,
        "uid": meta.uid,
    }
    spec = {
        "driver": local_volumes.PROVISIONER,
        "deletionPolicy": snapshot_class.deletion_policy,
        "source": {"volumeHandle": source_pv_name},
        "sourceVolumeMode": "Filesystem",
        "volumeSnapshotClassName": snapshot_class.metadata.name,
        "volumeSnapshotRef": ref,
    }
    return objects.new(VolumeSnapshotContent, snapshot.content_name, spec=spec)


def _set_default_class(observed: Observed) -> Iterator[Action]:
    """Give the snapshot the driver's default class.

    Differs from the external snapshotter: if there is no default, FALLBACK_CLASS is created.
    """
    defaults = sorted(
        snapshot_class.metadata.name
        for snapshot_class in observed.classes
        if snapshot_class.driver == local_volumes.PROVISIONER
        and snapshot_class.metadata.annotations.get(IS_DEFAULT_CLASS) == "true"
    )
    if len(defaults) > 1:
        yield from _report_error(
            observed, f"several classes are the default: {', '.join(defaults)}"
        )
    elif defaults or _find_class(observed, FALLBACK_CLASS):
        name = defaults[0] if defaults else FALLBACK_CLASS
        yield Patch(observed.snapshot, {"spec": {"volumeSnapshotClassName": name}})
    else:
        fields = {"driver": local_volumes.PROVISIONER, "deletionPolicy": objects.DELETE}
        yield Create(
            VolumeSnapshotClass, objects.new(VolumeSnapshotClass, FALLBACK_CLASS, **fields)
        )


def _write_status(observed: Observed, content: VolumeSnapshotContent) -> Iterator[Action]:
    """Copy the content's status to the snapshot."""
    snapshot = observed.snapshot
    snapshot_status = snapshot.status
    content_status = content.status
    change: Json = {}
    if snapshot_status.bound_volume_snapshot_content_name != content.metadata.name:
        change["boundVolumeSnapshotContentName"] = content.metadata.name
    if snapshot_status.ready_to_use != bool(content_status.ready_to_use):
        change["readyToUse"] = bool(content_status.ready_to_use)
    if snapshot_status.creation_time is None and content_status.creation_time is not None:
        created = datetime.fromtimestamp(content_status.creation_time // objects.NS_PER_S, UTC)
        change["creationTime"] = timestamps.format(created)
    if snapshot_status.restore_size is None and content_status.restore_size is not None:
        # "1Ki" is only a sample of the format: it selects binary suffixes.
        change["restoreSize"] = quantity.format_like(Decimal(content_status.restore_size), "1Ki")
    if snapshot_status.error != content_status.error:
        change["error"] = content_status.error and {
            "message": content_status.error.message,
            "time": content_status.error.time,
        }
    if change:
        yield Patch(snapshot, {"status": change}, subresource="status")
    if change.get("readyToUse"):
        yield RecordEvent(snapshot, "Normal", "SnapshotReady", "The snapshot is ready to use")
    elif change and content_status.error is not None:
        yield RecordEvent(
            snapshot, "Warning", "SnapshotCreationFailed", content_status.error.message
        )


def _delete(observed: Observed) -> Iterator[Action]:
    """Wait for pending restores, then apply the content's deletionPolicy."""
    snapshot = observed.snapshot
    content = observed.content
    if observed.is_listed:
        if observed.restores:
            text = f"The snapshot is needed to restore PVC {', '.join(observed.restores)}"
            yield RecordEvent(snapshot, "Warning", "SnapshotDeletePending", text)
    elif content and content.is_for(snapshot) and content.spec.deletion_policy == objects.DELETE:
        if content.metadata.deletion_timestamp is None:
            yield Delete(content, is_versioned=True)
    else:
        yield from objects.remove_finalizers(snapshot, FINALIZER)


def _report_error(observed: Observed, reason: str) -> Iterator[Action]:
    """Report an error in the status and as an Event.

    An error that an external snapshot-controller wrote is left in place, because that controller
    would write it again. Our own errors are recognized by _ERROR_PREFIX.
    """
    snapshot = observed.snapshot
    message = _ERROR_PREFIX + reason
    old = snapshot.status.error
    is_our_error = old is not None and old.message.startswith(_ERROR_PREFIX)
    if old is None or (is_our_error and old.message != message):
        error = {"message": message, "time": timestamps.format(observed.now)}
        status = {"readyToUse": False, "error": error}
        yield Patch(snapshot, {"status": status}, subresource="status")
    yield RecordEvent(snapshot, "Warning", "SnapshotContentCreationFailed", message)


def _find_class(observed: Observed, name: str) -> VolumeSnapshotClass | None:
    return next(
        (
            snapshot_class
            for snapshot_class in observed.classes
            if snapshot_class.metadata.name == name
        ),
        None,
    )
