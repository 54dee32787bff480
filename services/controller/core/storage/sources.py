"""The data sources of PVCs: whether the built-in provisioner can copy one, and why not.

A PVC's data source is another PVC or a VolumeSnapshot. A `source` argument here is one of:

- the PV that holds the data to copy;
- the PVC to copy, if that PVC is unbound or being deleted;
- None, if the data source does not exist.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.contracts import local_volumes
from pybernetes.rules import volumes


def error(
    claim: PersistentVolumeClaim, source: PersistentVolumeClaim | PersistentVolume | None
) -> str:
    """Return why a PVC cannot be filled from its data source; empty if it can, or has none."""
    ref = claim.spec.data_source_ref
    kind = volumes.source_kind(claim)
    if ref is None:
        return ""
    subject = f'data source {ref.kind} "{ref.name}"'
    if kind not in (local_volumes.CLAIM_SOURCE, local_volumes.SNAPSHOT_SOURCE):
        return f"{subject} is not supported by the provisioner; it needs a volume populator"
    if ref.namespace not in (None, "", claim.metadata.namespace):
        return f"{subject} is in another namespace, which is not supported"
    if source is None and kind == local_volumes.SNAPSHOT_SOURCE:
        return f"{subject} does not exist, is not ready to use, or belongs to another driver"
    if reason := copy_error(source):
        return f"{subject} {reason}"
    assert isinstance(source, PersistentVolume)
    if volumes.requested(claim) < volumes.capacity(source):
        size = source.spec.capacity["storage"]
        requested = claim.spec.resources.requests["storage"]
        return f"{subject} has a size of {size}, more than the requested {requested}"
    return ""


def copy_error(source: PersistentVolumeClaim | PersistentVolume | None) -> str:
    """Return why a source cannot be copied, such as "does not exist"; empty if it can."""
    if source is None:
        return "does not exist"
    if source.metadata.deletion_timestamp is not None:
        return "is being deleted"
    if isinstance(source, PersistentVolumeClaim):
        return "is not bound yet"
    return "" if is_local(source) else f"is not a volume of {local_volumes.PROVISIONER}"


def stored_in(
    claim: PersistentVolumeClaim | None, volume: PersistentVolume | None
) -> PersistentVolumeClaim | PersistentVolume | None:
    """Return the PV of a PVC that is bound and not being deleted, and otherwise the PVC."""
    if claim is None or volume is None or claim.metadata.deletion_timestamp is not None:
        return claim
    return volume if volumes.is_bound(claim) and volumes.is_for(volume, claim) else claim


def is_local(volume: PersistentVolume) -> bool:
    """Whether a PV is a directory of the built-in provisioner."""
    meta = volume.metadata
    is_provisioned = meta.annotations.get(volumes.PROVISIONED_BY) == local_volumes.PROVISIONER
    return is_provisioned and local_volumes.NODE in meta.labels and volume.spec.local is not None


def snapshots_in(volume: PersistentVolume) -> list[str]:
    """Return namespace/name of the VolumeSnapshots that can be restored from a PV."""
    keys = volume.metadata.annotations.get(local_volumes.SNAPSHOTS)
    return keys.split(",") if keys else []


def pending_source(claim: PersistentVolumeClaim) -> Iterator[str]:
    """Index function: kind/namespace/name of the data source of a PVC that has no PV yet."""
    if (ref := claim.spec.data_source_ref) is not None and not claim.spec.volume_name:
        yield f"{ref.kind}/{claim.metadata.namespace}/{ref.name}"
