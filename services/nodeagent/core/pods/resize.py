"""In-place pod resize: feasibility on the node, actions and status. Pure.

The spec holds a pod's desired resources, and the status its allocated ones. While the node lacks
capacity, the pod keeps its allocation. If the runtime enforces no limits, requests may still
change, since only the scheduler uses them; a changed limit is infeasible.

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
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.pod_resources import CPU, MEMORY, requested
from pybernetes.machinery.resource import Json

from ..resources.groups import container_values
from .observed import ContainerRun, Limits, Observed, Phase

PENDING, IN_PROGRESS = "PodResizePending", "PodResizeInProgress"
CONDITIONS = (PENDING, IN_PROGRESS)
DEFERRED, INFEASIBLE = "Deferred", "Infeasible"


@dataclass(frozen=True, slots=True)
class Change:
    """New limits for a running container."""

    name: str
    limits: Limits
    restarts: bool
    """The resizePolicy requires a restart instead."""


@dataclass(frozen=True, slots=True)
class Resize:
    """The changes of a resize, or the reason why it is pending."""

    changes: tuple[Change, ...] = ()
    pending: tuple[str, str] | None = None
    """Reason and message of a deferred or infeasible resize."""
    resources: Mapping[str, ResourceRequirements] = field(default_factory=dict)
    """The actual resources of each running container."""
    allocated: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The allocated requests of containers whose resize is deferred."""


def limits_of(pod: Pod, container: Container) -> Limits:
    """Return a container's limits, falling back to the pod-level limits."""
    common = pod.spec.resources.limits if pod.spec.resources else {}
    limits = {**common, **container.resources.limits}
    cpu = quantity.milli(limits.get("cpu", "0"))
    request = container.resources.requests.get("cpu")
    return Limits(
        cpu_milli=cpu,
        memory_bytes=quantity.value(limits.get("memory", "0")),
        cpu_request_milli=cpu if request is None else quantity.milli(request),
    )


def given(pod: Pod) -> Pod:
    """Return the pod with the allocated resources from its status copied into its spec."""
    told = _told(pod)

    def has(container: Container) -> Container:
        seen = told.get(container.name)
        if seen is None or seen.resources is None or not seen.container_id:
            return container
        if seen.allocated_resources == container.resources.requests:
            return container
        resources = msgspec.structs.replace(seen.resources, requests=seen.allocated_resources)
        return msgspec.structs.replace(container, resources=resources)

    whole, seen = pod.spec.resources, pod.status
    if whole and whole.requests and seen.resources and seen.allocated_resources != whole.requests:
        whole = msgspec.structs.replace(seen.resources, requests=seen.allocated_resources)
    spec = msgspec.structs.replace(
        pod.spec,
        resources=whole,
        init_containers=tuple(map(has, pod.spec.init_containers)),
        containers=tuple(map(has, pod.spec.containers)),
    )
    return pod if spec == pod.spec else msgspec.structs.replace(pod, spec=spec)


def held(pod: Pod) -> Pod:
    """Return the pod with its effective resources: the old ones while a resize is pending."""
    return given(pod) if is_pending(pod) else pod


def is_pending(pod: Pod) -> bool:
    """Return whether the pod has the PodResizePending condition."""
    return any(each.type == PENDING and each.status == "True" for each in pod.status.conditions)


def wants_more(pod: Pod) -> bool:
    """Return whether the pod requests more CPU or memory than it is allocated."""
    before = given(pod)
    if before is pod:
        return False
    now, then = requested(pod.spec), requested(before.spec)
    return any(now.get(name, 0) > then.get(name, 0) for name in (CPU, MEMORY))


def resize(pod: Pod, observed: Observed, lack: str = "") -> Resize:
    """Compare desired and actual resources; `shortage` describes any lack of capacity."""
    told = _told(pod)
    running = _running(pod, observed)
    before = {each.name: _before(each, run, told.get(each.name)) for each, run in running}
    if lack:
        return Resize(
            pending=(DEFERRED, lack),
            resources=before,
            allocated={name: told[name].allocated_resources for name in before if name in told},
        )
    changes: list[Change] = []
    resources: dict[str, ResourceRequirements] = {}
    stuck: list[str] = []
    for container, run in running:
        name, wanted = container.name, limits_of(pod, container)
        resources[name] = container.resources
        if run.limits is not None and container_values(run.limits) != container_values(wanted):
            resources[name] = before[name]
            changes.append(Change(name, wanted, _restarts(container, run.limits, wanted)))
        elif run.limits is None and before[name].limits != container.resources.limits:
            resources[name] = before[name]
            stuck.append(name)
    if stuck:
        why = f"this node does not enforce cpu or memory limits (containers: {', '.join(stuck)})"
        return Resize(pending=(INFEASIBLE, why), resources=resources)
    return Resize(tuple(changes), resources=resources)


