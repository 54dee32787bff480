"""Resolves a pod's PVC to the `Content` to mount, or to a reason to wait. Pure.

Source: kubelet, pkg/kubelet/volumemanager/populator/desired_state_of_world_populator.go.
"""

import re
from collections.abc import Iterable, Iterator

from pybernetes.api.core_v1 import (
    Container,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    Volume,
)
from pybernetes.contracts import local_volumes
from pybernetes.machinery import well_known
from pybernetes.rules import volumes
from pybernetes.rules.node_selectors import matches

from ..pods.environment import NotMapped, NotMounted, References
from .kinds import Content, Csi, Host, Local, Remote, label

GID_ANNOTATION = "pv.beta.kubernetes.io/gid"
GID_MAX = (1 << 31) - 1


def annotated_groups(pod: Pod, mounted: Iterable[Volume], references: References) -> list[int]:
    """Return the supplemental groups that the annotations of a pod's mounted PVs grant.

    A value that is not a group ID is ignored. Kubernetes: `GetExtraSupplementalGroupsForPod`.
    """
    groups = set()
    for volume in mounted:
        pvc = references.claims.get(volumes.claim_name(pod, volume))
        pv = references.persistent_volumes.get(pvc.spec.volume_name) if pvc else None
        text = pv.metadata.annotations.get(GID_ANNOTATION, "") if pv else ""
        if re.fullmatch(r"\+?[0-9]{1,19}", text) and int(text) <= GID_MAX:
            groups.add(int(text))
    return sorted(groups)


def resolve_pvc(pod: Pod, volume: Volume, references: References) -> Host | Local | Remote | Csi:
    """Resolve a PVC to its volume. Raises NotMounted while that is not possible."""
    pvc_name = volumes.claim_name(pod, volume)
    prefix = f"error processing PVC {pod.metadata.namespace}/{pvc_name}"
    pvc = references.claims.get(pvc_name)
    if pvc is None:
        text = f'failed to fetch PVC from API server: persistentvolumeclaims "{pvc_name}" not found'
        raise unmounted_error(volume, f"{prefix}: {text}")
    if reason := _pvc_error(pod, volume, pvc):
        raise unmounted_error(volume, f"{prefix}: {reason}")
    pv = references.persistent_volumes.get(pvc.spec.volume_name)
    if pv is None or not volumes.is_for(pv, pvc):
        text = f'PV "{pvc.spec.volume_name}" is not bound to the claim'
        raise unmounted_error(volume, f"{prefix}: {text}")
    if reason := next(_volume_mode_errors(pod, volume, pv), ""):
        raise unmounted_error(volume, reason)
    source = volume.persistent_volume_claim
    return _resolve_pv(pod, volume, pv, read_only=source is not None and source.read_only)


def _pvc_error(pod: Pod, volume: Volume, pvc: PersistentVolumeClaim) -> str:
    """Return why the pod cannot use a PVC; empty if it can."""
    meta = pvc.metadata
    if meta.deletion_timestamp is not None and well_known.PVC_FINALIZER not in meta.finalizers:
        return "PVC is being deleted"
    if pvc.status.phase != "Bound":
        return "PVC is not bound"
    owners = [owner.uid for owner in meta.owner_references if owner.controller]
    if volume.ephemeral is not None and owners != [pod.metadata.uid]:
        return f"PVC was not created for pod {pod.metadata.name} (pod is not owner)"
    return ""


def _volume_mode_errors(pod: Pod, volume: Volume, pv: PersistentVolume) -> Iterator[str]:
    """Yield errors for containers that use a Block volume as a file system, or the reverse."""
    containers: tuple[Container, ...] = (*pod.spec.init_containers, *pod.spec.containers)
    mode = pv.spec.volume_mode or "Filesystem"
    for container in containers:
        is_mounted = any(mount.name == volume.name for mount in container.volume_mounts)
        is_device = any(device.name == volume.name for device in container.volume_devices)
        text = f"volume {volume.name} has volumeMode {mode}, but is specified in"
        if is_mounted and mode == "Block":
            yield f"{text} volumeMounts"
        if is_device and mode != "Block":
            yield f"{text} volumeDevices"


def needs_node_check(pv: PersistentVolume) -> bool:
    """Return whether a PV has a node affinity that `_resolve_pv` does not enforce."""
    affinity = pv.spec.node_affinity
    is_pinned = affinity is not None and affinity.required is not None
    return is_pinned and local_volumes.NODE not in pv.metadata.labels


