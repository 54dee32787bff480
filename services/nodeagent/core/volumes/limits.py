"""Checks whether a pod's volumes exceed their size limits, which evicts the pod. Pure.

Source: kubelet, pkg/kubelet/eviction/eviction_manager.go (emptyDirLimitEviction).
"""

from collections.abc import Mapping

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import quantity


def excess(pod: Pod, used_bytes: Mapping[str, int]) -> str:
    """Return the eviction message if an emptyDir exceeds its sizeLimit, otherwise ""."""
    for volume in pod.spec.volumes:
        if volume.empty_dir is None or volume.empty_dir.size_limit is None:
            continue
        limit = volume.empty_dir.size_limit
        if 0 < quantity.parse(limit) < used_bytes.get(volume.name, 0):
            return f'Usage of EmptyDir volume "{volume.name}" exceeds the limit "{limit}". '
    return ""
