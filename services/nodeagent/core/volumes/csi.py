"""How a CSIDriver object affects the driver's volumes. Pure.

`driver` is None if the driver has no CSIDriver object.

Source: Kubernetes pkg/volume/csi (csi_mounter.go, csi_util.go).
"""

import hashlib
from collections.abc import Iterable

from pybernetes.api.core_v1 import Pod
from pybernetes.api.storage_v1 import CSIDriver, CSINodeDriver, VolumeError, VolumeNodeResources

from .kinds import Csi

_RESOURCE_EXHAUSTED = 8
"""The gRPC status code RESOURCE_EXHAUSTED."""
_PREFIX = "csi.storage.k8s.io/"
TOKENS = f"{_PREFIX}serviceAccount.tokens"
"""The key under which a driver receives the pod's service account tokens."""


def context(pod: Pod, volume: Csi, driver: CSIDriver | None) -> dict[str, str]:
    """Return the volume context, including pod information if `podInfoOnMount` is set."""
    if driver is None or not driver.spec.pod_info_on_mount:
        return dict(volume.attributes)
    meta = pod.metadata
    pod_info = {
        "pod.name": meta.name,
        "pod.namespace": meta.namespace,
        "pod.uid": meta.uid,
        "serviceAccount.name": pod.spec.service_account_name,
        "ephemeral": "true" if volume.is_inline else "false",
    }
    return dict(volume.attributes) | {f"{_PREFIX}{key}": value for key, value in pod_info.items()}


def lifecycle_mode_error(volume: Csi, driver: CSIDriver | None) -> str:
    """Return an error if the driver does not support the volume's lifecycle mode, else ""."""
    mode = "Ephemeral" if volume.is_inline else "Persistent"
    message = f'volume mode "{mode}" not supported by driver {volume.driver}'
    if driver is None:
        return f"{message} (no CSIDriver object)" if volume.is_inline else ""
    modes = driver.spec.volume_lifecycle_modes or ("Persistent",)
    return "" if mode in modes else f"{message} (only supports {list(modes)})"


def has_secret_tokens(driver: CSIDriver | None) -> bool:
    """Return whether tokens are passed in the secrets instead of the volume context."""
    return driver is not None and bool(driver.spec.service_account_token_in_secrets)


def applies_fs_group(volume: Csi, driver: CSIDriver | None) -> bool:
    """Return whether the agent applies the pod's `fsGroup`, unless the driver does so itself."""
    policy = driver.spec.fs_group_policy if driver else None  # None is ReadWriteOnceWithFSType
    if volume.read_only or volume.is_device or policy == "None":
        return False
    modes = {volume.access_mode, *volume.other_access_modes}
    has_single_writer = volume.is_inline or "ReadWriteOnce" in modes or "ReadWriteOncePod" in modes
    has_fs_type = bool(volume.type)
    return policy == "File" or (has_fs_type and has_single_writer)


def requires_attach(volume: Csi, driver: CSIDriver | None) -> bool:
    """Return whether the volume must be attached to the node before it is mounted."""
    if volume.is_inline:
        return False
    return driver is None or driver.spec.attach_required is not False


def update_period_s(driver: CSIDriver | None) -> int:
    """Return the interval for refreshing the node's volume limit; 0 means never."""
    if driver is None:
        return 0
    return driver.spec.node_allocatable_update_period_seconds or 0


def is_limit_exceeded(error: VolumeError, driver: CSIDriver | None) -> bool:
    """Whether a pod fails because its node can attach no more volumes.

    This applies only to a driver that has opted in to periodic updates of the node's volume limit.
    """
    return error.error_code == _RESOURCE_EXHAUSTED and update_period_s(driver) > 0


def attachment_of(volume: Csi, node: str) -> str:
    """Return the name of the VolumeAttachment of a volume to a node."""
    digest = hashlib.sha256(f"{volume.handle}{volume.driver}{node}".encode())
    return f"csi-{digest.hexdigest()}"


def csi_node_driver(name: str, node_id: str, topology: Iterable[str], count: int) -> CSINodeDriver:
    """Return a driver's entry in the CSINode. `count` is the node's volume limit; 0 means none."""
    return CSINodeDriver(
        name=name,
        node_id=node_id,
        topology_keys=tuple(sorted(topology)),
        allocatable=VolumeNodeResources(count=count) if count > 0 else None,
    )
