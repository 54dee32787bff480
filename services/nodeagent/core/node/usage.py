"""Computes the CPU and memory usage of containers from the kernel's counters. Pure.

A container is its first process and all descendants. CPU usage is a rate, so the current reading is
compared with an earlier one, at least `INTERVAL_S` old if possible.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from pybernetes.primitives.dataclass import dataclass

from .report import memory_of

INTERVAL_S: Final = 10.0
"""Minimum interval between retained readings."""

AGE_MAX_S: Final = 60.0
"""Maximum age of a retained reading."""

WINDOW_MIN_S: Final = 1.0
"""Minimum window for a CPU rate; a shorter one would be too noisy."""

NANOS: Final = 1_000_000_000


class Process(NamedTuple):
    """Fields from /proc/PID/stat."""

    parent: int
    ticks: int
    """CPU time of the process and its exited children."""


class Run(NamedTuple):
    """Identifies one run of a container."""

    uid: str
    """The pod's UID."""
    container: str
    attempt: int


@dataclass(frozen=True, slots=True)
class Reading:
    """A snapshot of cumulative CPU counters."""

    at_s: float
    node_cpu_s: float
    cpu_s: Mapping[Run, float]


class Readings:
    """Recent readings, spaced far enough apart to compute rates."""

    def __init__(self) -> None:
        self._readings: deque[Reading] = deque()

    def add(self, reading: Reading) -> None:
        """Retain a reading, unless the previous one is too recent."""
        if not self._readings or reading.at_s - self._readings[-1].at_s >= INTERVAL_S:
            self._readings.append(reading)

    def before(self, now_s: float) -> Reading | None:
        """Return the baseline for a rate, and drop the readings before it.

        That is the newest reading that is at least INTERVAL_S old, or else the oldest. Returns None
        if there is no reading from the last AGE_MAX_S.
        """
        while self._readings and now_s - self._readings[0].at_s > AGE_MAX_S:
            self._readings.popleft()
        while len(self._readings) > 1 and now_s - self._readings[1].at_s >= INTERVAL_S:
            self._readings.popleft()
        return self._readings[0] if self._readings else None


def children_by_parent(processes: Mapping[int, Process]) -> Mapping[int, list[int]]:
    """Return the children of each process that has any."""
    children: dict[int, list[int]] = {}
    for pid, process in processes.items():
        children.setdefault(process.parent, []).append(pid)
    return children


def process_tree(pid: int, children: Mapping[int, list[int]]) -> Iterator[int]:
    """Yield a process and all its descendants."""
    stack = [pid]
    while stack:
        current_pid = stack.pop()
        yield current_pid
        stack += children.get(current_pid, ())


def nanocores(current: Reading, previous: Reading, run: Run | None = None) -> int:
    """Return the CPU rate of a run between two readings; of the node if `run` is None.

    A run missing from the older reading started after it.
    """
    if run is None:
        used_s = current.node_cpu_s - previous.node_cpu_s
    else:
        used_s = current.cpu_s[run] - previous.cpu_s.get(run, 0.0)
    return max(0, round(used_s / (current.at_s - previous.at_s) * NANOS))


def accumulated_cpu_s(previous: Reading, cpu_s: Mapping[Run, float]) -> float:
    """Return a node's CPU time as the previous total plus what each run has used since.

    Unlike the sum over the current runs, this does not fall when a run ends.
    """
    increases = (used_s - previous.cpu_s.get(run, 0.0) for run, used_s in cpu_s.items())
    return previous.node_cpu_s + sum(max(0.0, increase) for increase in increases)


def node_memory_bytes(meminfo: Mapping[str, int]) -> int:
    """Return the memory in use (total minus available) from /proc/meminfo."""
    memory = memory_of(meminfo)
    return (memory.total_kib - memory.available_kib) << 10
