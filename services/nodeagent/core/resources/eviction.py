"""Selects the pods to evict, for node pressure or for exceeding their own storage limits. Pure.

`has_image_fs` means that images and writable layers are on a file system of their own.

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
}
"""The resource of each eviction signal; other signals refer to ephemeral storage."""
_IMAGE_FS_SIGNALS: Final = (signals.IMAGE_DISK, signals.IMAGE_INODES)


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


class _Rank(NamedTuple):
    """A pod's place in the eviction order. The lowest is evicted, and False is lower than True."""

    has_stats: bool
    is_within_request: bool
    priority: int
    headroom: int
    """The request minus the usage."""


def for_pressure(
    due: Sequence[Threshold],
    availability: Mapping[str, Availability],
    pods: Iterable[Pod],
    stats: Mapping[str, PodStats],
    grace_max_s: int,
    *,
    has_image_fs: bool = False,
) -> Eviction | None:
    """Select the pod to evict for the first due threshold.

    `availability` is keyed by signal, and `stats` by pod UID. `grace_max_s` caps the pod's grace
    period if the threshold is soft.

    Kubernetes: `rankMemoryPressure`, `rankPIDPressure`, `rankDiskPressureFunc`.
    """
    if not due:
        return None
    threshold = due[0]
    resource = RESOURCES.get(threshold.signal, STORAGE)

    def rank(pod: Pod) -> _Rank:
        pod_stats = stats.get(pod.metadata.uid)
        priority = pod.spec.priority or 0
        if pod_stats is None:
            return _Rank(has_stats=False, is_within_request=False, priority=priority, headroom=0)
        used = _usage_of(pod_stats, threshold.signal, has_image_fs=has_image_fs)
        headroom = requested(pod.spec).get(resource, 0) - used
        is_within_request = headroom >= 0 and resource != PIDS
        return _Rank(
            has_stats=True,
            is_within_request=is_within_request,
            priority=priority,
            headroom=headroom,
        )

    victim = min((pod for pod in pods if not is_critical(pod)), key=rank, default=None)
    if victim is None:
        return None
    spec_grace_s = victim.spec.termination_grace_period_seconds
    soft_grace_s = grace_max_s if spec_grace_s is None else min(grace_max_s, spec_grace_s)
    pod_stats = stats.get(victim.metadata.uid)
    offenders = [*_over_requests(victim, resource, pod_stats)] if pod_stats else []
    message = _eviction_message(resource, offenders, due, availability)
    annotations = _annotations(resource, offenders) if pod_stats else {}
    grace_s = IMMEDIATE_GRACE_S if threshold.is_hard else soft_grace_s
    return Eviction(
        victim, message, threshold.signal, grace_s, is_disruption=True, annotations=annotations
    )


def for_limits(pod: Pod, pod_stats: PodStats, *, has_image_fs: bool = False) -> Eviction | None:
    """Return an eviction if the pod exceeds an ephemeral storage limit.

    Kubernetes: `localStorageEviction`.
    """
    if is_critical(pod):
        return None
    used_bytes_by_volume = {volume.name: volume.used_bytes or 0 for volume in pod_stats.volumes}
    # A container without a limit counts as zero.
    limit = limited(pod.spec, partly=True).get(STORAGE)
    if text := empty_dir_violation(pod, used_bytes_by_volume):
        return Eviction(pod, text, "emptydirfs.limit")
    if limit is not None and _used_bytes(pod_stats.ephemeral_storage) > limit:
        formatted = _format_binary(limit)
        text = (
            f"Pod ephemeral local storage usage exceeds the total limit of containers {formatted}. "
        )
        return Eviction(pod, text, "ephemeralpodfs.limit")
    stats_by_container = {stats.name: stats for stats in pod_stats.containers}
    for container in (*pod.spec.containers, *filter(is_sidecar, pod.spec.init_containers)):
        container_limit = container.resources.limits.get(STORAGE)
        used_bytes = _disk_bytes(
            stats_by_container.get(container.name), with_layer=not has_image_fs
        )
        if container_limit is not None and 0 < quantity.value(container_limit) < used_bytes:
            name = container.name
            text = (
                f'Container {name} exceeded its local ephemeral storage limit "{container_limit}". '
            )
            return Eviction(pod, text, "ephemeralcontainerfs.limit")
    return None


def has_dead_containers(pod: Pod, observed: Observed) -> bool:
    """Return whether a finished pod has containers that can be removed to free disk space.

    The pod's status has recorded their outcome. A static pod is exempt: its containers are its only
    durable record, and without them it would run again.
    """
    is_over = is_terminal(pod) and observed.sandbox is None and not observed.running()
    # A lost run takes no space.
    has_runs = any(not run.is_lost for runs in observed.runs.values() for run in runs)
    return is_over and has_runs and not is_static(pod)


def has_storage_limits(pod: Pod) -> bool:
    """Return whether a pod has ephemeral storage limits to enforce."""
    containers = (*pod.spec.containers, *pod.spec.init_containers)
    if any(STORAGE in container.resources.limits for container in containers):
        return True
    return any(volume.empty_dir and volume.empty_dir.size_limit for volume in pod.spec.volumes)


