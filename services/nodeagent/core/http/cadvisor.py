"""`/metrics/cadvisor`: cAdvisor metrics of the node, its pods and their containers. Pure.

Series with an `image` label describe a container, series with only `pod` a whole pod, and series
with `id="/"` the node.

Source: cAdvisor, metrics/prometheus.go, with the labels that the kubelet sets.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from datetime import datetime
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass

from ..pods.observed import Limits
from ..pods.resize import limits_of
from ..resources.files import Usage
from ..resources.groups import PERIOD_US, pod_path, quota_of, shares_of
from ..resources.traffic import Traffic
from .families import Family

NANOS_PER_S: Final = 1e9
LABELS: Final = ("container", "id", "image", "name", "namespace", "pod")
NODE_LABELS: Final = ("", "/", "", "", "", "")
"""The values of `LABELS` for the node itself."""

USAGE_METRICS: Final[Mapping[str, tuple[str, Callable[[Usage], float]]]] = {
    "cpu_user_seconds_total": ("CPU time in user mode.", lambda usage: usage.user_ns / NANOS_PER_S),
    "cpu_system_seconds_total": (
        "CPU time in kernel mode.",
        lambda usage: usage.system_ns / NANOS_PER_S,
    ),
    "memory_usage_bytes": ("Memory in use, caches included.", lambda usage: usage.memory_bytes),
    "memory_working_set_bytes": (
        "Working set memory.",
        lambda usage: usage.working_set_bytes,
    ),
    "memory_max_usage_bytes": ("Peak memory usage.", lambda usage: usage.memory_peak_bytes),
    "memory_rss": ("Resident set size (RSS).", lambda usage: usage.rss_bytes),
    "memory_cache": ("Page cache memory.", lambda usage: usage.cache_bytes),
    "memory_mapped_file": ("Size of memory-mapped files.", lambda usage: usage.mapped_bytes),
    "memory_swap": ("Swap usage.", lambda usage: usage.swap_bytes),
    "memory_failcnt": (
        "Number of times the memory limit was reached.",
        lambda usage: usage.limit_hits,
    ),
    "oom_events_total": ("Number of OOM kills.", lambda usage: usage.oom_kills),
    "threads": ("Number of threads.", lambda usage: usage.pids),
}
"""Metrics reported for every cgroup, keyed by name without the `container_` prefix."""

THROTTLING_METRICS: Final[Mapping[str, tuple[str, Callable[[Usage], float]]]] = {
    "cpu_cfs_periods_total": ("Elapsed CFS periods.", lambda usage: usage.periods),
    "cpu_cfs_throttled_periods_total": (
        "Throttled CFS periods.",
        lambda usage: usage.throttled_periods,
    ),
    "cpu_cfs_throttled_seconds_total": (
        "Total time throttled.",
        lambda usage: usage.throttled_ns / NANOS_PER_S,
    ),
}
"""Metrics reported for the node, for pods, and for those containers that have a CPU limit."""

NETWORK_METRICS: Final = {
    "receive_bytes_total": "rx_bytes",
    "receive_packets_total": "rx_packets",
    "receive_packets_dropped_total": "rx_dropped",
    "receive_errors_total": "rx_errors",
    "transmit_bytes_total": "tx_bytes",
    "transmit_packets_total": "tx_packets",
    "transmit_packets_dropped_total": "tx_dropped",
    "transmit_errors_total": "tx_errors",
}
"""The field of `Traffic` for each metric, named without the `container_network_` prefix."""

DISK_METRICS: Final = {
    "reads_bytes_total": ("Bytes read from a block device.", "read_bytes"),
    "writes_bytes_total": ("Bytes written to a block device.", "written_bytes"),
    "reads_total": ("Reads from a block device.", "reads"),
    "writes_total": ("Writes to a block device.", "writes"),
}
"""The help text and the field of `DiskIo` for each metric, named without `container_fs_`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """The labels and usage of one cgroup: a container, a pod or the node."""

    labels: Sequence[str]
    """Values of `LABELS`."""
    usage: Usage
    started_at: datetime
    limits: Limits | None = None
    """The resource limits; set only for containers."""
    traffic: Sequence[Traffic] = field(default=())
    """Network statistics; set for the node, and for pods with their own network namespace."""


