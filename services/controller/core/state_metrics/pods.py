"""The kube_pod_* families. Container families cover `spec.containers`, not init containers."""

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


PODS: Final = Table[Pod](
    Pod,
    "pod",
    (
        Family(
            "kube_pod_info",
            "The pod's node, addresses and controller.",
            (
                "host_ip",
                "pod_ip",
                "node",
                "created_by_kind",
                "created_by_name",
                "priority_class",
                "host_network",
            ),
            _info,
        ),
        Family("kube_pod_owner", "The pod's owners.", samples.OWNER_LABELS, samples.owners),
        Family(
            "kube_pod_status_phase",
            "1 for the pod's phase.",
            ("phase",),
            lambda pod: samples.phase(pod.status.phase, _PHASES),
        ),
        Family(
            "kube_pod_status_ready",
            "1 for the status of the pod's Ready condition.",
            ("condition",),
            lambda pod: samples.condition(pod.status.conditions, "Ready"),
        ),
        Family(
            "kube_pod_status_reason", "Why the pod was stopped or is gated.", ("reason",), _reasons
        ),
        Family(
            "kube_pod_container_resource_requests",
            "The container's resource requests.",
            _RESOURCE_LABELS,
            lambda pod: _resources(pod, lambda resources: resources.requests),
        ),
        Family(
            "kube_pod_container_resource_limits",
            "The container's resource limits.",
            _RESOURCE_LABELS,
            lambda pod: _resources(pod, lambda resources: resources.limits),
        ),
        Family(
            "kube_pod_container_status_waiting_reason",
            "Why the container is waiting.",
            ("container", "reason"),
            lambda pod: {
                (container.name, container.state.waiting.reason): 1
                for container in pod.status.container_statuses
                if container.state.waiting
            },
        ),
        Family(
            "kube_pod_container_status_last_terminated_reason",
            "Why the container's previous run ended.",
            ("container", "reason"),
            lambda pod: {
                (container.name, container.last_state.terminated.reason): 1
                for container in pod.status.container_statuses
                if container.last_state.terminated
            },
        ),
        Family(
            "kube_pod_container_status_restarts_total",
            "Restarts of the container.",
            ("container",),
            lambda pod: {
                (container.name,): container.restart_count
                for container in pod.status.container_statuses
            },
        ),
    ),
    has_uid_label=True,
)
