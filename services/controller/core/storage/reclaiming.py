"""Updates a PV's phase, and applies its reclaim policy once its PVC is deleted.

A *recycler* is a pod that *scrubs* a volume: it deletes all its files.

Source: Kubernetes pkg/controller/volume/persistentvolume/pv_controller.go (syncVolume,
reclaimVolume, recycleVolumeOperation) and pkg/volume/util/recyclerclient.
"""

import posixpath
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.contracts import local_volumes
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import volumes

from .. import pods
from ..actions import Action, Create, Delete, RecheckAt, RecordEvent, tree_of
from . import deleted_volumes
from .binding import set_phase, unbind

RECYCLER_NAMESPACE = "default"
RECYCLER_S = 60
"""The recycler pod's deadline, and the time between attempts.

Source: pv-recycler-minimum-timeout-hostpath.
"""
_MIN_TIME = datetime.min.replace(tzinfo=UTC)
_RECYCLER_PREFIX = "recycler-for-"
_FAILED_DELETE = "VolumeFailedDelete"
_RELEASED_BY = "pybernetes.io/released-by"
"""On a recycler pod: the uid of the PVC whose data it scrubs."""
_SCRUB_COMMAND = (
    'test -e /scrub && find /scrub -mindepth 1 -delete && test -z "$(ls -A /scrub)" || exit 1'
)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one PV's reconcile."""

    volume: PersistentVolume
    claim: PersistentVolumeClaim | None = None
    """The PVC named by the PV's claimRef; None only if it certainly does not exist."""
    users: tuple[str, ...] = ()
    """The running pods that use a PVC with the claimRef's name, which may be a newer PVC."""
    recycler: Pod | None = None
    """The PV's recycler pod."""
    has_node: bool = True
    """Whether the node that has the volume's directory still exists."""
    records: deleted_volumes.Records | None = None
    now: datetime = _MIN_TIME


def reconcile(observed: Observed) -> Iterator[Action]:
    """Update the PV's phase, and reclaim the PV once it is released. Kubernetes: `syncVolume`."""
    pv = observed.volume
    pvc = observed.claim
    ref = pv.spec.claim_ref
    if ref is None or not ref.uid:  # without a uid, the PV is only reserved for a PVC
        yield from set_phase(pv, "Available", is_versioned=True)
    elif pvc is None or pvc.metadata.uid != ref.uid:  # its PVC was deleted
        yield from _release(observed)
    elif not pvc.spec.volume_name:  # the PVC's reconcile completes the binding, if it can
        if not volumes.has_same_mode(pv, pvc):
            yield from _report_mode_mismatch(pv, pvc)
    elif pvc.spec.volume_name == pv.metadata.name:
        yield from set_phase(pv, "Bound", is_versioned=True)
    # In the remaining cases, the PVC is bound to another PV.
    elif _is_provisioned(pv) and pv.spec.persistent_volume_reclaim_policy == "Delete":
        yield from _release(observed)
    else:
        yield from unbind(pv)
    yield from deleted_volumes.reconcile_volume(pv, observed.records, has_node=observed.has_node)


def recycler_key(pv: PersistentVolume) -> tuple[str, str]:
    """Return the namespace and name of a PV's recycler pod."""
    return RECYCLER_NAMESPACE, f"{_RECYCLER_PREFIX}{pv.metadata.name}"


def recycled_by(pod: Pod) -> str:
    """Return the name of the PV that a pod recycles; empty if it is not a recycler pod."""
    meta = pod.metadata
    is_recycler = meta.namespace == RECYCLER_NAMESPACE and meta.name.startswith(_RECYCLER_PREFIX)
    return meta.name.removeprefix(_RECYCLER_PREFIX) if is_recycler else ""


def _release(observed: Observed) -> Iterator[Action]:
    """Mark the PV as Released; in the reconcile that this triggers, apply its reclaim policy.

    A Failed PV keeps its phase, so that users see the failure.

    Kubernetes: `reclaimVolume`.
    """
    pv = observed.volume
    if pv.status.phase not in ("Released", "Failed"):
        yield from set_phase(pv, "Released", is_versioned=True)
        return
    match pv.spec.persistent_volume_reclaim_policy:
        case "Delete":
            yield from _apply_delete_policy(observed)
        case "Recycle" if pv.spec.host_path is None and pv.spec.nfs is None:
            text = "No recycler plugin found for the volume!"
            yield from _mark_failed(pv, "VolumeFailedRecycle", text)
        case "Recycle":
            yield from _scrub(observed)
        case _:
            pass  # Retain: an administrator reclaims the PV manually


