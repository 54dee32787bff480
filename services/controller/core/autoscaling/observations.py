"""The usage that one VerticalPodAutoscaler (VPA) has observed in its target's pods."""

from collections.abc import Iterable, Mapping
from dataclasses import field
from datetime import datetime
from typing import TypeVar

from pybernetes.api.core_v1 import ContainerStateTerminated, Pod
from pybernetes.api.metrics_v1beta1 import PodMetrics
from pybernetes.machinery import quantity
from pybernetes.machinery.dataclass import dataclass

from .recommender import Peak, Usage, needed_after_oom, with_memory

T = TypeVar("T")

Place = tuple[str, str]
"""The uid of a pod, and the name of a container."""


@dataclass(frozen=True, slots=True)
class Memory:
    """Usage by container name, plus the per-container state needed to update it."""

    usage: Mapping[str, Usage] = field(default_factory=dict)
    peaks: Mapping[Place, Peak] = field(default_factory=dict)
    measured: Mapping[Place, datetime] = field(default_factory=dict)
    """The time of each container's last sample, so that no sample counts twice."""
    killed: Mapping[Place, datetime] = field(default_factory=dict)
    """The time of each container's last OOM kill."""


def learn(memory: Memory, pods: Iterable[Pod], metrics: Iterable[PodMetrics]) -> Memory:
    """Return the history updated with new metrics samples and OOM kills."""
    living = {pod.metadata.name: pod for pod in pods}
    notes = _Notes(memory, {pod.metadata.uid for pod in living.values()})
    for measured in metrics:
        pod = living.get(measured.metadata.name)
        if pod is None or measured.timestamp is None:
            continue
        for container in measured.containers:
            place = (pod.metadata.uid, container.name)
            if {"cpu", "memory"} <= container.usage.keys():
                cores = float(quantity.parse(container.usage["cpu"]))
                used = quantity.value(container.usage["memory"])
                notes.measure(place, cores, used, measured.timestamp)
    for pod in living.values():
        requests = {each.name: each.resources.requests for each in pod.spec.containers}
        for status in pod.status.container_statuses:
            killed_at = killed_for_memory(status.last_state.terminated)
            if killed_at is not None:
                requested = quantity.value(requests.get(status.name, {}).get("memory", "0"))
                notes.kill((pod.metadata.uid, status.name), requested, killed_at)
    return notes.memory()


def killed_for_memory(ended: ContainerStateTerminated | None) -> datetime | None:
    """Return when a container was OOM-killed; None if it was not."""
    return ended.finished_at if ended is not None and ended.reason == "OOMKilled" else None


class _Notes:
    """Builds an updated history, dropping the state of deleted pods."""

    def __init__(self, memory: Memory, uids: set[str]) -> None:
        self._usage = dict(memory.usage)
        self._peaks = _of(uids, memory.peaks)
        self._measured = _of(uids, memory.measured)
        self._killed = _of(uids, memory.killed)

    def measure(self, place: Place, cores: float, used: int, at: datetime) -> None:
        """Add a sample, unless it was already counted."""
        if place in self._measured and at <= self._measured[place]:
            return
        self._measured[place] = at
        usage = self._usage.get(place[1], Usage()).with_cpu(cores, at)
        self._remember(place, *with_memory(usage, self._peaks.get(place), used, at))

    def kill(self, place: Place, requested: int, at: datetime) -> None:
        """Add an OOM kill, unless it was already counted."""
        if place in self._killed and at <= self._killed[place]:
            return
        self._killed[place] = at
        usage, peak = self._usage.get(place[1], Usage()), self._peaks.get(place)
        needed = needed_after_oom(requested, peak)
        self._remember(place, *with_memory(usage, peak, needed, at, is_oom=True))

    def _remember(self, place: Place, usage: Usage, peak: Peak) -> None:
        self._usage[place[1]] = usage
        self._peaks[place] = peak

    def memory(self) -> Memory:
        return Memory(self._usage, self._peaks, self._measured, self._killed)


def _of(uids: set[str], found: Mapping[Place, T]) -> dict[Place, T]:
    return {place: value for place, value in found.items() if place[0] in uids}
