"""Attach/detach: manages a VolumeAttachment per CSI volume and node, which the CSI driver acts on.

Source: Kubernetes pkg/controller/volume/attachdetach, pkg/volume/csi/csi_attacher.go.
"""

import hashlib
from collections.abc import Iterator

from pybernetes.api.core_v1 import PersistentVolume
from pybernetes.api.storage_v1 import CSIDriver, VolumeAttachment
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Create, Delete, Object, RecordEvent

_MULTI_NODE_MODES = frozenset({"ReadOnlyMany", "ReadWriteMany"})


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    volume: PersistentVolume
    users: tuple[tuple[str, Object], ...] = ()
    """Nodes with pods that use the volume, and one such pod each."""
    attachments: tuple[VolumeAttachment, ...] = ()
    """The PV's VolumeAttachments."""
    driver: CSIDriver | None = None


def reconcile(observed: Observed) -> Iterator[Action]:
    """Attach the PV to the nodes that use it, and detach it from the others."""
    source = observed.volume.spec.csi
    if source is None or (
        observed.driver is not None and observed.driver.spec.attach_required is False
    ):
        return
    nodes = {node for node, _ in observed.users}
    existing = {
        name_of(source.volume_handle, source.driver, each.spec.node_name): each
        for each in observed.attachments
    }
    existing = {name: each for name, each in existing.items() if each.metadata.name == name}
    for each in existing.values():
        if each.spec.node_name not in nodes and each.metadata.deletion_timestamp is None:
            yield Delete(each)
    name = observed.volume.metadata.name
    for node, pod in observed.users:
        attachment = name_of(source.volume_handle, source.driver, node)
        if attachment in existing:
            continue
        if existing and not _MULTI_NODE_MODES.intersection(observed.volume.spec.access_modes):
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
