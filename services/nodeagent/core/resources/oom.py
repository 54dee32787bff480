"""OOM scores: which processes the kernel kills first when the host runs out of memory. Pure.

Source: kubelet, pkg/kubelet/qos/policy.go.
"""

from typing import Final

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.rules.pod_resources import MEMORY, amounts, is_sidecar, requested

from ..pods.qos import qos_class

KILLED_LAST = -997
KILLED_FIRST = 1000
SCALE: Final = 1000
"""The kernel scores a process by its thousandths of the host's memory, plus oom_score_adj."""
NODE_CRITICAL: Final = 2_000_001_000
"""Priority of system-node-critical."""


def oom_score(pod: Pod, container: Container, memory_bytes: int) -> int:
    """Return a container's oom_score_adj on a host with `memory_bytes` of memory.

    A larger memory request gives a lower score.

    Kubernetes: `GetContainerOOMScoreAdjust`.
    """
    qos = qos_class(pod)
    if (pod.spec.priority or 0) >= NODE_CRITICAL or qos == "Guaranteed":
        return KILLED_LAST
    if qos == "BestEffort":
        return KILLED_FIRST
    request = _memory_request(container) + _pod_level_share(pod)
    if container in pod.spec.init_containers and is_sidecar(container):
        # A sidecar's score must not exceed that of the smallest regular container.
        smallest = min(map(_memory_request, pod.spec.containers))
        request = max(request, smallest + _pod_level_share(pod))
    score = SCALE - SCALE * request // memory_bytes
    # Burstable pods stay between the other classes, even if a Guaranteed pod uses all memory.
    return min(max(score, SCALE + KILLED_LAST), KILLED_FIRST - 1)


def _memory_request(container: Container) -> int:
    return amounts(container.resources.requests).get(MEMORY, 0)


def _pod_level_share(pod: Pod) -> int:
    """Return each container's share of the pod-level memory request beyond their own."""
    if pod.spec.resources is None or MEMORY not in pod.spec.resources.requests:
        return 0
    containers = [*pod.spec.containers, *filter(is_sidecar, pod.spec.init_containers)]
    surplus = requested(pod.spec)[MEMORY] - sum(map(_memory_request, containers))
    return max(0, surplus) // len(containers)
