"""In-place pod resize: feasibility on the node, actions and status. Pure.

A container has three sets of resources. The desired ones are in the pod's spec. The allocated ones
are what the node has granted, and are kept in the status. The actual ones are in force for its
current run. A resize is deferred, and the pod keeps its allocation, while the node lacks capacity.
If the runtime reports no limits for a run, requests may still change, since only the scheduler uses
them; a changed limit is infeasible.

Source: KEP-1287, and kubelet, pkg/kubelet/allocation.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field

import msgspec

from pybernetes.api.core_v1 import (
    Container,
    ContainerStatus,
    Pod,
    PodCondition,
    PodStatus,
    ResourceRequirements,
)
from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.pod_resources import CPU, MEMORY, requested

from ..resources.groups import container_values
from .observed import ContainerRun, Limits, Observed, Phase

PENDING = "PodResizePending"
IN_PROGRESS = "PodResizeInProgress"
CONDITIONS = (PENDING, IN_PROGRESS)
DEFERRED = "Deferred"
INFEASIBLE = "Infeasible"
NO_CAPACITY = "Node didn't have enough capacity"
"""Starts the message of a shortage that even an empty node would have."""


@dataclass(frozen=True, slots=True)
class Shortage:
    """The lack of a resource that keeps the node from granting a resize."""

    reason: str
    """`DEFERRED` if other pods occupy the resource; `INFEASIBLE` if the node is too small."""
    message: str


@dataclass(frozen=True, slots=True)
class Change:
    """New limits for a running container."""

    name: str
    limits: Limits
    restarts: bool
    """Whether the resizePolicy demands a restart of the container instead of a change in place."""


@dataclass(frozen=True, slots=True)
class Resize:
    """The changes of a resize, or the reason why it is pending."""

    changes: tuple[Change, ...] = ()
    pending: tuple[str, str] | None = None
    """Reason and message of a deferred or infeasible resize."""
    resources: Mapping[str, ResourceRequirements] = field(default_factory=dict)
    """The actual resources of each running container, and of all during a shortage."""
    allocated: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The allocated requests of the started containers, during a shortage."""
    error: str = ""
    """Why the pod's own cgroup lacks its new limits."""


def limits_of(pod: Pod, container: Container) -> Limits:
    """Return a container's limits, falling back to the pod-level limits."""
    pod_limits = pod.spec.resources.limits if pod.spec.resources else {}
    limits = {**pod_limits, **container.resources.limits}
    cpu = quantity.milli(limits.get("cpu", "0"))
    request = container.resources.requests.get("cpu")
    return Limits(
        cpu_milli=cpu,
        memory_bytes=quantity.value(limits.get("memory", "0")),
        cpu_request_milli=cpu if request is None else quantity.milli(request),
    )


def with_allocated_resources(pod: Pod) -> Pod:
    """Return the pod with the allocated resources from its status copied into its spec.

    Kubernetes: `UpdatePodFromAllocation`.
    """
    reported = _statuses_by_name(pod)

    def with_allocated(container: Container) -> Container:
        status = reported.get(container.name)
        if status is None or status.resources is None or not status.container_id:
            return container
        if status.allocated_resources == container.resources.requests:
            return container
        resources = msgspec.structs.replace(status.resources, requests=status.allocated_resources)
        return msgspec.structs.replace(container, resources=resources)

    # Do the same for the pod-level resources, if the pod has requests and its status reports them.
    pod_level = pod.spec.resources
    status = pod.status
    if (
        pod_level
        and pod_level.requests
        and status.resources
        and status.allocated_resources != pod_level.requests
    ):
        pod_level = msgspec.structs.replace(status.resources, requests=status.allocated_resources)
    spec = msgspec.structs.replace(
        pod.spec,
        resources=pod_level,
        init_containers=tuple(map(with_allocated, pod.spec.init_containers)),
        containers=tuple(map(with_allocated, pod.spec.containers)),
    )
    return pod if spec == pod.spec else msgspec.structs.replace(pod, spec=spec)


def with_effective_resources(pod: Pod) -> Pod:
    """Return the pod with its effective resources: the old ones while a resize is pending."""
    return with_allocated_resources(pod) if is_pending(pod) else pod


def is_pending(pod: Pod) -> bool:
    """Return whether the pod has the PodResizePending condition."""
    return any(
        condition.type == PENDING and condition.status == "True"
        for condition in pod.status.conditions
    )