def _usage_of(pod_stats: PodStats, signal: str, *, has_image_fs: bool) -> int:
    """Return a pod's usage of the resource that a signal measures."""
    resource = RESOURCES.get(signal, STORAGE)
    if resource == MEMORY:
        return _working_set_bytes(pod_stats)
    if resource == PIDS:
        return (pod_stats.process_stats.process_count or 0) if pod_stats.process_stats else 0
    is_image_fs_signal = signal in _IMAGE_FS_SIGNALS
    counts_writable_layers = is_image_fs_signal or not has_image_fs
    counts_logs_and_volumes = not is_image_fs_signal or not has_image_fs
    parts: list[FsStats | None] = []
    if counts_writable_layers:
        parts += [container.rootfs for container in pod_stats.containers]
    if counts_logs_and_volumes:
        parts += [*(container.logs for container in pod_stats.containers), *pod_stats.volumes]
    if resource == INODES:
        return sum(part.inodes_used or 0 for part in parts if part)
    return sum(map(_used_bytes, parts))


def _eviction_message(
    resource: str,
    offenders: Iterable[_Offender],
    due: Iterable[Threshold],
    availability: Mapping[str, Availability],
) -> str:
    """Return the status message of a pod that is evicted for node pressure.

    Kubernetes: `evictionMessage`.
    """
    text = f"The node was low on resource: {resource}. "
    for threshold in due:
        if (
            RESOURCES.get(threshold.signal, STORAGE) == resource
            and threshold.signal in availability
        ):
            available, capacity = availability[threshold.signal]
            format_amount = _format_binary if resource in (MEMORY, STORAGE) else str
            minimum = format_amount(threshold.minimum.of(capacity))
            text += f"Threshold quantity: {minimum}, available: {format_amount(available)}. "
            break
    return text + "".join(
        f"{kind} {name} was using {used}, request is {request},"
        f" has larger consumption of {resource}. "
        for kind, name, used, request in offenders
    )


def _annotations(resource: str, offenders: Sequence[_Offender]) -> dict[str, str]:
    containers = [offender for offender in offenders if offender.kind == "Container"]
    annotations = {
        "starved_resource": resource,
        "offending_containers": ",".join(offender.name for offender in containers),
        "offending_containers_usage": ",".join(offender.used for offender in containers),
    }
    for pod in (offender for offender in offenders if offender.kind == "Pod"):
        annotations |= {"offending_pod": pod.name, "offending_pod_usage": pod.used}
    return annotations


def _over_requests(pod: Pod, resource: str, pod_stats: PodStats) -> Iterator[_Offender]:
    """Yield the containers whose usage exceeds their requests.

    Under memory pressure, a pod with a pod-level request comes first, whatever its usage.
    """
    pod_requests = pod.spec.resources.requests if pod.spec.resources else {}
    if resource == MEMORY and MEMORY in pod_requests:
        used = _working_set_bytes(pod_stats)
        yield _Offender("Pod", pod.metadata.name, _format_binary(used), pod_requests[MEMORY])
    containers: dict[str, Container] = {
        container.name: container for container in (*pod.spec.init_containers, *pod.spec.containers)
    }
    for container_stats in pod_stats.containers:
        if resource not in (MEMORY, STORAGE) or container_stats.name not in containers:
            continue
        request = containers[container_stats.name].resources.requests.get(resource, "0")
        used = (
            _working_set_bytes(container_stats)
            if resource == MEMORY
            else _disk_bytes(container_stats)
        )
        if used > quantity.value(request):
            yield _Offender("Container", container_stats.name, _format_binary(used), request)


def _working_set_bytes(usage: PodStats | ContainerStats) -> int:
    return (usage.memory.working_set_bytes or 0) if usage.memory else 0


def _disk_bytes(usage: ContainerStats | None, *, with_layer: bool = True) -> int:
    """Return the size of a container's logs, and optionally of its writable layer."""
    if usage is None:
        return 0
    return _used_bytes(usage.logs) + (_used_bytes(usage.rootfs) if with_layer else 0)


def _used_bytes(fs: FsStats | None) -> int:
    return (fs.used_bytes or 0) if fs else 0


def _format_binary(amount: int) -> str:
    """Format bytes as a quantity with a binary suffix, such as `512Mi`."""
    return quantity.format_like(Decimal(amount), "1Ki")


def empty_dir_violation(pod: Pod, used_bytes: Mapping[str, int]) -> str:
    """Return the eviction message if an emptyDir exceeds its sizeLimit, otherwise "".

    Kubernetes: `emptyDirLimitEviction`.
    """
    for volume in pod.spec.volumes:
        if volume.empty_dir is None or volume.empty_dir.size_limit is None:
            continue
        limit = volume.empty_dir.size_limit
        if 0 < quantity.parse(limit) < used_bytes.get(volume.name, 0):
            return f'Usage of EmptyDir volume "{volume.name}" exceeds the limit "{limit}". '
    return ""
