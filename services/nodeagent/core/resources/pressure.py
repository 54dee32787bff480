"""Node pressure: which thresholds are met, since when, and whether to evict pods. Pure.

A condition is reported as soon as a threshold is met, and for a transition period afterwards. A
threshold is *due* once it has been met for its grace period. Pods are then evicted until the
minimum reclaim is reached. A "signal" is a measured resource, such as `memory.available`. A
threshold is "met" when less than its minimum is available. Its "minimum reclaim" is how much more
must be freed.

Source: Kubernetes, pkg/kubelet/eviction/eviction_manager.go (synchronize).
"""

from collections.abc import Iterable, Mapping
from dataclasses import field
from typing import Final, NamedTuple

from pybernetes.primitives.dataclass import dataclass

from ..node.stats import FsStats, NodeStats
from . import thresholds as signals
from .thresholds import Threshold

MEMORY = "MemoryPressure"
DISK = "DiskPressure"
PIDS = "PIDPressure"
CONDITIONS: Final[Mapping[str, str]] = {
    signals.MEMORY: MEMORY,
    signals.PODS_MEMORY: MEMORY,
    signals.PIDS: PIDS,
}
"""The node condition of each eviction signal; other signals map to DiskPressure."""
ALL_PODS: Final = "pods"
"""The system container that aggregates all pods."""


class Availability(NamedTuple):
    """The available amount and the capacity of a resource."""

    available: int
    capacity: int


@dataclass(frozen=True, slots=True)
class Pressure:
    """The pressure state that carries over between evaluations."""

    conditions: frozenset[str] = frozenset()
    """The node conditions to report."""
    due: tuple[Threshold, ...] = ()
    """The thresholds that require eviction; those for memory come first."""
    met_since_s: Mapping[Threshold, float] = field(default_factory=dict)
    last_true_s: Mapping[str, float] = field(default_factory=dict)
    """When a condition was last true."""


def observe(node: NodeStats) -> Mapping[str, Availability]:
    """Return the availability of each signal that has statistics.

    Kubernetes: `makeSignalObservations`.
    """
    availability: dict[str, Availability] = {}
    if node.memory is not None and node.memory.available_bytes is not None:
        available = node.memory.available_bytes
        used = node.memory.working_set_bytes or 0
        availability[signals.MEMORY] = Availability(available, available + used)
    for container in node.system_containers:
        memory = container.memory
        if container.name == ALL_PODS and memory is not None and memory.available_bytes is not None:
            capacity = memory.available_bytes + (memory.working_set_bytes or 0)
            availability[signals.PODS_MEMORY] = Availability(memory.available_bytes, capacity)
    if node.rlimit is not None and node.rlimit.maxpid is not None:
        free = node.rlimit.maxpid - (node.rlimit.curproc or 0)
        availability[signals.PIDS] = Availability(free, node.rlimit.maxpid)
    images = node.runtime.image_fs if node.runtime else None
    availability |= _disk_availability(node.fs, signals.NODE_DISK, signals.NODE_INODES)
    availability |= _disk_availability(images, signals.IMAGE_DISK, signals.IMAGE_INODES)
    return availability


def evaluate(
    previous: Pressure,
    thresholds: Iterable[Threshold],
    availability: Mapping[str, Availability],
    now_s: float,
    transition_s: float,
) -> Pressure:
    """Evaluate the thresholds and return the next pressure state.

    Kubernetes: `thresholdsMet`, `thresholdsMetGracePeriod`, `nodeConditionsObservedSince`.
    """
    met = [threshold for threshold in thresholds if _is_met(threshold, availability)]
    # A threshold that was due stays met until its minimum reclaim is reached as well.
    met += [
        threshold
        for threshold in previous.due
        if threshold not in met and _is_met(threshold, availability, reclaim=True)
    ]
    met_since_s = {threshold: previous.met_since_s.get(threshold, now_s) for threshold in met}
    true_now = {condition_of(threshold): now_s for threshold in met}
    last_true_s = {**previous.last_true_s, **true_now}
    due = [threshold for threshold in met if now_s - met_since_s[threshold] >= threshold.grace_s]
    due_for_memory = [threshold for threshold in due if condition_of(threshold) == MEMORY]
    due_for_others = [threshold for threshold in due if condition_of(threshold) != MEMORY]
    recent = frozenset(
        name for name, last_s in last_true_s.items() if now_s - last_s < transition_s
    )
    return Pressure(
        conditions=recent | frozenset(true_now),
        due=(*due_for_memory, *due_for_others),
        met_since_s=met_since_s,
        last_true_s=last_true_s,
    )


def is_relieved(thresholds: Iterable[Threshold], availability: Mapping[str, Availability]) -> bool:
    """Return whether no threshold is met, including its minimum reclaim."""
    return not any(_is_met(threshold, availability, reclaim=True) for threshold in thresholds)


def condition_of(threshold: Threshold) -> str:
    """Return the node condition for a threshold."""
    return CONDITIONS.get(threshold.signal, DISK)


def _is_met(
    threshold: Threshold, availability: Mapping[str, Availability], *, reclaim: bool = False
) -> bool:
    observed = availability.get(threshold.signal)
    if observed is None:
        return False
    minimum = threshold.minimum.of(observed.capacity)
    margin = threshold.reclaim.of(observed.capacity) if reclaim else 0
    return observed.available < minimum + margin


def _disk_availability(
    fs: FsStats | None, bytes_signal: str, inodes_signal: str
) -> Mapping[str, Availability]:
    availability: dict[str, Availability] = {}
    if fs is None:
        return availability
    if fs.available_bytes is not None and fs.capacity_bytes is not None:
        availability[bytes_signal] = Availability(fs.available_bytes, fs.capacity_bytes)
    if fs.inodes_free is not None and fs.inodes:  # some file systems allocate inodes dynamically
        availability[inodes_signal] = Availability(fs.inodes_free, fs.inodes)
    return availability
