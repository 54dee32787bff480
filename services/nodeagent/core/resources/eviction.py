"""Node-pressure eviction: selects the pod to evict, and the message. Pure.

Source: Kubernetes, pkg/kubelet/eviction (helpers.go, eviction_manager.go).
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from decimal import Decimal
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.pod_resources import is_sidecar, limited, requested

from ..node.stats import ContainerStats, FsStats, PodStats
from ..pods.admission import is_terminal
from ..pods.critical import is_critical
from ..pods.mirrors import is_static
from ..pods.observed import Observed
from . import thresholds as signals
from .pressure import Availability
from .thresholds import Threshold

REASON: Final = "Evicted"
IMMEDIATE_GRACE_S: Final = 1
"""The grace period of an immediate eviction. Source: immediateEvictionGracePeriodSeconds."""
MEMORY = "memory"
STORAGE = "ephemeral-storage"
INODES = "inodes"
PIDS = "pids"
RESOURCES: Final[Mapping[str, str]] = {
    signals.MEMORY: MEMORY,
    signals.PODS_MEMORY: MEMORY,
    signals.PIDS: PIDS,
    signals.NODE_INODES: INODES,
    signals.IMAGE_INODES: INODES,
    signals.CONTAINER_INODES: INODES,
}
"""The resource of each eviction signal; other signals refer to ephemeral storage."""
_IMAGE_FS_SIGNALS: Final = (signals.IMAGE_DISK, signals.IMAGE_INODES, signals.CONTAINER_DISK)


@dataclass(frozen=True, slots=True)
class Eviction:
    """The decision to evict one pod."""

    pod: Pod
    message: str
    signal: str
    """The exceeded threshold or limit, as labelled in the `kubelet_evictions` metric."""
    grace_s: int = IMMEDIATE_GRACE_S
    """Upper bound on the pod's grace period."""
    is_disruption: bool = False
    """True for node pressure, False if the pod exceeded its own limit."""
    annotations: Mapping[str, str] = field(default_factory=dict)
    """The annotations of the Evicted event."""


class _Offender(NamedTuple):
    """A pod or container, with its usage and its request."""

    kind: str
    name: str
    used: str
    request: str


def for_pressure(
    due: Sequence[Threshold],
    availability: Mapping[str, Availability],
    pods: Iterable[Pod],
    stats: Mapping[str, PodStats],
    grace_max_s: int,
    *,
    has_image_fs: bool = False,
) -> Eviction | None:
    """Select the pod to evict for the first due threshold; `stats` is keyed by pod UID."""
    if not due:
        return None
    first = due[0]
    resource = RESOURCES.get(first.signal, STORAGE)

    def rank(pod: Pod) -> tuple[bool, bool, int, int]:
        """Order by missing stats, usage above requests, priority, then size of the excess."""
        usage = stats.get(pod.metadata.uid)
        priority = pod.spec.priority or 0
        if usage is None:
            return False, False, priority, 0
        used = _used(usage, first.signal, has_image_fs=has_image_fs)
        excess_usage = used - requested(pod.spec).get(resource, 0)
        return True, excess_usage <= 0 and resource != PIDS, priority, -excess_usage

    victim = min((each for each in pods if not is_critical(each)), key=rank, default=None)
    if victim is None:
        return None
    spec_grace_s = victim.spec.termination_grace_period_seconds
    soft_s = grace_max_s if spec_grace_s is None else min(grace_max_s, spec_grace_s)
    usage = stats.get(victim.metadata.uid)
    offenders = [*_over_requests(victim, resource, usage)] if usage else []
    message = _message(resource, offenders, due, availability)
    annotations = _annotations(resource, offenders) if usage else {}
    grace_s = IMMEDIATE_GRACE_S if first.is_hard else soft_s
    return Eviction(victim, message, first.signal, grace_s, True, annotations)


def for_limits(pod: Pod, usage: PodStats, *, has_image_fs: bool = False) -> Eviction | None:
    """Return an eviction if the pod exceeds an ephemeral storage limit."""
    if is_critical(pod):
        return None
    volumes = {each.name: each.used_bytes or 0 for each in usage.volumes}
    limit = limited(pod.spec, partly=True).get(STORAGE)
    if text := excess(pod, volumes):
        return Eviction(pod, text, "emptydirfs.limit")
    if limit is not None and _bytes(usage.ephemeral_storage) > limit:
        formatted = _binary(limit)
        text = (
            f"Pod ephemeral local storage usage exceeds the total limit of containers {formatted}. "
        )
        return Eviction(pod, text, "ephemeralpodfs.limit")
    used = {each.name: each for each in usage.containers}
    for container in (*pod.spec.containers, *filter(is_sidecar, pod.spec.init_containers)):
        container_limit = container.resources.limits.get(STORAGE)
        used_bytes = _on_disk(used.get(container.name), layers=not has_image_fs)
        if container_limit is not None and 0 < quantity.value(container_limit) < used_bytes:
            name = container.name
            text = (
                f'Container {name} exceeded its local ephemeral storage limit "{container_limit}". '
            )
            return Eviction(pod, text, "ephemeralcontainerfs.limit")
    return None


