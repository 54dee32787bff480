"""The cgroup settings of a node, its QoS classes, pods and containers. Pure.

    ROOT/kubepods                          all pods
    ROOT/kubepods/podUID                   a Guaranteed pod
    ROOT/kubepods/burstable/podUID         and so on, with their containers below

Source: Kubernetes, pkg/kubelet/cm (helpers_linux.go, qos_container_manager_linux.go).
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.pod_resources import CPU, MEMORY, limited, requested

from ..pods.observed import Limits
from ..pods.qos import qos_class

PODS: Final = "kubepods"
BURSTABLE = "burstable"
BEST_EFFORT = "besteffort"
_QOS_PATHS: Final = {"Burstable": f"{PODS}/{BURSTABLE}", "BestEffort": f"{PODS}/{BEST_EFFORT}"}

SHARES_MIN = 2
SHARES_MAX = 1 << 18
SHARES_PER_CPU: Final = 1024
QUOTA_MIN_US: Final = 1000
"""The minimum CFS quota that the kernel accepts."""
PERIOD_US: Final = 100_000
MILLI: Final = 1000
_HUGE_PAGES_PREFIX: Final = "hugepages-"


@dataclass(frozen=True, slots=True, kw_only=True)
class Values:
    """The settings of one cgroup; None leaves a setting unchanged."""

    shares: int | None = None
    """CPU weight relative to sibling cgroups."""
    quota_us: int | None = None
    """CPU time per period; 0 means unlimited."""
    period_us: int = PERIOD_US
    memory_bytes: int | None = None
    """The memory limit; 0 means unlimited."""
    oom_group: bool = False
    """memory.oom.group: an OOM kill takes all of the cgroup's processes. Cgroup v2 only."""
    pids: int | None = None
    """The PID limit; 0 means unlimited."""
    huge_bytes: Mapping[str, int] = field(default_factory=dict)
    """Huge page limits by page size, such as `2MB`."""


def shares_of(milli: int) -> int:
    """Convert millicores to CPU shares.

    Kubernetes: `MilliCPUToShares`.
    """
    return min(max(milli * SHARES_PER_CPU // MILLI, SHARES_MIN), SHARES_MAX)


def quota_of(milli: int, period_us: int = PERIOD_US) -> int:
    """Convert millicores to a CFS quota, which may exceed the host's capacity.

    Kubernetes: `MilliCPUToQuota`.
    """
    return max(milli * period_us // MILLI, QUOTA_MIN_US) if milli else 0


def resources_of(limits: Limits) -> list[str]:
    """Return which of cpu and memory are limited."""
    amounts = {CPU: limits.cpu_milli, MEMORY: limits.memory_bytes}
    return [name for name, amount in amounts.items() if amount]


def pod_path(pod: Pod) -> str:
    """Return a pod's cgroup path relative to the node's root cgroup."""
    parent = _QOS_PATHS.get(qos_class(pod), PODS)  # a Guaranteed pod is directly below PODS
    return f"{parent}/pod{pod.metadata.uid}"


def pod_values(pod: Pod, pids: int = 0, period_us: int = PERIOD_US) -> Values:
    """Return a pod's cgroup settings, from pod-level resources or its containers' sums.

    Kubernetes: `ResourceConfigForPod`.
    """
    requests = requested(pod.spec)
    limits = limited(pod.spec)
    return Values(
        shares=shares_of(requests.get(CPU, 0)),
        quota_us=quota_of(limits.get(CPU, 0), period_us),
        period_us=period_us,
        memory_bytes=limits.get(MEMORY, 0),
        pids=pids,
        huge_bytes=dict(_huge_page_limits(requests)),
    )


def container_values(limits: Limits, period_us: int = PERIOD_US) -> Values:
    return Values(
        shares=shares_of(limits.cpu_request_milli),
        quota_us=quota_of(limits.cpu_milli, period_us),
        period_us=period_us,
        memory_bytes=limits.memory_bytes,
        oom_group=True,
    )


def class_values(pods: Iterable[Pod]) -> Mapping[str, Values]:
    """Return the settings of the Burstable and BestEffort cgroups for these pods."""
    burstable = (pod for pod in pods if qos_class(pod) == "Burstable")
    millicores = sum(requested(pod.spec).get(CPU, 0) for pod in burstable)
    return {
        f"{PODS}/{BURSTABLE}": Values(shares=shares_of(millicores)),
        f"{PODS}/{BEST_EFFORT}": Values(shares=SHARES_MIN),
    }


def _huge_page_limits(requests: Mapping[str, int]) -> Iterator[tuple[str, int]]:
    """Yield limits of huge pages under the kernel's names: `hugepages-2Mi` is `2MB`."""
    for name, amount in requests.items():
        if name.startswith(_HUGE_PAGES_PREFIX):
            yield name.removeprefix(_HUGE_PAGES_PREFIX).replace("i", "") + "B", amount