def reports_shortage(pod: Pod) -> bool:
    """Return whether the pod's status says that the node lacks resources for its resize.

    A resize is also infeasible if the node enforces no limits. In a stored status, only the message
    tells that from a shortage.
    """
    return any(
        condition.type == PENDING
        and (condition.reason == DEFERRED or condition.message.startswith(NO_CAPACITY))
        for condition in pod.status.conditions
    )


def requests_more_than_allocated(pod: Pod) -> bool:
    """Return whether the pod requests more CPU or memory than it is allocated.

    Kubernetes: `isResizeIncreasingRequests`.
    """
    allocated_pod = with_allocated_resources(pod)
    if allocated_pod is pod:
        return False
    desired_requests = requested(pod.spec)
    allocated_requests = requested(allocated_pod.spec)
    return any(
        desired_requests.get(name, 0) > allocated_requests.get(name, 0) for name in (CPU, MEMORY)
    )


def resize(
    pod: Pod,
    observed: Observed,
    shortage: Shortage | None = None,
    started_with: Mapping[str, ResourceRequirements] | None = None,
) -> Resize:
    """Compare the desired and the actual resources of a pod's running containers.

    `shortage` is set if the node lacks a resource for the resize. `started_with` has, by container
    name, the resources of containers that the pod's status may not show yet.

    Kubernetes: `computePodResizeAction`.
    """
    reported = _statuses_by_name(pod)
    running = _running_containers(pod, observed)
    started_with = started_with or {}
    actual: dict[str, ResourceRequirements] = {}
    for container, run in running:
        from_status = _reported_resources(run, reported.get(container.name))
        at_start = started_with.get(container.name, container.resources)
        actual[container.name] = from_status or at_start
    if shortage is not None:
        return _ungranted_resize(shortage, actual, reported)
    changes: list[Change] = []
    to_report: dict[str, ResourceRequirements] = {}
    infeasible: list[str] = []
    for container, run in running:
        name = container.name
        desired = limits_of(pod, container)
        needs_restart = _needs_restart(pod, container, run, actual[name])
        cgroup_differs = run.limits and container_values(run.limits) != container_values(desired)
        enforces_limits = run.limits is not None
        if not enforces_limits and actual[name].limits != container.resources.limits:
            to_report[name] = actual[name]
            infeasible.append(name)
        elif needs_restart or cgroup_differs:
            to_report[name] = actual[name]
            changes.append(Change(name, limits=desired, restarts=needs_restart))
        else:  # there is nothing to apply, so the desired resources are the actual ones
            to_report[name] = container.resources
    if infeasible:
        message = (
            f"this node does not enforce cpu or memory limits (containers: {', '.join(infeasible)})"
        )
        return Resize(pending=(INFEASIBLE, message), resources=to_report)
    return Resize(tuple(changes), resources=to_report)


def _ungranted_resize(
    shortage: Shortage,
    actual: Mapping[str, ResourceRequirements],
    reported: Mapping[str, ContainerStatus],
) -> Resize:
    """Return a resize in which each container keeps what it has, even if it is not running."""
    kept = {name: status.resources for name, status in reported.items() if status.resources}
    return Resize(
        pending=(shortage.reason, shortage.message),
        resources={**kept, **actual},
        allocated={
            name: status.allocated_resources
            for name, status in reported.items()
            if status.container_id
        },
    )


def memory_decrease_error(
    name: str, current: Limits | None, desired: Limits, used_bytes: int
) -> str:
    """Return an error if a decreased memory limit is below current usage, otherwise "".

    Kubernetes: `validateMemoryResizeAction`.
    """
    current_limit = current.memory_bytes if current else 0
    desired_limit = desired.memory_bytes
    # A limit of 0 means unlimited.
    is_decrease = desired_limit and (not current_limit or desired_limit < current_limit)
    if not is_decrease or used_bytes < desired_limit:
        return ""
    prefix = f'attempting to set container "{name}" memory limit ({desired_limit})'
    return f"cannot decrease memory limits: {prefix} below current usage ({used_bytes})"


def condition_deletions(
    desired: Sequence[PodCondition], current: Sequence[PodCondition]
) -> list[Json]:
    """Return `$patch: delete` entries for the resize conditions that no longer apply."""
    stale = {condition.type for condition in current if condition.type in CONDITIONS}
    stale -= {condition.type for condition in desired}
    return [{"type": name, "$patch": "delete"} for name in sorted(stale)]