def has_dead_containers(pod: Pod, observed: Observed) -> bool:
    """Return whether a pod has containers whose outcome its final status has recorded.

    Those of a static pod are its only durable record: without them it would run again.
    """
    is_over = is_terminal(pod) and observed.sandbox is None and not observed.running()
    has_runs = any(not run.is_lost for runs in observed.runs.values() for run in runs)
    return is_over and has_runs and not is_static(pod)


def limits_storage(pod: Pod) -> bool:
    """Return whether a pod has ephemeral storage limits to enforce."""
    containers = (*pod.spec.containers, *pod.spec.init_containers)
    return any(STORAGE in each.resources.limits for each in containers) or any(
        each.empty_dir and each.empty_dir.size_limit for each in pod.spec.volumes
    )


def _used(usage: PodStats, signal: str, *, has_image_fs: bool) -> int:
    """Return a pod's usage of the resource that a signal measures."""
    resource = RESOURCES.get(signal, STORAGE)
    if resource == MEMORY:
        return (usage.memory.working_set_bytes or 0) if usage.memory else 0
    if resource == PIDS:
        return (usage.process_stats.process_count or 0) if usage.process_stats else 0
    is_image_fs = signal in (*_IMAGE_FS_SIGNALS, signals.CONTAINER_INODES)
    parts: list[FsStats | None] = []
    if not has_image_fs or is_image_fs:
        parts += [each.rootfs for each in usage.containers]
    if not has_image_fs or not is_image_fs:
        parts += [*(each.logs for each in usage.containers), *usage.volumes]
    if resource == INODES:
        return sum(each.inodes_used or 0 for each in parts if each)
    return sum(map(_bytes, parts))


def _message(
    resource: str,
    offenders: Iterable[_Offender],
    due: Iterable[Threshold],
    availability: Mapping[str, Availability],
) -> str:
    text = f"The node was low on resource: {resource}. "
    for each in due:
        if RESOURCES.get(each.signal, STORAGE) == resource and each.signal in availability:
            available, capacity = availability[each.signal]
            format_amount = _binary if resource in (MEMORY, STORAGE) else str
            minimum = format_amount(each.minimum.of(capacity))
            text += f"Threshold quantity: {minimum}, available: {format_amount(available)}. "
            break
    return text + "".join(
        f"{kind} {name} was using {used}, request is {request},"
        f" has larger consumption of {resource}. "
        for kind, name, used, request in offenders
    )


def _annotations(resource: str, offenders: Sequence[_Offender]) -> dict[str, str]:
    containers = [each for each in offenders if each.kind == "Container"]
    annotations = {
        "starved_resource": resource,
        "offending_containers": ",".join(each.name for each in containers),
        "offending_containers_usage": ",".join(each.used for each in containers),
    }
    for pod in (each for each in offenders if each.kind == "Pod"):
        annotations |= {"offending_pod": pod.name, "offending_pod_usage": pod.used}
    return annotations


def _over_requests(pod: Pod, resource: str, usage: PodStats) -> Iterator[_Offender]:
    """Yield the pod and containers whose usage exceeds their requests."""
    pod_requests = pod.spec.resources.requests if pod.spec.resources else {}
    if resource == MEMORY and MEMORY in pod_requests:
        used = (usage.memory.working_set_bytes or 0) if usage.memory else 0
        yield _Offender("Pod", pod.metadata.name, _binary(used), pod_requests[MEMORY])
    containers: dict[str, Container] = {
        each.name: each for each in (*pod.spec.init_containers, *pod.spec.containers)
    }
    for each in usage.containers:
        if resource not in (MEMORY, STORAGE) or each.name not in containers:
            continue
        request = containers[each.name].resources.requests.get(resource, "0")
        used = (each.memory.working_set_bytes or 0) if each.memory else 0
        used = used if resource == MEMORY else _on_disk(each)
        if used > quantity.value(request):
            yield _Offender("Container", each.name, _binary(used), request)


def _on_disk(usage: ContainerStats | None, *, layers: bool = True) -> int:
    if usage is None:
        return 0
    return _bytes(usage.logs) + (_bytes(usage.rootfs) if layers else 0)


def _bytes(fs: FsStats | None) -> int:
    return (fs.used_bytes or 0) if fs else 0


def _binary(amount: int) -> str:
    return quantity.format_like(Decimal(amount), "1Ki")


def excess(pod: Pod, used_bytes: Mapping[str, int]) -> str:
    """Return the eviction message if an emptyDir exceeds its sizeLimit, otherwise ""."""
    for volume in pod.spec.volumes:
        if volume.empty_dir is None or volume.empty_dir.size_limit is None:
            continue
        limit = volume.empty_dir.size_limit
        if 0 < quantity.parse(limit) < used_bytes.get(volume.name, 0):
            return f'Usage of EmptyDir volume "{volume.name}" exceeds the limit "{limit}". '
    return ""
