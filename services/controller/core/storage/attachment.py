"""Attach/detach: manages a VolumeAttachment per CSI volume and node, which the CSI driver acts on.

Source: Kubernetes pkg/controller/volume/attachdetach, pkg/volume/csi/csi_attacher.go.
"""

import hashlib
import re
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
ATTACH_TIMEOUT = timedelta(minutes=2)
"""How long an attacher may stay silent before the pod gets an event. Source: csiTimeout."""
DRIVER_CHANGE_DELAY = timedelta(minutes=1)
"""How long pods keep their attachments after a new CSIDriver says that they need none.

An attach that is under way can thus finish. Source: DesiredStateOfWorldPopulatorLoopSleepPeriod.
"""
_MULTI_NODE_MODES = frozenset({"ReadOnlyMany", "ReadWriteMany"})
_OWN_NAME = re.compile(r"csi-[0-9a-f]{64}")
"""The names that `name_of` returns. VolumeAttachments with other names belong to users."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    volume: PersistentVolume | None
    """None if the PV is gone, or is not a CSI volume."""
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

    A PV can be deleted before its node reports the unmount, so detaching does not need the PV.

    Kubernetes: `reconciler.reconcile`.
    """
    volume = observed.volume
    csi = volume.spec.csi if volume else None
    pod_by_node = _nodes_needing_volume(observed)
    nodes = {node.metadata.name: node for node in observed.nodes}
    is_attach_required = (
        observed.driver is None or observed.driver.spec.attach_required is not False
    )
    attachments_by_name = {}  # without those of an earlier PV that had the same name
    for attachment in observed.attachments:
        name = attachment.metadata.name
        node_name = attachment.spec.node_name
        if csi is not None and name == name_of(csi.volume_handle, csi.driver, node_name):
            attachments_by_name[name] = attachment
        is_used = name in attachments_by_name and node_name in pod_by_node
        is_deleted = attachment.metadata.deletion_timestamp is not None
        if not _OWN_NAME.fullmatch(name) or is_deleted or (is_used and is_attach_required):
            continue
        if is_used and (kept_until := _end_of_driver_change(observed)):
            yield RecheckAt(kept_until)
        else:
            yield from _detach(attachment, nodes.get(node_name), observed.now)
    if volume is not None and is_attach_required:
        yield from _attach(volume, pod_by_node, attachments_by_name, observed.now)


def _end_of_driver_change(observed: Observed) -> datetime | None:
    """Return when the CSIDriver's DRIVER_CHANGE_DELAY ends; None if it is over.

    `attachRequired` is immutable, so it last changed when the CSIDriver was created.
    """
    created_at = observed.driver.metadata.creation_timestamp if observed.driver else None
    if created_at is None or observed.now >= created_at + DRIVER_CHANGE_DELAY:
        return None
    return created_at + DRIVER_CHANGE_DELAY


def _attach(
    volume: PersistentVolume,
    pod_by_node: dict[str, Pod],
    attachments_by_name: dict[str, VolumeAttachment],
    now: datetime,
) -> Iterator[Action]:
    """Create the missing VolumeAttachments, as far as the PV's access modes allow; report errors.

    Kubernetes: `attachDesiredVolumes`, `reportMultiAttachError`.
    """
    csi = volume.spec.csi
    assert csi is not None
    pv_name = volume.metadata.name
    is_attached = bool(attachments_by_name)
    for node_name, pod in sorted(pod_by_node.items()):
        attachment_name = name_of(csi.volume_handle, csi.driver, node_name)
        if (existing := attachments_by_name.get(attachment_name)) is not None:
            yield from _report_failure(existing, volume, pod, now)
            continue
        if is_attached and not _MULTI_NODE_MODES.intersection(volume.spec.access_modes):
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


def _report_failure(
    attachment: VolumeAttachment, volume: PersistentVolume, pod: Pod, now: datetime
) -> Iterator[Action]:
    """Tell a pod of the attacher's error or silence.

    Kubernetes: `waitForVolumeAttachDetachStatusWithLister`.
    """
    csi = volume.spec.csi
    assert csi is not None
    if attachment.status.attached:
        return
    timeout_at = (attachment.metadata.creation_timestamp or now) + ATTACH_TIMEOUT
    if error := attachment.status.attach_error:
        cause = error.message
    elif now >= timeout_at:
        cause = (
            f"timed out waiting for external-attacher of {csi.driver} CSI driver"
            f" to attach volume {csi.volume_handle}"
        )
    else:
        yield RecheckAt(timeout_at)
        return
    text = f'AttachVolume.Attach failed for volume "{volume.metadata.name}" : {cause}'
    yield RecordEvent(pod, "Warning", "FailedAttachVolume", text)


def _nodes_needing_volume(observed: Observed) -> dict[str, Pod]:
    """Return the nodes that need the PV, each with one of its pods.

    No node needs a PV that is not Bound: a released PV's claimRef may have the name of a new PVC.

    Kubernetes: `populateDesiredStateOfWorld`, `ProcessPodVolumes`.
    """
    is_bound = observed.volume is not None and observed.volume.status.phase == "Bound"
    if not is_bound:
        return {}
    return {
        pod.spec.node_name: pod
        for pod in observed.pods
        if pod.spec.node_name and not is_terminal(pod)
    }


def _detach(attachment: VolumeAttachment, node: Node | None, now: datetime) -> Iterator[Action]:
    """Delete a VolumeAttachment once its node has unmounted the volume, or is gone.

    The detach is forced if the node has the out-of-service taint, or has not been ready for
    UNMOUNT_MAX.
    """
    if node is None or not _is_mounted(attachment, node) or is_out_of_service(node):
        yield Delete(attachment)
        return
    for condition in node.status.conditions:
        if condition.type == "Ready" and condition.status != "True":
            forced_at = (condition.last_transition_time or now) + UNMOUNT_MAX
            yield RecheckAt(forced_at) if now < forced_at else Delete(attachment)


def _is_mounted(attachment: VolumeAttachment, node: Node) -> bool:
    """Return whether a node reports the volume of a VolumeAttachment as in use."""
    driver = attachment.spec.attacher
    prefix = f"kubernetes.io/csi/{driver}^"
    return any(
        name_of(volume.removeprefix(prefix), driver, node.metadata.name) == attachment.metadata.name
        for volume in node.status.volumes_in_use
    )


def name_of(handle: str, driver: str, node: str) -> str:
    """Return the deterministic VolumeAttachment name that attachers and node agents expect."""
    digest = hashlib.sha256(f"{handle}{driver}{node}".encode()).hexdigest()
    return f"csi-{digest}"
