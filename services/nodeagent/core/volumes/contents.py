"""Resolves each volume of a pod to a description of what the node must set up. Pure.

Such a description is called the volume's *content*; `kinds.py` has its types.
"""

import hashlib
import re
from collections.abc import Iterator

from pybernetes.api.core_v1 import EmptyDirVolumeSource, NFSVolumeSource, Pod, Volume
from pybernetes.machinery import quantity
from pybernetes.rules.pod_resources import limited

from ..pods.environment import ConfigError, NotMounted, References
from ..pods.ephemeral_containers import all_containers
from .kinds import Content, Csi, Empty, Host, Image, Remote, Written
from .pvc import resolve_pvc, setup_error, unmounted_error
from .written import written_volume

HUGE_PAGES = "hugepages-"
MEMORY = "Memory"
_HUGE_PAGES_MEDIUM = re.compile(r"^HugePages(?:-(?P<size>.+))?$")
_CSI_DRIVER_BY_IN_TREE_TYPE = {
    "aws_elastic_block_store": "ebs.csi.aws.com",
    "azure_disk": "disk.csi.azure.com",
    "azure_file": "file.csi.azure.com",
    "cinder": "cinder.csi.openstack.org",
    "gce_persistent_disk": "pd.csi.storage.gke.io",
    "portworx_volume": "pxd.portworx.com",
    "vsphere_volume": "csi.vsphere.vmware.com",
}
"""In-tree volume types that Kubernetes has migrated to CSI drivers."""
_UNSUPPORTED = {"iscsi": "iscsi", "fc": "fc", "flex_volume": "flexVolume"}
"""Volume types that the kubelet supports and this agent does not: attribute to API name."""


def used_volumes(pod: Pod) -> list[Volume]:
    """Return the volumes of a pod that one of its containers uses."""
    used = {mount.name for container in all_containers(pod) for mount in container.volume_mounts}
    used |= {
        device.name for container in all_containers(pod) for device in container.volume_devices
    }
    return [volume for volume in pod.spec.volumes if volume.name in used]


def contents(
    pod: Pod, references: References, host_ip: str, pod_ip: str, *, is_mounted: bool = False
) -> Iterator[Content]:
    """Yield the resolved content of each of a pod's `used_volumes`.

    Raises NotMounted, a kind of ConfigError, for a volume that is not available yet.

    `is_mounted` says that the volumes are already set up. A `Written` volume that cannot be
    resolved is then yielded with its `error` set instead, so that its existing files stay.
    """
    for volume in used_volumes(pod):
        try:
            yield _resolve_volume(pod, volume, references, (host_ip, pod_ip))
        except ConfigError as error:
            sources = (volume.config_map, volume.secret, volume.downward_api, volume.projected)
            if is_mounted and any(source is not None for source in sources):
                yield Written(volume.name, (), in_memory=True, error=str(error))
            elif isinstance(error, NotMounted):
                raise
            else:
                raise setup_error(volume.name, error) from error


def _resolve_volume(
    pod: Pod, volume: Volume, references: References, ips: tuple[str, str]
) -> Content:
    """Resolve one volume. `ips` are the host's and the pod's. Raises ConfigError."""
    name = volume.name
    if volume.empty_dir is not None:
        return _empty_dir(pod, name, volume.empty_dir)
    if volume.host_path is not None:
        return Host(name, volume.host_path.path, volume.host_path.type or "")
    if volume.persistent_volume_claim is not None or volume.ephemeral is not None:
        return resolve_pvc(pod, volume, references)
    if (image := volume.image) is not None:
        return Image(name=name, reference=image.reference, pull_policy=image.pull_policy)
    if volume.nfs is not None:
        return remote(name, volume.nfs, (), read_only=volume.nfs.read_only)
    if volume.csi is not None:
        return _inline_csi(pod, volume)
    content = written_volume(pod, volume, references, ips)
    if content is None:
        raise _unsupported_error(volume)
    return content


