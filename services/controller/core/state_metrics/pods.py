"""The `kube_pod_*` metrics, as kube-state-metrics exports them.

The families about containers cover `spec.containers`, not init containers.
"""

from collections.abc import Callable, Mapping
from typing import Final

from pybernetes.api.core_v1 import Pod, ResourceRequirements

from ..ownership import controller_of
from . import samples
from .exposition import Family, Samples, Table

_PHASES: Final = ("Pending", "Running", "Succeeded", "Failed", "Unknown")
_REASONS: Final = frozenset(
    {
        "Evicted",
        "NodeAffinity",
        "NodeLost",
        "PreemptionByScheduler",
        "SchedulingGated",
        "Shutdown",
        "TerminationByKubelet",
        "UnexpectedAdmissionError",
    }
)
_RESOURCE_LABELS: Final = ("container", "node", "resource", "unit")


def _info(pod: Pod) -> Samples:
    owner = controller_of(pod.metadata)
    values = (
        pod.status.host_ip,
        pod.status.pod_ip,
        pod.spec.node_name,
        owner.kind if owner else "",
        owner.name if owner else "",
        pod.spec.priority_class_name,
        samples.boolean(pod.spec.host_network),
    )
    return {values: 1}


def _reasons(pod: Pod) -> Samples:
    status = pod.status
    candidates = [condition.reason for condition in status.conditions]
    candidates += [
        container.state.terminated.reason
        for container in status.container_statuses
        if container.state.terminated
    ]
    reasons = [reason for reason in candidates if reason in _REASONS]
    if status.reason:
        reasons.append(status.reason if status.reason in _REASONS else "Other")
    return {(reason,): 1 for reason in reasons}


def _resources(pod: Pod, read: Callable[[ResourceRequirements], Mapping[str, str]]) -> Samples:
    return {
        (container.name, pod.spec.node_name, resource, unit): amount
        for container in pod.spec.containers
        for resource, unit, amount in samples.resources(read(container.resources))
    }


def _requests(pod: Pod) -> Samples:
    return _resources(pod, lambda resources: resources.requests)


def _limits(pod: Pod) -> Samples:
    return _resources(pod, lambda resources: resources.limits)


PODS: Final = Table[Pod](
    kind=Pod,
    name_label="pod",
    families=(
        Family(
            "kube_pod_info",
            "The pod's node, addresses and controller.",
            labels=(
                "host_ip",
                "pod_ip",
                "node",
                "created_by_kind",
                "created_by_name",
                "priority_class",
                "host_network",
            ),
            samples=_info,
        ),
        Family(
            "kube_pod_owner",
            "The pod's owners.",
            labels=samples.OWNER_LABELS,
            samples=samples.owners,
        ),
        Family(
            "kube_pod_status_phase",
            "1 for the pod's phase.",
            labels=("phase",),
            samples=lambda pod: samples.phase(pod.status.phase, _PHASES),
        ),
        Family(
            "kube_pod_status_ready",
            "1 for the status of the pod's Ready condition.",
            labels=("condition",),
            samples=lambda pod: samples.condition(pod.status.conditions, "Ready"),
        ),
        Family(
            "kube_pod_status_reason",
            "Why the pod was stopped or is gated.",
            labels=("reason",),
            samples=_reasons,
        ),
        Family(
            "kube_pod_container_resource_requests",
            "The container's resource requests.",
            labels=_RESOURCE_LABELS,
            samples=_requests,
        ),
        Family(
            "kube_pod_container_resource_limits",
            "The container's resource limits.",
            labels=_RESOURCE_LABELS,
            samples=_limits,
        ),
        Family(
            "kube_pod_container_status_waiting_reason",
            "Why the container is waiting.",
            labels=("container", "reason"),
            samples=lambda pod: {
                (container.name, container.state.waiting.reason): 1
                for container in pod.status.container_statuses
                if container.state.waiting
            },
        ),
        Family(
            "kube_pod_container_status_last_terminated_reason",
            "Why the container's previous run ended.",
            labels=("container", "reason"),
            samples=lambda pod: {
                (container.name, container.last_state.terminated.reason): 1
                for container in pod.status.container_statuses
                if container.last_state.terminated
            },
        ),
        Family(
            "kube_pod_container_status_restarts_total",
            "Restarts of the container.",
            labels=("container",),
            samples=lambda pod: {
                (container.name,): container.restart_count
                for container in pod.status.container_statuses
            },
        ),
    ),
    has_uid_label=True,
)
