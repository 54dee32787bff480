"""Attach/detach: a VolumeAttachment for each CSI volume and node; the driver does the rest.

Source: Kubernetes pkg/controller/volume/attachdetach, pkg/volume/csi/csi_attacher.go.
"""

import hashlib
from collections.abc import Iterator

from pybernetes.api.core_v1 import PersistentVolume
from pybernetes.api.storage_v1 import CSIDriver, VolumeAttachment
from pybernetes.machinery.dataclass import dataclass

from ..actions import Action, Create, Delete, Object, RecordEvent

_OF_MANY = frozenset({"ReadOnlyMany", "ReadWriteMany"})


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    volume: PersistentVolume
    users: tuple[tuple[str, Object], ...] = ()
    """Nodes with pods that use the volume, and one such pod each."""
    attachments: tuple[VolumeAttachment, ...] = ()
    """The PV's VolumeAttachments."""
    driver: CSIDriver | None = None


def reconcile(seen: Observed) -> Iterator[Action]:
    """Attach the PV to the nodes that use it, and detach it from the others."""
    source = seen.volume.spec.csi
    if source is None or (seen.driver is not None and seen.driver.spec.attach_required is False):
        return
    nodes = {node for node, _ in seen.users}
    ours = {
        name_of(source.volume_handle, source.driver, each.spec.node_name): each
        for each in seen.attachments
    }
    ours = {name: each for name, each in ours.items() if each.metadata.name == name}
    for each in ours.values():
        if each.spec.node_name not in nodes and each.metadata.deletion_timestamp is None:
            yield Delete(each)
    name = seen.volume.metadata.name
    for node, pod in seen.users:
        attachment = name_of(source.volume_handle, source.driver, node)
        if attachment in ours:
            continue
        if ours and not _OF_MANY.intersection(seen.volume.spec.access_modes):
            text = (
                f'Multi-Attach error for volume "{name}" Volume is already exclusively attached to'
                " one node and can't be attached to another"
            )
            yield RecordEvent(pod, "Warning", "FailedAttachVolume", text)
            return
        spec = {
            "attacher": source.driver,
            "nodeName": node,
            "source": {"persistentVolumeName": name},
        }
        yield Create(VolumeAttachment, {"metadata": {"name": attachment}, "spec": spec})


def name_of(handle: str, driver: str, node: str) -> str:
    """Return the deterministic VolumeAttachment name that attachers and node agents expect."""
    return f"csi-{hashlib.sha256(f'{handle}{driver}{node}'.encode()).hexdigest()}"
