"""`/metrics/cadvisor`: cAdvisor metrics of the node, its pods and their containers. Pure.

Series that have an `image` are about a container; those with just a `pod`, about all of it; those
whose `id` is `/`, about the node.
Source: cAdvisor, metrics/prometheus.go, with the labels that the kubelet sets.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field, fields
from datetime import datetime
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.dataclass import dataclass

from ..pods.observed import Limits
from ..pods.resize import limits_of
from ..resources.files import Usage
from ..resources.groups import PERIOD_US, pod_path, quota_of, shares_of
from ..resources.traffic import Traffic
from .families import Family

NANOS: Final = 1e9
LABELS: Final = ("container", "id", "image", "name", "namespace", "pod")
NODE: Final = ("", "/", "", "", "", "")

USED: Final[Mapping[str, tuple[str, Callable[[Usage], float]]]] = {
    "cpu_user_seconds_total": ("Processor time in user mode.", lambda it: it.user_ns / NANOS),
    "cpu_system_seconds_total": ("Processor time in the kernel.", lambda it: it.system_ns / NANOS),
    "memory_usage_bytes": ("Memory in use, caches included.", lambda it: it.memory_bytes),
    "memory_working_set_bytes": (
        "Memory that cannot be had back at once.",
        lambda it: it.working_set_bytes,
    ),
    "memory_max_usage_bytes": ("The most that was in use.", lambda it: it.memory_peak_bytes),
    "memory_rss": ("Memory of the programs themselves.", lambda it: it.rss_bytes),
    "memory_cache": ("Memory that holds what is in files.", lambda it: it.cache_bytes),
    "memory_mapped_file": ("Memory into which files are mapped.", lambda it: it.mapped_bytes),
    "memory_swap": ("Memory that was written to disk.", lambda it: it.swap_bytes),
    "memory_failcnt": ("How often the limit was reached.", lambda it: it.limit_hits),
    "oom_events_total": ("Programs ended for want of memory.", lambda it: it.oom_kills),
    "threads": ("Threads of all programs.", lambda it: it.pids),
}
"""What is told of everything, by the name behind `container_`."""

THROTTLED: Final[Mapping[str, tuple[str, Callable[[Usage], float]]]] = {
    "cpu_cfs_periods_total": ("Periods in which it ran.", lambda it: it.periods),
    "cpu_cfs_throttled_periods_total": (
        "Periods in which it had used up its processor time.",
        lambda it: it.throttled_periods,
    ),
    "cpu_cfs_throttled_seconds_total": (
        "How long it had to wait for the next period.",
        lambda it: it.throttled_ns / NANOS,
    ),
}
"""What is told of those whose processor time is limited."""

NETWORK: Final = {
    "receive_bytes_total": "rx_bytes",
    "receive_packets_total": "rx_packets",
    "receive_packets_dropped_total": "rx_dropped",
    "receive_errors_total": "rx_errors",
    "transmit_bytes_total": "tx_bytes",
    "transmit_packets_total": "tx_packets",
    "transmit_packets_dropped_total": "tx_dropped",
    "transmit_errors_total": "tx_errors",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """Something for which the kernel counts."""

    labels: Sequence[str]
    """Values of `LABELS`."""
    usage: Usage
    began_at: datetime
    limits: Limits | None = None
    """Of a container."""
    traffic: Sequence[Traffic] = field(default=())
    """Of a pod with a network of its own, and of the node."""


def groups_of(
    pod: Pod,
    usage: Mapping[str, Usage],
    whole: Usage | None,
    traffic: Sequence[Traffic],
    now: datetime,
) -> Iterator[Group]:
    """Yield the running containers of a pod, whose `usage` is by name, then the pod as a whole."""
    meta, status, path = pod.metadata, pod.status, f"/{pod_path(pod)}"
    specs = {each.name: each for each in (*pod.spec.init_containers, *pod.spec.containers)}
    for each in (*status.init_container_statuses, *status.container_statuses):
        if each.name in usage and each.name in specs:
            id_ = each.container_id.partition("://")[2]
            image = each.image or specs[each.name].image
            running = each.state.running
            yield Group(
                labels=(each.name, f"{path}/{id_}", image, id_, meta.namespace, meta.name),
                usage=usage[each.name],
                began_at=(running.started_at if running else None) or now,
                limits=limits_of(pod, specs[each.name]),
            )
    if whole is not None:
        labels = ("", path, "", "", meta.namespace, meta.name)
        began_at = status.start_time or now
        yield Group(labels=labels, usage=whole, began_at=began_at, traffic=traffic)


def total(usages: Iterable[Usage]) -> Usage:
    """Return what several use together."""
    every = list(usages)
    names = [each.name for each in fields(Usage)]
    return Usage(**{name: sum(getattr(each, name) for each in every) for name in names})


def cadvisor_metrics(groups: Sequence[Group], now_s: float) -> Iterator[Family]:
    """Yield all that is counted."""
    yield Family(
        "container_cpu_usage_seconds_total",
        "Processor time.",
        (*LABELS, "cpu"),
        [((*each.labels, "total"), each.usage.cpu_ns / NANOS, None) for each in groups],
    )
    yield from _families(USED, groups)
    yield from _families(
        THROTTLED, [each for each in groups if each.limits is None or each.limits.cpu_milli]
    )
    yield _family(
        "start_time_seconds", "When it began.", groups, lambda it: it.began_at.timestamp()
    )
    yield _family("last_seen", "When it was looked at.", groups, lambda it: now_s)
    yield from _limits(groups)
    for name, counter in NETWORK.items():
        yield Family(
            f"container_network_{name}",
            f"Counted at each interface: {name.removesuffix('_total').replace('_', ' ')}.",
            (*LABELS, "interface"),
            [
                ((*each.labels, traffic.name), getattr(traffic, counter), None)
                for each in groups
                for traffic in each.traffic
            ],
        )


def machine_metrics(
    cpus: int, memory_bytes: int, swap_bytes: int, kernel: str, os_image: str
) -> Iterator[Family]:
    """Yield what the machine has."""
    for name, help, value in (
        ("cpu_cores", "Processors.", cpus),
        ("memory_bytes", "Memory.", memory_bytes),
        ("swap_bytes", "Room on disk for memory.", swap_bytes),
    ):
        yield Family(f"machine_{name}", help, (), [((), value, None)])
    versions = ("kernelVersion", "osVersion")
    values = [((kernel, os_image), 1.0, None)]
    yield Family("cadvisor_version_info", "On what this runs.", versions, values)


def _families(
    table: Mapping[str, tuple[str, Callable[[Usage], float]]], groups: Iterable[Group]
) -> Iterator[Family]:
    every = list(groups)
    for name, (help, read) in table.items():
        values = [(each.labels, read(each.usage), None) for each in every]
        yield Family(f"container_{name}", help, LABELS, values)


def _family(
    name: str, help: str, groups: Iterable[Group], read: Callable[[Group], float]
) -> Family:
    values = [(each.labels, read(each), None) for each in groups]
    return Family(f"container_{name}", help, LABELS, values)


def _limits(groups: Iterable[Group]) -> Iterator[Family]:
    limited = [(each.labels, each.limits) for each in groups if each.limits is not None]
    for name, help, read in (
        ("cpu_period", "Microseconds of a period.", lambda it: PERIOD_US),
        ("cpu_quota", "Processor time in a period.", lambda it: quota_of(it.cpu_milli)),
        ("cpu_shares", "Weight against others.", lambda it: shares_of(it.cpu_request_milli)),
        ("memory_limit_bytes", "The most memory; 0: no limit.", lambda it: it.memory_bytes),
    ):
        values = [
            (labels, value, None)
            for labels, limits in limited
            if (value := read(limits)) or name != "cpu_quota"
        ]
        yield Family(f"container_spec_{name}", help, LABELS, values)
