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
    """Attach a CSI PV to the nodes that need it, and detach it from others once they unmount it.

    Kubernetes: `reconciler.reconcile`.
    """
    csi = observed.volume.spec.csi
    assert csi is not None
    pod_by_node = _nodes_needing_volume(observed)
    attachments_by_name = {}  # only those with the name that this controller would give them
    for attachment in observed.attachments:
        name = attachment.metadata.name
        if name == name_of(csi.volume_handle, csi.driver, attachment.spec.node_name):
            attachments_by_name[name] = attachment
    volume_id = f"kubernetes.io/csi/{csi.driver}^{csi.volume_handle}"
    nodes_with_mount = {
        node.metadata.name: node
        for node in observed.nodes
        if volume_id in node.status.volumes_in_use
    }
    for attachment in attachments_by_name.values():
        node_name = attachment.spec.node_name
        if node_name not in pod_by_node and attachment.metadata.deletion_timestamp is None:
            yield from _detach(attachment, nodes_with_mount.get(node_name), observed.now)
    yield from _attach(observed, pod_by_node, attachments_by_name)


def _attach(
    observed: Observed,
    pod_by_node: dict[str, Pod],
    attachments_by_name: dict[str, VolumeAttachment],
) -> Iterator[Action]:
    """Create the missing VolumeAttachments, as far as the PV's access modes allow.

    Kubernetes: `attachDesiredVolumes`, `reportMultiAttachError`.
    """
    csi = observed.volume.spec.csi
    assert csi is not None
    pv_name = observed.volume.metadata.name
    is_attached = bool(attachments_by_name)
    for node_name, pod in sorted(pod_by_node.items()):
        attachment_name = name_of(csi.volume_handle, csi.driver, node_name)
        if attachment_name in attachments_by_name:
            continue
        if is_attached and not _MULTI_NODE_MODES.intersection(observed.volume.spec.access_modes):
            text = (
                f'Multi-Attach error for volume "{pv_name}" Volume is already exclusively attached'
                " to one node and can't be attached to another"
            )
            yield RecordEvent(pod, "Warning", "FailedAttachVolume", text)
            return
        spec = {
            "attacher": csi.driver,
            "nodeName": node_name,
            "source": {"persistentVolumeName": pv_name},
        }
        yield Create(VolumeAttachment, {"metadata": {"name": attachment_name}, "spec": spec})
        is_attached = True


def _nodes_needing_volume(observed: Observed) -> dict[str, Pod]:
    """Return the nodes that need the PV attached, each with one of its pods.

    No node needs a PV that is not Bound: a released PV's claimRef may have the name of a new PVC.

    Kubernetes: `populateDesiredStateOfWorld`, `ProcessPodVolumes`.
    """
    is_attach_required = (
        observed.driver is None or observed.driver.spec.attach_required is not False
    )
    if not is_attach_required or observed.volume.status.phase != "Bound":
        return {}
    return {
        pod.spec.node_name: pod
        for pod in observed.pods
        if pod.spec.node_name and not is_terminal(pod)
    }


def _detach(
    attachment: VolumeAttachment, node_with_mount: Node | None, now: datetime
) -> Iterator[Action]:
    """Delete a VolumeAttachment once its node has unmounted the volume.

    `node_with_mount` is the node if it still has the volume mounted, and otherwise None. The detach
    is forced if that node has the out-of-service taint, or has not been ready for UNMOUNT_MAX.
    """
    if node_with_mount is None or is_out_of_service(node_with_mount):
        yield Delete(attachment)
        return
    for condition in node_with_mount.status.conditions:
        if condition.type == "Ready" and condition.status != "True":
            forced_at = (condition.last_transition_time or now) + UNMOUNT_MAX
            yield RecheckAt(forced_at) if now < forced_at else Delete(attachment)


def name_of(handle: str, driver: str, node: str) -> str:
    """Return the deterministic VolumeAttachment name that attachers and node agents expect."""
    digest = hashlib.sha256(f"{handle}{driver}{node}".encode()).hexdigest()
    return f"csi-{digest}"
