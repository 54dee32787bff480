"""The kubectl table columns of PVs and PVCs.

Source: Kubernetes pkg/printers/internalversion/printers.go.
"""

from collections.abc import Iterable

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees

_ACCESS_MODE_ABBREVIATIONS = {
    "ReadWriteOnce": "RWO",
    "ReadOnlyMany": "ROX",
    "ReadWriteMany": "RWX",
    "ReadWriteOncePod": "RWOP",
}


def _abbreviate_access_modes(modes: Iterable[str]) -> str:
    """Return access modes as kubectl abbreviates them."""
    mode_set = set(modes)
    return ",".join(short for mode, short in _ACCESS_MODE_ABBREVIATIONS.items() if mode in mode_set)


def _status_cell(obj: Json) -> str:
    if trees.text_at(obj, "metadata.deletionTimestamp"):
        return "Terminating"
    return trees.text_at(obj, "status.phase")


def _storage_class_cell(obj: Json) -> str:
    annotation = trees.annotations_of(obj).get(well_known.BETA_STORAGE_CLASS)
    return annotation or trees.text_at(obj, "spec.storageClassName")


def _claim_cell(volume: Json) -> str:
    claim_ref = trees.at(volume, "spec.claimRef")
    if claim_ref is None:
        return ""
    return f"{claim_ref.get('namespace', '')}/{claim_ref.get('name', '')}"


def _blank_unless_bound(pvc: Json, value: str) -> str:
    return value if trees.text_at(pvc, "spec.volumeName") else ""


VOLUMES = (
    cols.NAME,
    cols.at("Capacity", "spec.capacity.storage", "0"),
    cols.computed(
        "Access Modes",
        lambda obj: _abbreviate_access_modes(trees.list_at(obj, "spec.accessModes")),
        "Access modes of the volume.",
    ),
    cols.at("Reclaim Policy", "spec.persistentVolumeReclaimPolicy"),
    cols.computed("Status", _status_cell, "Phase of the PersistentVolume."),
    cols.computed("Claim", _claim_cell, "The PVC that the volume is bound to."),
    cols.computed("StorageClass", _storage_class_cell, "Name of the StorageClass."),
    cols.at("VolumeAttributesClass", "spec.volumeAttributesClassName", cols.UNSET),
    cols.at("Reason", "status.reason"),
    cols.AGE,
    cols.at("VolumeMode", "spec.volumeMode", cols.UNSET, wide=True),
)

CLAIMS = (
    cols.NAME,
    cols.computed("Status", _status_cell, "Phase of the PVC."),
    cols.at("Volume", "spec.volumeName"),
    cols.computed(
        "Capacity",
        lambda obj: _blank_unless_bound(obj, trees.text_at(obj, "status.capacity.storage") or "0"),
        "Capacity of the bound volume.",
    ),
    cols.computed(
        "Access Modes",
        lambda obj: _blank_unless_bound(
            obj, _abbreviate_access_modes(trees.list_at(obj, "status.accessModes"))
        ),
        "Access modes of the volume.",
    ),
    cols.computed("StorageClass", _storage_class_cell, "Name of the StorageClass."),
    cols.computed(
        "VolumeAttributesClass",
        lambda obj: trees.dict_at(obj, "spec").get("volumeAttributesClassName", cols.UNSET),
        "Name of the VolumeAttributesClass.",
    ),
    cols.AGE,
    cols.at("VolumeMode", "spec.volumeMode", cols.UNSET, wide=True),
)
