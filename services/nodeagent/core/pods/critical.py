"""Critical pods, which a node never evicts. Pure.

Source: kubelet, pkg/kubelet/types/pod_update.go (IsCriticalPod).
"""

from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import well_known

from .mirrors import SOURCE

PRIORITY: Final = 2_000_000_000
"""The lowest priority of critical pods. Source: SystemCriticalPriority."""


def is_critical(pod: Pod) -> bool:
    """Return whether a pod is static, a mirror pod, or has system-critical priority.

    Kubernetes: `IsCriticalPod`.
    """
    annotations = pod.metadata.annotations
    is_static = annotations.get(SOURCE, "api") != "api" or well_known.MIRROR_POD in annotations
    return is_static or (pod.spec.priority or 0) >= PRIORITY