def excludes_node(pv: PersistentVolume, node: Node) -> bool:
    """Return whether a PV's node affinity rules a node out."""
    required = pv.spec.node_affinity.required if pv.spec.node_affinity else None
    if required is None:
        return False
    meta = node.metadata
    return not any(matches(term, meta.name, meta.labels) for term in required.node_selector_terms)


def _resolve_pv(
    pod: Pod, volume: Volume, pv: PersistentVolume, *, read_only: bool
) -> Host | Local | Remote | Csi:
    pv_name = pv.metadata.name
    spec = pv.spec
    node = pv.metadata.labels.get(local_volumes.NODE)  # the node that holds the PV's directory
    if node is not None and node != pod.spec.node_name:
        raise affinity_error(pv, f"it is on {node}")
    if (path := spec.host_path) is not None:
        return Host(volume.name, path.path, path.type or "", read_only, volume=pv_name)
    is_device = spec.volume_mode == "Block"
    if spec.local is not None:
        provisioner = pv.metadata.annotations.get(volumes.PROVISIONED_BY)
        is_local_provisioner = provisioner == local_volumes.PROVISIONER
        is_deleted = pv.metadata.deletion_timestamp is not None
        return Local(
            name=volume.name,
            path=spec.local.path,
            read_only=read_only,
            # The agent creates the directory of our own provisioner's PV on its first mount.
            may_create=is_local_provisioner and not is_device and not is_deleted,
            is_device=is_device,
            volume=pv_name,
            type=spec.local.fs_type or "",
            options=spec.mount_options,
            is_exclusive=_is_exclusive(pv),
        )
    if (nfs := spec.nfs) is not None:
        source = f"{nfs.server}:{nfs.path}"
        read_only = read_only or nfs.read_only
        return Remote(
            name=volume.name,
            type="nfs",
            source=source,
            options=spec.mount_options,
            read_only=read_only,
            volume=pv_name,
        )
    if spec.csi is not None:
        return _resolve_csi(volume, pv, read_only=read_only)
    raise setup_error(pv_name, "no volume plugin matched")


def _resolve_csi(volume: Volume, pv: PersistentVolume, *, read_only: bool) -> Csi:
    source = pv.spec.csi
    spec = pv.spec
    assert source is not None
    stage = source.node_stage_secret_ref
    publish = source.node_publish_secret_ref
    expand = source.node_expand_secret_ref
    return Csi(
        name=volume.name,
        driver=source.driver,
        handle=source.volume_handle,
        volume=pv.metadata.name,
        attributes=source.volume_attributes,
        type=source.fs_type,
        access_mode=spec.access_modes[0] if spec.access_modes else "",
        other_access_modes=tuple(spec.access_modes[1:]),
        options=spec.mount_options,
        read_only=read_only or source.read_only,
        is_device=spec.volume_mode == "Block",
        stage_secret=(stage.namespace, stage.name) if stage else None,
        publish_secret=(publish.namespace, publish.name) if publish else None,
        expand_secret=(expand.namespace, expand.name) if expand else None,
        is_exclusive=_is_exclusive(pv),
    )


def _is_exclusive(pv: PersistentVolume) -> bool:
    """Return whether only one pod may mount a PV.

    Like the kubelet, we ask only for CSI and local PVs: pods share no mount of the other types.
    """
    return tuple(pv.spec.access_modes) == ("ReadWriteOncePod",)


def setup_error(volume_name: str, reason: object) -> NotMounted:
    """Return the error of a volume that cannot be mounted."""
    return NotMounted(f'MountVolume.SetUp failed for volume "{volume_name}" : {reason}')


def volume_error(content: Content, reason: object) -> NotMounted:
    """Return the error of a volume that cannot be set up, as a file system or as a raw device."""
    if not (isinstance(content, Csi | Local) and content.is_device):
        return setup_error(label(content), reason)
    operation = "MapPodDevice" if isinstance(content, Csi) else "EvalHostSymlinks"
    return NotMapped(f'MapVolume.{operation} failed for volume "{label(content)}" : {reason}')


def affinity_error(pv: PersistentVolume, reason: str) -> NotMounted:
    """Return the error of a PV that belongs on another node. Its event is always FailedMount."""
    operation = "MapVolume" if pv.spec.volume_mode == "Block" else "MountVolume"
    name = pv.metadata.name
    return NotMounted(f'{operation}.NodeAffinity check failed for volume "{name}" : {reason}')


def unmounted_error(volume: Volume, reason: str) -> NotMounted:
    """Return the error for a volume that fails before any mount is attempted."""
    name = volume.name
    return NotMounted(
        f"Unable to attach or mount volumes: unmounted volumes=[{name}], unattached volumes=[],"
        f" failed to process volumes=[{name}]: {reason}"
    )