def too_small(name: str, now: Limits | None, wanted: Limits, used_bytes: int) -> str:
    """Return an error if a decreased memory limit is below current usage, otherwise ""."""
    before, limit = now.memory_bytes if now else 0, wanted.memory_bytes
    if not limit or (before and limit >= before) or used_bytes < limit:
        return ""
    what = f'attempting to set container "{name}" memory limit ({limit})'
    return f"cannot decrease memory limits: {what} below current usage ({used_bytes})"


def over(wanted: Sequence[PodCondition], now: Sequence[PodCondition]) -> list[Json]:
    """Return `$patch: delete` entries for the resize conditions that no longer apply."""
    left = {each.type for each in now if each.type in CONDITIONS}
    left -= {each.type for each in wanted}
    return [{"type": name, "$patch": "delete"} for name in sorted(left)]


def news(pod: Pod, wanted: PodStatus) -> Iterator[tuple[str, str, str]]:
    """Yield (type, reason, message) of the resize events for a status change."""
    before = {each.type: each for each in pod.status.conditions}
    now = {each.type: each for each in wanted.conditions}
    pending, was_pending = now.get(PENDING), before.get(PENDING)
    if pending is not None and (was_pending is None or was_pending.reason != pending.reason):
        text = _summary(pod, f"Pod resize {pending.reason}", pending.message)
        yield "Warning", f"Resize{pending.reason}", text
    told = _told(pod)
    is_new = any(
        each.name in told
        and told[each.name].container_id == each.container_id
        and told[each.name].resources is not None
        and told[each.name].allocated_resources != each.allocated_resources
        for each in (*wanted.init_container_statuses, *wanted.container_statuses)
    )
    if pod.status.resources is not None:
        is_new = is_new or pod.status.allocated_resources != wanted.allocated_resources
    if is_new and pending is None:
        yield "Normal", "ResizeStarted", _summary(pod, "Pod resize started")
    if IN_PROGRESS not in now and pending is None and (is_new or IN_PROGRESS in before):
        yield "Normal", "ResizeCompleted", _summary(pod, "Pod resize completed")


def _summary(pod: Pod, what: str, error: str = "") -> str:
    """Format an event message with the desired resources, as the kubelet does."""
    lists = {"initContainers": pod.spec.init_containers, "containers": pod.spec.containers}
    tree: Json = {
        name: [
            {"name": each.name, "resources": msgspec.to_builtins(each.resources)} for each in found
        ]
        for name, found in lists.items()
        if found
    }
    tree["generation"] = pod.metadata.generation
    if error:
        tree["error"] = error
    return f"{what}: {json.dumps(tree, separators=(',', ':'))}"


def _told(pod: Pod) -> Mapping[str, ContainerStatus]:
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    return {each.name: each for each in statuses}


def _running(pod: Pod, observed: Observed) -> list[tuple[Container, ContainerRun]]:
    every = (*pod.spec.init_containers, *pod.spec.containers)
    seen = ((each, observed.newest(each.name)) for each in every)
    return [(each, run) for each, run in seen if run is not None and run.phase is Phase.RUNNING]


def _before(
    container: Container, run: ContainerRun, told: ContainerStatus | None
) -> ResourceRequirements:
    """Return the resources last reported for this run, or else those in the spec."""
    if told is None or told.container_id != run.id or told.resources is None:
        return container.resources
    return told.resources


def _restarts(container: Container, now: Limits, wanted: Limits) -> bool:
    policies = {each.resource_name: each.restart_policy for each in container.resize_policy}
    changed = {
        "cpu": (now.cpu_milli, now.cpu_request_milli)
        != (wanted.cpu_milli, wanted.cpu_request_milli),
        "memory": now.memory_bytes != wanted.memory_bytes,
    }
    return any(
        is_changed and policies.get(name) == "RestartContainer"
        for name, is_changed in changed.items()
    )