def resize_events(pod: Pod, desired: PodStatus) -> Iterator[tuple[str, str, str]]:
    """Yield (type, reason, message) of the resize Events for the new status `desired`."""
    old_conditions = {condition.type: condition for condition in pod.status.conditions}
    new_conditions = {condition.type: condition for condition in desired.conditions}
    pending = new_conditions.get(PENDING)
    was_pending = old_conditions.get(PENDING)
    if pending is not None and (was_pending is None or was_pending.reason != pending.reason):
        text = _event_message(pod, f"Pod resize {pending.reason}", pending.message)
        yield "Warning", f"Resize{pending.reason}", text
    if pending is not None:
        return
    has_started = _changes_allocation(pod, desired)
    if has_started:
        yield "Normal", "ResizeStarted", _event_message(pod, "Pod resize started")
    in_progress = new_conditions.get(IN_PROGRESS, PodCondition())
    was_in_progress = old_conditions.get(IN_PROGRESS, PodCondition())
    if in_progress.reason == "Error" and in_progress.message != was_in_progress.message:
        yield "Warning", "ResizeError", _event_message(pod, "Pod resize error", in_progress.message)
    if IN_PROGRESS not in new_conditions and (has_started or IN_PROGRESS in old_conditions):
        yield "Normal", "ResizeCompleted", _event_message(pod, "Pod resize completed")


def _changes_allocation(pod: Pod, desired: PodStatus) -> bool:
    """Return whether a new status changes what the pod or an existing container is allocated."""
    reported = _statuses_by_name(pod)
    for new in (*desired.init_container_statuses, *desired.container_statuses):
        old = reported.get(new.name)
        if old is None or old.container_id != new.container_id or old.resources is None:
            continue
        if old.allocated_resources != new.allocated_resources:
            return True
    if pod.status.resources is None:
        return False
    return pod.status.allocated_resources != desired.allocated_resources


def _event_message(pod: Pod, prefix: str, error: str = "") -> str:
    """Format an event message with the desired resources, as the kubelet does."""
    lists = {"initContainers": pod.spec.init_containers, "containers": pod.spec.containers}
    tree: Json = {
        name: [
            {"name": container.name, "resources": msgspec.to_builtins(container.resources)}
            for container in containers
        ]
        for name, containers in lists.items()
        if containers
    }
    tree["generation"] = pod.metadata.generation
    if error:
        tree["error"] = error
    return f"{prefix}: {json.dumps(tree, separators=(',', ':'))}"


def _statuses_by_name(pod: Pod) -> Mapping[str, ContainerStatus]:
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    return {status.name: status for status in statuses}


def _running_containers(pod: Pod, observed: Observed) -> list[tuple[Container, ContainerRun]]:
    containers = (*pod.spec.init_containers, *pod.spec.containers)
    runs = ((container, observed.newest(container.name)) for container in containers)
    return [
        (container, run)
        for container, run in runs
        if run is not None and run.phase is Phase.RUNNING
    ]


def _reported_resources(
    run: ContainerRun, reported: ContainerStatus | None
) -> ResourceRequirements | None:
    """Return the resources in a container's status; None if that status is not about this run."""
    return reported.resources if reported and reported.container_id == run.id else None


def _needs_restart(
    pod: Pod, container: Container, run: ContainerRun, actual_resources: ResourceRequirements
) -> bool:
    """Return whether a resource changes whose resizePolicy is RestartContainer.

    Two comparisons are needed. Comparing the spec with `actual_resources` reveals changes that
    affect no cgroup, such as that of a memory request. Comparing the cgroup values reveals changes
    that come from the pod-level resources.
    """
    desired_values = container_values(limits_of(pod, container))
    actual_values = container_values(run.limits) if run.limits else desired_values
    cgroup_differs = {
        CPU: (actual_values.shares, actual_values.quota_us)
        != (desired_values.shares, desired_values.quota_us),
        MEMORY: actual_values.memory_bytes != desired_values.memory_bytes,
    }
    restarting_resources = (
        policy.resource_name
        for policy in container.resize_policy
        if policy.restart_policy == "RestartContainer"
    )
    return any(
        cgroup_differs.get(name)
        or _request_and_limit(actual_resources, name)
        != _request_and_limit(container.resources, name)
        for name in restarting_resources
    )


def _request_and_limit(resources: ResourceRequirements, name: str) -> list[int]:
    return [
        quantity.milli(amounts.get(name, "0")) for amounts in (resources.requests, resources.limits)
    ]
