"""Node admission: rejects bound pods that cannot run, since nodeName bypasses the scheduler.

Source: kubelet, pkg/kubelet/lifecycle/predicate.go, and Admit of eviction_manager.go. Differs: node
labels, taints and extended resources, which other clients can change, are not rechecked.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Final

from pybernetes.api.core_v1 import Pod, PodStatus, Taint
from pybernetes.machinery import host_ports
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.pod_resources import PODS, plus, requested
from pybernetes.machinery.taints import tolerates

from ..resources.pressure import MEMORY
from .critical import is_critical
from .identity import is_strict
from .qos import qos_class
from .resize import given
from .stop_order import is_sidecar
from .sysctls import forbidden

MEMORY_TAINT: Final = Taint(key="node.kubernetes.io/memory-pressure", effect="NoSchedule")


@dataclass(frozen=True, slots=True)
class Refusal:
    """The reason and message of an admission rejection."""

    reason: str
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """The node state that admission depends on."""

    allocatable: Mapping[str, int] | None = None
    """None skips the resource check."""
    under: frozenset[str] = frozenset()
    """The pressure conditions that are true, such as `MemoryPressure`."""
    sysctls: Sequence[str] = ()
    """Sysctls allowed in addition to the safe ones."""
    keeps_strict_groups: bool = True
    """Whether the runtime supports `supplementalGroupsPolicy: Strict`."""


ANY: Final = Host()


def refusal(pod: Pod, others: Iterable[Pod], host: Host = ANY) -> Refusal | None:
    """Return why a new pod is rejected, given the admitted pods; None to admit it."""
    beside = [each for each in others if not is_over(each)]
    return (
        _system(pod)
        or _pressure(pod, host)
        or _security(pod, host)
        or lack(pod, beside, host)
        or _ports(pod, beside)
    )


def _system(pod: Pod) -> Refusal | None:
    """Reject pods for another operating system."""
    if pod.spec.os is not None and pod.spec.os.name != "linux":
        text = "Failed to admit pod as the OS field doesn't match node OS"
        return Refusal("PodOSNotSupported", text)
    if pod.spec.node_selector.get("kubernetes.io/os", "linux") != "linux":
        text = "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label"
        return Refusal("PodOSSelectorNodeLabelDoesNotMatch", text)
    return None


def lack(pod: Pod, beside: Sequence[Pod], host: Host) -> Refusal | None:
    """Return an OutOf<resource> rejection if the pod does not fit next to the active pods."""
    if host.allocatable is None:
        return None
    wanted = {PODS: 1, **requested(pod.spec)}
    taken = {PODS: len(beside)}
    if len(wanted) > 1:
        for each in beside:
            taken = plus(taken, requested(given(each).spec))
    for name, amount in wanted.items():
        if "/" in name:
            continue
        used, there = taken.get(name, 0), host.allocatable.get(name, 0)
        if 0 < amount > there - used:
            text = f"{name}, requested: {amount}, used: {used}, capacity: {there}"
            return Refusal(f"OutOf{name}", f"Node didn't have enough resource: {text}")
    return None


def _pressure(pod: Pod, host: Host) -> Refusal | None:
    """Reject BestEffort pods under memory pressure, and all pods under other pressure.

    Critical pods are exempt.
    """
    if not host.under or is_critical(pod):
        return None
    if host.under == {MEMORY} and (
        qos_class(pod) != "BestEffort" or tolerates(pod.spec.tolerations, MEMORY_TAINT)
    ):
        return None
    names = " ".join(sorted(host.under))
    return Refusal("Evicted", f"The node had condition: [{names}]. ")


def _security(pod: Pod, host: Host) -> Refusal | None:
    if why := forbidden(pod, host.sysctls):
        return Refusal("SysctlForbidden", why)
    if is_strict(pod) and not host.keeps_strict_groups:
        text = "SupplementalGroupsPolicy=Strict is not supported in this node"
        return Refusal("SupplementalGroupsPolicyNotSupported", text)
    return None


def _ports(pod: Pod, beside: Iterable[Pod]) -> Refusal | None:
    wanted = _host_ports(pod)
    if wanted and host_ports.collide(
        wanted, (port for each in beside for port in _host_ports(each))
    ):
        why = "node(s) didn't have free ports for the requested pod ports"
        return Refusal("NodePorts", f"Predicate NodePorts failed: {why}")
    return None


def is_admitted(pod: Pod) -> bool:
    """Return whether the node has admitted the pod, as shown by its container statuses."""
    return bool(pod.status.container_statuses)


def is_refused(pod: Pod) -> bool:
    """Return whether the node has rejected the pod: it failed without being admitted."""
    return pod.status.phase == "Failed" and not is_admitted(pod)


def is_over(pod: Pod) -> bool:
    """Return whether the pod is in a terminal phase."""
    return pod.status.phase in ("Succeeded", "Failed")


def refused(pod: Pod, why: Refusal, now: datetime) -> PodStatus:
    """Return the status of a rejected pod."""
    return PodStatus(
        phase="Failed",
        reason=why.reason,
        message=f"Pod was rejected: {why.message}",
        observed_generation=pod.metadata.generation,
        start_time=now,
        qos_class=qos_class(pod),
        conditions=pod.status.conditions,
    )


def _host_ports(pod: Pod) -> frozenset[host_ports.HostPort]:
    sidecars = filter(is_sidecar, pod.spec.init_containers)
    return host_ports.taken(
        port for container in (*pod.spec.containers, *sidecars) for port in container.ports
    )
