"""OOM scores: which processes the kernel kills first when the host runs out of memory. Pure.

Source: kubelet, pkg/kubelet/qos/policy.go.
"""

from typing import Final

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.machinery.pod_resources import MEMORY, amounts, is_sidecar, requested

from ..pods.qos import qos_class

LAST, FIRST = -997, 1000
SCALE: Final = 1000
NODE_CRITICAL: Final = 2_000_001_000
"""Priority of system-node-critical."""


def oom_score(pod: Pod, container: Container, memory_bytes: int) -> int:
    """Return the adjustment of a container's score on a machine with so much memory.

    Who requests much of it may use much of it before its turn comes.
    """
    kind = qos_class(pod)
    if (pod.spec.priority or 0) >= NODE_CRITICAL or kind == "Guaranteed":
        return LAST
    if kind == "BestEffort":
        return FIRST
    own = _request(container) + _spare(pod)
    if container in pod.spec.init_containers and is_sidecar(container):
        own = max(own, min(map(_request, pod.spec.containers)) + _spare(pod))
    return min(max(SCALE - SCALE * own // memory_bytes, SCALE + LAST), FIRST - 1)


def _request(container: Container) -> int:
    return amounts(container.resources.requests).get(MEMORY, 0)


def _spare(pod: Pod) -> int:
    """Return what a pod requests as a whole beyond its containers, for each of them."""
    if pod.spec.resources is None or MEMORY not in pod.spec.resources.requests:
        return 0
    containers = [*pod.spec.containers, *filter(is_sidecar, pod.spec.init_containers)]
    return max(0, requested(pod.spec)[MEMORY] - sum(map(_request, containers))) // len(containers)
