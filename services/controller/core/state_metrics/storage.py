"""The metrics of PVs and PVCs, as kube-state-metrics names them."""

from typing import Final

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim

from .exposition import Family, Samples, Table
from .samples import phase, sanitize

_PHASES: Final = ("Pending", "Available", "Bound", "Released", "Failed")
_EXCLUDED: Final = "excluded_from_alerts"


def _labels(claim: PersistentVolumeClaim) -> Samples:
    """Return the PVC's label excluded-from-alerts, which kubernetes-mixin's alerts read.

    Differs: kube-state-metrics has a configurable allowlist of labels.
    """
    labels = claim.metadata.labels
    return {(value,): 1 for key, value in labels.items() if sanitize(key) == _EXCLUDED}


VOLUMES: Final = Table[PersistentVolume](
    kind=PersistentVolume,
    name_label="persistentvolume",
    families=(
        Family(
            "kube_persistentvolume_status_phase",
            "1 for the PV's phase.",
            labels=("phase",),
            samples=lambda volume: phase(volume.status.phase, _PHASES),
        ),
    ),
)

CLAIMS: Final = Table[PersistentVolumeClaim](
    kind=PersistentVolumeClaim,
    name_label="persistentvolumeclaim",
    families=(
        Family(
            "kube_persistentvolumeclaim_access_mode",
            "The access modes that the PVC requests.",
            labels=("access_mode",),
            samples=lambda claim: {(mode,): 1 for mode in claim.spec.access_modes},
        ),
        Family(
            "kube_persistentvolumeclaim_labels",
            "The PVC's label excluded-from-alerts.",
            labels=(f"label_{_EXCLUDED}",),
            samples=_labels,
        ),
    ),
)