def groups_of(
    pod: Pod,
    usage: Mapping[str, Usage],
    pod_usage: Usage | None,
    traffic: Sequence[Traffic],
    now: datetime,
) -> Iterator[Group]:
    """Yield a Group for each container in `usage`, which is keyed by name, then one for the pod."""
    meta = pod.metadata
    status = pod.status
    path = f"/{pod_path(pod)}"
    specs = {
        container.name: container for container in (*pod.spec.init_containers, *pod.spec.containers)
    }
    for container in (*status.init_container_statuses, *status.container_statuses):
        if container.name in usage and container.name in specs:
            container_id = container.container_id.partition("://")[2]
            image = container.image or specs[container.name].image
            running = container.state.running
            yield Group(
                labels=(
                    container.name,
                    f"{path}/{container_id}",
                    image,
                    container_id,
                    meta.namespace,
                    meta.name,
                ),
                usage=usage[container.name],
                started_at=running.started_at if running and running.started_at else now,
                limits=limits_of(pod, specs[container.name]),
            )
    if pod_usage is not None:
        labels = ("", path, "", "", meta.namespace, meta.name)
        started_at = status.start_time or now
        yield Group(labels=labels, usage=pod_usage, started_at=started_at, traffic=traffic)


def cadvisor_metrics(groups: Sequence[Group], now_s: float) -> Iterator[Family]:
    """Yield the CPU, memory, limit and network metric families."""
    yield Family(
        "container_cpu_usage_seconds_total",
        "Cumulative CPU time.",
        (*LABELS, "cpu"),
        [((*group.labels, "total"), group.usage.cpu_ns / NANOS_PER_S, None) for group in groups],
    )
    yield from _usage_families(USAGE_METRICS, groups)
    yield from _usage_families(
        THROTTLING_METRICS,
        [group for group in groups if group.limits is None or group.limits.cpu_milli],
    )
    yield _family(
        "start_time_seconds",
        "Start time of the container.",
        groups,
        lambda group: group.started_at.timestamp(),
    )
    yield _family("last_seen", "Time when the container was last seen.", groups, lambda _: now_s)
    yield from _limit_families(groups)
    for name, field_name in NETWORK_METRICS.items():
        yield Family(
            f"container_network_{name}",
            f"Network counter per interface: {name.removesuffix('_total').replace('_', ' ')}.",
            (*LABELS, "interface"),
            [
                ((*group.labels, traffic.name), getattr(traffic, field_name), None)
                for group in groups
                for traffic in group.traffic
            ],
        )


def disk_metrics(groups: Sequence[Group], devices: Mapping[str, str]) -> Iterator[Family]:
    """Yield the disk I/O on `devices`, which maps MAJOR:MINOR to a path such as /dev/sda."""
    rows = [
        ((*group.labels, devices[disk.device]), disk)
        for group in groups
        for disk in group.usage.disks
        if disk.device in devices
    ]
    for name, (help, field_name) in DISK_METRICS.items():
        values = [(labels, getattr(disk, field_name), None) for labels, disk in rows]
        yield Family(f"container_fs_{name}", help, (*LABELS, "device"), values)


def machine_metrics(
    cpus: float, memory_bytes: int, swap_bytes: int, kernel: str, os_image: str
) -> Iterator[Family]:
    """Yield the `machine_*` and version metric families."""
    for name, help, value in (
        ("cpu_cores", "Processors.", cpus),
        ("memory_bytes", "Memory.", memory_bytes),
        ("swap_bytes", "Swap capacity of the machine.", swap_bytes),
    ):
        yield Family(f"machine_{name}", help, (), [((), value, None)])
    label_names = ("kernelVersion", "osVersion")
    values = [((kernel, os_image), 1.0, None)]
    yield Family(
        "cadvisor_version_info", "Kernel and operating system versions.", label_names, values
    )


def _usage_families(
    table: Mapping[str, tuple[str, Callable[[Usage], float]]], groups: Iterable[Group]
) -> Iterator[Family]:
    """Yield a family for each entry of `table`, which has its help text and reads its value."""
    all_groups = list(groups)
    for name, (help, read) in table.items():
        values = [(group.labels, read(group.usage), None) for group in all_groups]
        yield Family(f"container_{name}", help, LABELS, values)


def _family(
    name: str, help: str, groups: Iterable[Group], read: Callable[[Group], float]
) -> Family:
    values = [(group.labels, read(group), None) for group in groups]
    return Family(f"container_{name}", help, LABELS, values)


def _limit_families(groups: Iterable[Group]) -> Iterator[Family]:
    """Yield the `container_spec_*` families: the containers' configured CPU and memory."""
    limited = [(group.labels, group.limits) for group in groups if group.limits is not None]
    for name, help, read in (
        ("cpu_period", "CFS period in microseconds.", lambda _: PERIOD_US),
        ("cpu_quota", "CPU quota per CFS period.", lambda limits: quota_of(limits.cpu_milli)),
        ("cpu_shares", "CPU shares.", lambda limits: shares_of(limits.cpu_request_milli)),
        (
            "memory_limit_bytes",
            "Memory limit; 0 means no limit.",
            lambda limits: limits.memory_bytes,
        ),
    ):
        values = []
        for labels, limits in limited:
            value = read(limits)
            if value or name != "cpu_quota":  # a container without a CPU limit has no quota
                values.append((labels, value, None))
        yield Family(f"container_spec_{name}", help, LABELS, values)