def remote(name: str, nfs: NFSVolumeSource, options: tuple[str, ...], *, read_only: bool) -> Remote:
    """Describe an NFS mount."""
    return Remote(name, "nfs", f"{nfs.server}:{nfs.path}", options, read_only)


def _inline_csi(pod: Pod, volume: Volume) -> Csi:
    source = volume.csi
    assert source is not None
    secret = source.node_publish_secret_ref
    digest = hashlib.sha256(f"{pod.metadata.uid}{volume.name}".encode()).hexdigest()
    return Csi(
        name=volume.name,
        driver=source.driver,
        handle=f"csi-{digest}",
        attributes=source.volume_attributes,
        type=source.fs_type or "",
        read_only=bool(source.read_only),
        publish_secret=(pod.metadata.namespace, secret.name) if secret else None,
    )


def _empty_dir(pod: Pod, name: str, source: EmptyDirVolumeSource) -> Empty:
    if source.medium == "":
        return Empty(name)
    if source.medium == MEMORY:
        # The smaller limit applies; 0 means that there is none.
        limits = [int(quantity.parse(source.size_limit or "0")), _memory_limit(pod)]
        return Empty(name, in_memory=True, size_bytes=min(filter(None, limits), default=0))
    if _HUGE_PAGES_MEDIUM.match(source.medium):
        return Empty(name, in_memory=True, page_bytes=_page_bytes(pod, source.medium))
    raise ConfigError(f'unknown storage medium "{source.medium}"')


def _memory_limit(pod: Pod) -> int:
    """Return a pod's memory limit in bytes; 0 if it has none.

    Source: pkg/kubelet/cm/helpers_linux.go (ResourceConfigForPod).
    """
    if pod.spec.resources is not None and "memory" in pod.spec.resources.limits:
        return int(quantity.parse(pod.spec.resources.limits["memory"]))
    if not all(container.resources.limits.get("memory") for container in pod.spec.containers):
        return 0
    # An init container without a limit counts as zero, not as unlimited.
    return limited(pod.spec, partly=True).get("memory", 0)


def _page_bytes(pod: Pod, medium: str) -> int:
    """Return the huge page size that a pod requests. Raises ConfigError if there is none."""
    resource_lists = [pod.spec.resources.requests] if pod.spec.resources is not None else []
    for container in (*pod.spec.containers, *pod.spec.init_containers):
        resource_lists += [container.resources.requests, container.resources.limits]
    sizes = {
        int(quantity.parse(name.removeprefix(HUGE_PAGES)))
        for resources in resource_lists
        for name in resources
        if name.startswith(HUGE_PAGES)
    }
    match = _HUGE_PAGES_MEDIUM.match(medium)
    if match is not None and match["size"]:
        sizes &= {int(quantity.parse(match["size"]))}
    if len(sizes) > 1:
        text = f"medium: {medium} can't be used if container requests multiple huge page sizes"
        raise ConfigError(text)
    if not sizes:
        text = "hugePages storage requested, but there is no resource request for huge pages"
        raise ConfigError(f"medium {medium}: {text}")
    return sizes.pop()


def _unsupported_error(volume: Volume) -> ConfigError:
    """Return the error for an unsupported volume type."""
    if volume.git_repo is not None:
        return ConfigError("git-repo volume plugin has been disabled")
    for attribute, driver in _CSI_DRIVER_BY_IN_TREE_TYPE.items():
        if getattr(volume, attribute) is not None:
            message = f"driver name {driver} not found in the list of registered CSI drivers"
            return ConfigError(f"{message}; use a PVC with that driver")
    for attribute, api_name in _UNSUPPORTED.items():
        if getattr(volume, attribute) is not None:
            return ConfigError(f"this node does not support volumes of type {api_name}")
    prefix = f'failed to get Plugin from volumeSpec for volume "{volume.name}" err='
    return unmounted_error(volume, f"{prefix}no volume plugin matched")
