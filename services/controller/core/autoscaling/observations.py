"""The usage that one VerticalPodAutoscaler (VPA) has observed in its target's pods."""

from collections.abc import Iterable, Mapping
from dataclasses import field
from datetime import datetime

from pybernetes.api.core_v1 import ContainerStateTerminated, Pod
from pybernetes.api.metrics_v1beta1 import PodMetrics
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass

from .recommender import Peak, Usage, needed_after_oom, with_memory

ContainerKey = tuple[str, str]
"""The uid of a pod, and the name of a container."""


@dataclass(frozen=True, slots=True)
class UsageHistory:
    """Usage by container name, plus the per-container state needed to update it."""

    usage: Mapping[str, Usage] = field(default_factory=dict)
    """Histograms of CPU and memory usage, over the containers of the same name in all pods."""
    peaks: Mapping[ContainerKey, Peak] = field(default_factory=dict)
    """Each container's highest memory use in its current day; only daily peaks enter the
    histogram.
    """
    measured: Mapping[ContainerKey, datetime] = field(default_factory=dict)
    """The time of each container's last sample, so that no sample counts twice."""
    killed: Mapping[ContainerKey, datetime] = field(default_factory=dict)
    """The time of each container's last OOM kill."""


def update_history(
    history: UsageHistory, pods: Iterable[Pod], metrics: Iterable[PodMetrics]
) -> UsageHistory:
    """Return the history updated with new metrics samples and OOM kills."""
    pods_by_name = {pod.metadata.name: pod for pod in pods}
    builder = _HistoryBuilder(history, {pod.metadata.uid for pod in pods_by_name.values()})
    for pod_metrics in metrics:
        pod = pods_by_name.get(pod_metrics.metadata.name)
        if pod is None or pod_metrics.timestamp is None:
            continue
        for container in pod_metrics.containers:
            key = (pod.metadata.uid, container.name)
            if {"cpu", "memory"} <= container.usage.keys():
                cores = float(quantity.parse(container.usage["cpu"]))
                used_bytes = quantity.value(container.usage["memory"])
                builder.add_sample(key, cores, used_bytes, pod_metrics.timestamp)
    for pod in pods_by_name.values():
        requests = {
            container.name: container.resources.requests for container in pod.spec.containers
        }
        for status in pod.status.container_statuses:
            killed_at = oom_killed_at(status.last_state.terminated)
            if killed_at is not None:
                requested_bytes = quantity.value(requests.get(status.name, {}).get("memory", "0"))
                builder.add_oom_kill((pod.metadata.uid, status.name), requested_bytes, killed_at)
    return builder.build()


def oom_killed_at(terminated: ContainerStateTerminated | None) -> datetime | None:
    """Return when a container was OOM-killed; None if it was not."""
    return (
        terminated.finished_at
        if terminated is not None and terminated.reason == "OOMKilled"
        else None
    )


class _HistoryBuilder:
    """Builds an updated history, dropping the state of deleted pods."""

    def __init__(self, history: UsageHistory, pod_uids: set[str]) -> None:
        self._usage = dict(history.usage)
        self._peaks = _entries_of_pods(pod_uids, history.peaks)
        self._last_sampled_at = _entries_of_pods(pod_uids, history.measured)
        self._last_killed_at = _entries_of_pods(pod_uids, history.killed)

    def add_sample(
        self, key: ContainerKey, cores: float, memory_bytes: int, sampled_at: datetime
    ) -> None:
        """Add a sample, unless it was already counted."""
        if key in self._last_sampled_at and sampled_at <= self._last_sampled_at[key]:
            return
        self._last_sampled_at[key] = sampled_at
        usage = self._usage_of(key).with_cpu(cores, sampled_at)
        usage, peak = with_memory(usage, self._peaks.get(key), memory_bytes, sampled_at)
        self._store(key, usage, peak)

    def add_oom_kill(self, key: ContainerKey, requested_bytes: int, killed_at: datetime) -> None:
        """Count a new OOM kill as a memory sample of the estimated need."""
        if key in self._last_killed_at and killed_at <= self._last_killed_at[key]:
            return
        self._last_killed_at[key] = killed_at
        peak = self._peaks.get(key)
        needed = needed_after_oom(requested_bytes, peak)
        usage, peak = with_memory(self._usage_of(key), peak, needed, killed_at, is_oom=True)
        self._store(key, usage, peak)

    def _usage_of(self, key: ContainerKey) -> Usage:
        _, container = key
        return self._usage.get(container, Usage())

    def _store(self, key: ContainerKey, usage: Usage, peak: Peak) -> None:
        _, container = key
        self._usage[container] = usage
        self._peaks[key] = peak

    def build(self) -> UsageHistory:
        return UsageHistory(
            usage=self._usage,
            peaks=self._peaks,
            measured=self._last_sampled_at,
            killed=self._last_killed_at,
        )


def _entries_of_pods[T](
    pod_uids: set[str], by_container: Mapping[ContainerKey, T]
) -> dict[ContainerKey, T]:
    return {(uid, name): value for (uid, name), value in by_container.items() if uid in pod_uids}
