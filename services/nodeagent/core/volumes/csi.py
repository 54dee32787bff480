"""How a CSIDriver object affects the driver's volumes. Pure.

Source: Kubernetes pkg/volume/csi (csi_mounter.go, csi_util.go).
"""

import hashlib
from collections.abc import Iterable

from pybernetes.api.core_v1 import Pod
from pybernetes.api.storage_v1 import CSIDriver, CSINodeDriver, VolumeError, VolumeNodeResources
from pybernetes.machinery.resource import Json

from .kinds import Csi

_RESOURCE_EXHAUSTED = 8
"""A gRPC status code."""
_PREFIX = "csi.storage.k8s.io/"
TOKENS = f"{_PREFIX}serviceAccount.tokens"
"""Under which a driver gets tokens of the pod's service account."""


def context(pod: Pod, volume: Csi, driver: CSIDriver | None) -> dict[str, str]:
    """Return the attributes of a volume, with what its driver wants to know of the pod."""
    if driver is None or not driver.spec.pod_info_on_mount:
        return dict(volume.attributes)
    meta = pod.metadata
    about = {
        "pod.name": meta.name,
        "pod.namespace": meta.namespace,
        "pod.uid": meta.uid,
        "serviceAccount.name": pod.spec.service_account_name,
        "ephemeral": "false" if volume.volume else "true",
    }
    return dict(volume.attributes) | {f"{_PREFIX}{key}": value for key, value in about.items()}


def objection(volume: Csi, driver: CSIDriver | None) -> str:
    """Return why a driver does not serve such a volume; empty if it does."""
    mode = "Persistent" if volume.volume else "Ephemeral"
    what = f'volume mode "{mode}" not supported by driver {volume.driver}'
    if driver is None:
        return "" if volume.volume else f"{what} (no CSIDriver object)"
    modes = driver.spec.volume_lifecycle_modes or ("Persistent",)
    return "" if mode in modes else f"{what} (only supports {list(modes)})"


def has_secret_tokens(driver: CSIDriver | None) -> bool:
    """Whether a driver wants tokens among the secrets, not among the attributes."""
    return driver is not None and bool(driver.spec.service_account_token_in_secrets)


def gives_group(volume: Csi, driver: CSIDriver | None) -> bool:
    """Whether the node gives the files to the pod's `fsGroup`, if the driver does not itself."""
    policy = (driver.spec.fs_group_policy if driver else None) or "ReadWriteOnceWithFSType"
    if volume.read_only or volume.is_device or policy == "None":
        return False
    modes = {volume.access_mode, *volume.other_access_modes}
    is_single = not volume.volume or not modes.isdisjoint(("ReadWriteOnce", "ReadWriteOncePod"))
    return policy == "File" or (bool(volume.type) and is_single)


def is_attached_first(volume: Csi, driver: CSIDriver | None) -> bool:
    """Whether somebody attaches a volume to its node before it is mounted there."""
    return bool(volume.volume) and (driver is None or driver.spec.attach_required is not False)


def update_period_s(driver: CSIDriver | None) -> int:
    """Return how often a driver is asked how many volumes the node can take; 0: only once."""
    return (driver.spec.node_allocatable_update_period_seconds if driver else 0) or 0


def is_limit_exceeded(error: VolumeError, driver: CSIDriver | None) -> bool:
    """Whether a pod fails because its node can attach no more volumes."""
    return error.error_code == _RESOURCE_EXHAUSTED and update_period_s(driver) > 0


def attachment_of(volume: Csi, node: str) -> str:
    """Return the name of the VolumeAttachment of a volume to a node."""
    digest = hashlib.sha256(f"{volume.handle}{volume.driver}{node}".encode())
    return f"csi-{digest.hexdigest()}"


def listed(name: str, node_id: str, topology: Iterable[str], count: int) -> CSINodeDriver:
    """Return what a CSINode says of a driver."""
    return CSINodeDriver(
        name=name,
        node_id=node_id,
        topology_keys=tuple(sorted(topology)),
        allocatable=VolumeNodeResources(count=count) if count > 0 else None,
    )


def grown_status(size: str) -> Json:
    """Return what a claim's status says once its volume can be used whole, as a strategic patch."""
    gone = [{"$patch": "delete", "type": each} for each in ("FileSystemResizePending", "Resizing")]
    status = {"capacity": {"storage": size}, "allocatedResourceStatuses": None, "conditions": gone}
    return {"status": status}
