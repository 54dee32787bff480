"""Node admission: rejects bound pods that cannot run, since nodeName bypasses the scheduler.

Source: kubelet, pkg/kubelet/lifecycle/predicate.go, and Admit of eviction_manager.go.

Differs: extended resources are not rechecked, because other clients can change them.
A critical pod is admitted as if no other pod used any resources, and does not preempt them.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Final

from pybernetes.api.core_v1 import Node, Pod, PodStatus, Taint
from pybernetes.machinery import well_known
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import declared_features, host_ports
from pybernetes.rules.node_selectors import pod_selects
from pybernetes.rules.pod_resources import PODS, is_sidecar, plus, requested
from pybernetes.rules.taints import tolerates

from ..node.features import node_features
from ..resources.pressure import MEMORY
from .critical import is_critical
from .identity import has_strict_groups
from .qos import qos_class
from .resize import with_allocated_resources
from .sysctls import SAFE_SINCE_37, forbidden_reason

MEMORY_TAINT: Final = Taint(key=well_known.MEMORY_PRESSURE, effect="NoSchedule")


@dataclass(frozen=True, slots=True)
class Rejection:
    """The reason and message of an admission rejection."""

    reason: str
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """The node state that admission depends on."""

    allocatable: Mapping[str, int] | None = None
    """The node's allocatable resources; None skips the resource check."""
    pressures: frozenset[str] = frozenset()
    """The pressure conditions that are true, such as `MemoryPressure`."""
    sysctls: Sequence[str] = ()
    """Sysctls allowed in addition to the safe ones."""
    supports_strict_groups: bool = True
    """Whether the runtime supports `supplementalGroupsPolicy: Strict`."""
    release: Release = DEFAULT


UNRESTRICTED_HOST: Final = Host()
"""A node without limits or pressure."""


def refusal(pod: Pod, others: Iterable[Pod], host: Host = UNRESTRICTED_HOST) -> Rejection | None:
    """Return why a new pod is rejected, given the admitted pods; None to admit it.

    Kubernetes: `canAdmitPod`.
    """
    active = [other for other in others if not is_terminal(other)]
    return (
        _check_os(pod)
        or _check_pressure(pod, host)
        or _check_security(pod, host)
        or insufficient_resource(pod, () if is_critical(pod) else active, host)
        or _check_ports(pod, active)
        or _check_features(pod, host.release)
    )


def _check_os(pod: Pod) -> Rejection | None:
    """Reject pods for another operating system.

    Kubernetes: `rejectPodAdmissionBasedOnOSField`, `rejectPodAdmissionBasedOnOSSelector`.
    """
    if pod.spec.os is not None and pod.spec.os.name != "linux":
        text = "Failed to admit pod as the OS field doesn't match node OS"
        return Rejection("PodOSNotSupported", text)
    if pod.spec.node_selector.get(well_known.OS, "linux") != "linux":
        text = "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label"
        return Rejection("PodOSSelectorNodeLabelDoesNotMatch", text)
    return None


def insufficient_resource(pod: Pod, active: Sequence[Pod], host: Host) -> Rejection | None:
    """Return an OutOf<resource> rejection if the pod does not fit next to the active pods.

    `pod` counts with the requests in its spec. The active pods count with the allocated resources
    in their status, or with their spec if the status has none.

    Kubernetes: `generalFilter`.
    """
    if host.allocatable is None:
        return None
    requests = {PODS: 1, **requested(pod.spec)}
    used_total = {PODS: len(active)}
    has_requests = requests.keys() != {PODS}
    if has_requests:  # otherwise the other pods' requests do not matter
        for other in active:
            used_total = plus(used_total, requested(with_allocated_resources(other).spec))
    for name, amount in requests.items():
        if "/" in name:  # an extended resource
            continue
        used = used_total.get(name, 0)
        capacity = host.allocatable.get(name, 0)
        if amount > 0 and amount > capacity - used:
            text = f"{name}, requested: {amount}, used: {used}, capacity: {capacity}"
            return Rejection(f"OutOf{name}", f"Node didn't have enough resource: {text}")
    return None


