"""Attach/detach: manages a VolumeAttachment per CSI volume and node, which the CSI driver acts on.

Source: Kubernetes pkg/controller/volume/attachdetach, pkg/volume/csi/csi_attacher.go.
"""

import hashlib
from collections.abc import Iterator
from datetime import datetime, timedelta

from pybernetes.api.core_v1 import Node, PersistentVolume, Pod
from pybernetes.api.storage_v1 import CSIDriver, VolumeAttachment
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Create, Delete, RecheckAt, RecordEvent
from ..nodes.pod_gc import is_out_of_service
from ..pods import is_terminal

UNMOUNT_MAX = timedelta(minutes=6)
"""How long a node that is not ready may keep a volume. Source: maxWaitForUnmountDuration."""
_MULTI_NODE_MODES = frozenset({"ReadOnlyMany", "ReadWriteMany"})


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    volume: PersistentVolume
    now: datetime
    pods: tuple[Pod, ...] = ()
    """The pods that name the PV's PVC."""
    attachments: tuple[VolumeAttachment, ...] = ()
    """The PV's VolumeAttachments."""
    driver: CSIDriver | None = None
    nodes: tuple[Node, ...] = ()
    """The nodes of the VolumeAttachments."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Attach the PV to the nodes that use it, and detach it once the others have unmounted it."""
    source = observed.volume.spec.csi
    users = _users(observed)
    assert source is not None
    existing = {
        each.metadata.name: each
        for each in observed.attachments
        if each.metadata.name == name_of(source.volume_handle, source.driver, each.spec.node_name)
    }
    mount = f"kubernetes.io/csi/{source.driver}^{source.volume_handle}"
    mounting = {x.metadata.name: x for x in observed.nodes if mount in x.status.volumes_in_use}
    for each in existing.values():
        if each.spec.node_name not in users and each.metadata.deletion_timestamp is None:
            yield from _detach(each, mounting.get(each.spec.node_name), observed.now)
    name = observed.volume.metadata.name
    is_attached = bool(existing)
    for node, pod in sorted(users.items()):
        attachment = name_of(source.volume_handle, source.driver, node)
        if attachment in existing:
            continue
        if is_attached and not _MULTI_NODE_MODES.intersection(observed.volume.spec.access_modes):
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
        is_attached = True


def _users(observed: Observed) -> dict[str, Pod]:
    """Return a pod for each node that needs the PV; a released PV's PVC name may be reused."""
    is_needed = observed.driver is None or observed.driver.spec.attach_required is not False
    if not is_needed or observed.volume.status.phase != "Bound":
        return {}
    return {x.spec.node_name: x for x in observed.pods if x.spec.node_name and not is_terminal(x)}


def _detach(attachment: VolumeAttachment, mounting: Node | None, now: datetime) -> Iterator[Action]:
    """Wait for a node that still mounts the volume, unless it is shut down or long lost."""
    if mounting is None or is_out_of_service(mounting):
        yield Delete(attachment)
        return
    for each in mounting.status.conditions:
        if each.type == "Ready" and each.status != "True":
            forced_at = (each.last_transition_time or now) + UNMOUNT_MAX
            yield RecheckAt(forced_at) if now < forced_at else Delete(attachment)


def name_of(handle: str, driver: str, node: str) -> str:
    """Return the deterministic VolumeAttachment name that attachers and node agents expect."""
    return f"csi-{hashlib.sha256(f'{handle}{driver}{node}'.encode()).hexdigest()}"