def _apply_delete_policy(observed: Observed) -> Iterator[Action]:
    """Delete a built-in local PV or a hostPath under /tmp; other provisioners delete theirs.

    Kubernetes: `deleteVolumeOperation`, `findDeletablePlugin`.
    """
    pv = observed.volume
    provisioner = pv.metadata.annotations.get(volumes.PROVISIONED_BY, "")
    if provisioner == local_volumes.PROVISIONER:
        if pv.metadata.deletion_timestamp is None:
            yield Delete(pv, is_versioned=True)
    elif provisioner or pv.spec.csi is not None:
        return
    elif (host_path := pv.spec.host_path) is None:
        text = f'error getting deleter volume plugin for volume "{pv.metadata.name}"'
        detail = "no volume plugin matched"
        yield from _mark_failed(pv, _FAILED_DELETE, f"{text}: {detail}")
    elif not posixpath.normpath(host_path.path).startswith("/tmp/"):
        text = f"host_path deleter only supports /tmp/.+ but received provided {host_path.path}"
        yield from _mark_failed(pv, _FAILED_DELETE, text)
    elif pv.metadata.deletion_timestamp is None:
        yield from _scrub(observed)


def _scrub(observed: Observed) -> Iterator[Action]:
    """Scrub a PV with a recycler pod, then make it Available or delete it, per its policy.

    Kubernetes: `recycleVolumeOperation`.
    """
    pv = observed.volume
    recycler = observed.recycler
    should_delete = pv.spec.persistent_volume_reclaim_policy == "Delete"
    failure_reason = _FAILED_DELETE if should_delete else "VolumeFailedRecycle"
    # If a PVC of that name exists, it is a newer one, and the pods use that PVC's volume instead.
    if observed.users and observed.claim is None:
        text = f"Volume is used by pods: {','.join(observed.users)}"
        yield RecordEvent(pv, "Normal", failure_reason, text)
    elif recycler is None:
        yield Create(Pod, _recycler_pod(pv))
    elif recycler.metadata.deletion_timestamp is not None:
        return  # an earlier recycler; its removal triggers a reconcile
    elif recycler.metadata.annotations.get(_RELEASED_BY) != _claim_uid(pv):
        yield Delete(recycler)  # this recycler is left over from an earlier PVC
    elif recycler.status.phase == "Succeeded":
        yield Delete(recycler)  # delete it first, so that it is not mistaken for the next recycler
        if should_delete:
            yield Delete(pv, is_versioned=True)
        else:
            yield RecordEvent(pv, "Normal", "VolumeRecycled", "Volume recycled")
            yield from unbind(pv)
    elif pods.is_terminal(recycler):
        detail = recycler.status.message or "pod failed, pod.Status.Message unknown."
        yield from _mark_failed(pv, failure_reason, f"Recycle failed: {detail}")
        retry_at = (recycler.metadata.creation_timestamp or _MIN_TIME) + timedelta(
            seconds=RECYCLER_S
        )
        yield Delete(recycler) if retry_at <= observed.now else RecheckAt(retry_at)


def _recycler_pod(pv: PersistentVolume) -> Json:
    source: Json = {}
    if (host_path := pv.spec.host_path) is not None:
        source = {"hostPath": {"path": host_path.path}}
    elif (nfs := pv.spec.nfs) is not None:
        source = {"nfs": tree_of(nfs)}
    namespace, name = recycler_key(pv)
    node_selector = pv.spec.node_affinity.required if pv.spec.node_affinity is not None else None
    node_affinity = (
        {"requiredDuringSchedulingIgnoredDuringExecution": tree_of(node_selector)}
        if node_selector
        else {}
    )
    return {
        "metadata": {
            "name": name,
            "namespace": namespace,
            "annotations": {_RELEASED_BY: _claim_uid(pv)},
        },
        "spec": {
            "activeDeadlineSeconds": RECYCLER_S,
            "restartPolicy": "Never",
            "affinity": {"nodeAffinity": node_affinity},
            "volumes": [{"name": "vol", **source}],
            "containers": [
                {
                    "name": "pv-recycler",
                    "image": "registry.k8s.io/build-image/debian-base:bookworm-v1.0.6",
                    "command": ["/bin/sh"],
                    "args": ["-c", _SCRUB_COMMAND],
                    "volumeMounts": [{"name": "vol", "mountPath": "/scrub"}],
                }
            ],
        },
    }


def _mark_failed(pv: PersistentVolume, reason: str, message: str) -> Iterator[Action]:
    if pv.status.phase != "Failed":
        yield from set_phase(pv, "Failed", message)
        yield RecordEvent(pv, "Warning", reason, message)


def _report_mode_mismatch(pv: PersistentVolume, pvc: PersistentVolumeClaim) -> Iterator[Action]:
    detail = "due to incompatible volumeMode."
    text = f'Cannot bind PersistentVolume to requested PersistentVolumeClaim "{pvc.metadata.name}"'
    yield RecordEvent(pv, "Warning", "VolumeMismatch", f"{text} {detail}")
    text = f'Cannot bind PersistentVolume "{pv.metadata.name}" to requested'
    yield RecordEvent(pvc, "Warning", "VolumeMismatch", f"{text} PersistentVolumeClaim {detail}")


def _claim_uid(pv: PersistentVolume) -> str:
    return pv.spec.claim_ref.uid if pv.spec.claim_ref is not None else ""


def _is_provisioned(pv: PersistentVolume) -> bool:
    return volumes.PROVISIONED_BY in pv.metadata.annotations