def _check_pressure(pod: Pod, host: Host) -> Rejection | None:
    """Reject BestEffort pods under memory pressure, and all pods under other pressure.

    Critical pods are exempt. Kubernetes: the eviction manager's `Admit`.
    """
    if not host.pressures or is_critical(pod):
        return None
    if host.pressures == {MEMORY}:
        is_best_effort = qos_class(pod) == "BestEffort"
        if not is_best_effort or tolerates(pod.spec.tolerations, MEMORY_TAINT):
            return None
    names = " ".join(sorted(host.pressures))
    return Rejection("Evicted", f"The node had condition: [{names}]. ")


def _check_security(pod: Pod, host: Host) -> Rejection | None:
    """Reject a pod with a forbidden sysctl, or an unsupported `supplementalGroupsPolicy`."""
    is_before_1_37 = host.release.predates("1.37")
    newly_safe = () if is_before_1_37 else SAFE_SINCE_37
    if message := forbidden_reason(pod, (*host.sysctls, *newly_safe)):
        return Rejection("SysctlForbidden", message)
    if has_strict_groups(pod) and not host.supports_strict_groups:
        text = "SupplementalGroupsPolicy=Strict is not supported in this node"
        return Rejection("SupplementalGroupsPolicyNotSupported", text)
    return None


def _check_features(pod: Pod, release: Release) -> Rejection | None:
    """Reject a pod that needs a feature that the node does not declare."""
    required = declared_features.required_by(pod.spec)
    if not required:
        return None
    features = node_features(release)
    if features is None:  # nodes declare no features in this Kubernetes release
        return None
    missing = ", ".join(feature for feature in required if feature not in features)
    text = f"Pod requires node features that are not available: {missing}"
    return Rejection("PodFeatureUnsupported", text) if missing else None


def _check_ports(pod: Pod, active: Iterable[Pod]) -> Rejection | None:
    """Reject a pod whose host ports are in use."""
    ports = _host_ports(pod)
    used_ports = (port for other in active for port in _host_ports(other))
    if ports and host_ports.collide(ports, used_ports):
        message = "node(s) didn't have free ports for the requested pod ports"
        return Rejection("NodePorts", f"Predicate NodePorts failed: {message}")
    return None


def affinity_refusal(pod: Pod, node: Node) -> Rejection | None:
    """Reject a pod whose node selector or required affinity excludes the node."""
    if pod_selects(pod.spec, node.metadata.name, node.metadata.labels):
        return None
    text = "node(s) didn't match Pod's node affinity/selector"
    return Rejection("NodeAffinity", f"Predicate NodeAffinity failed: {text}")


def taint_refusal(pod: Pod, node: Node) -> Rejection | None:
    """Reject a pod that does not tolerate one of the node's NoExecute taints."""
    evicting = (taint for taint in node.spec.taints if taint.effect == "NoExecute")
    if all(tolerates(pod.spec.tolerations, taint) for taint in evicting):
        return None
    text = "node(s) had taints that the pod didn't tolerate"
    return Rejection("TaintToleration", f"Predicate TaintToleration failed: {text}")


def is_admitted(pod: Pod) -> bool:
    """Return whether the node has admitted the pod, as shown by its container statuses."""
    return bool(pod.status.container_statuses)


def is_rejected(pod: Pod) -> bool:
    """Return whether the node has rejected the pod: it failed without being admitted."""
    return pod.status.phase == "Failed" and not is_admitted(pod)


def is_terminal(pod: Pod) -> bool:
    """Return whether the pod is in a terminal phase."""
    return pod.status.phase in ("Succeeded", "Failed")


def rejected_status(pod: Pod, rejection: Rejection, now: datetime) -> PodStatus:
    """Return the status of a rejected pod.

    Kubernetes: `rejectPod`.
    """
    return PodStatus(
        phase="Failed",
        reason=rejection.reason,
        message=f"Pod was rejected: {rejection.message}",
        observed_generation=pod.metadata.generation,
        start_time=now,
        qos_class=qos_class(pod),
        conditions=pod.status.conditions,
    )


def _host_ports(pod: Pod) -> frozenset[host_ports.HostPort]:
    sidecars = filter(is_sidecar, pod.spec.init_containers)
    return host_ports.occupied_by(
        port for container in (*pod.spec.containers, *sidecars) for port in container.ports
    )
