"""Computes the CPU and memory usage of containers from the kernel's counters. Pure.

A container is its first process and all descendants. CPU usage is a rate, so the current reading is
compared with an earlier one, at least `INTERVAL_S` old if possible.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from pybernetes.machinery.dataclass import dataclass

from .report import memory_of

APART_S: Final = 10.0
"""Minimum interval between retained readings."""

OLD_S: Final = 60.0
"""Older readings are discarded."""

SHORTEST_S: Final = 1.0
"""A shorter window would be too noisy."""

NANOS: Final = 1_000_000_000


class Process(NamedTuple):
    """Fields from /proc/PID/stat."""

    parent: int
    ticks: int
    """CPU time of the process and its exited children."""


class Run(NamedTuple):
    """One run of one container."""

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
        self._kept: deque[Reading] = deque()

    def add(self, reading: Reading) -> None:
        """Retain a reading, unless the previous one is too recent."""
        if not self._kept or reading.at_s - self._kept[-1].at_s >= APART_S:
            self._kept.append(reading)

    def before(self, now_s: float) -> Reading | None:
        """Return the baseline for a rate: the newest reading that is old enough."""
        while self._kept and now_s - self._kept[0].at_s > OLD_S:
            self._kept.popleft()
        while len(self._kept) > 1 and now_s - self._kept[1].at_s >= APART_S:
            self._kept.popleft()
        return self._kept[0] if self._kept else None


def process_of(stat: str) -> Process:
    """Parse /proc/PID/stat, whose command name may contain any character."""
    fields = stat.rpartition(")")[2].split()
    return Process(int(fields[1]), sum(map(int, fields[11:15])))


def families(processes: Mapping[int, Process]) -> Mapping[int, list[int]]:
    """Return the children of each process that has any."""
    children: dict[int, list[int]] = {}
    for pid, process in processes.items():
        children.setdefault(process.parent, []).append(pid)
    return children


def family(pid: int, children: Mapping[int, list[int]]) -> Iterator[int]:
    """Yield a process and all its descendants."""
    waiting = [pid]
    while waiting:
        found = waiting.pop()
        yield found
        waiting += children.get(found, ())


def nanocores(now: Reading, then: Reading, run: Run | None = None) -> int:
    """Return the CPU rate of a run between two readings; of the node if `run` is None.

    A run missing from the older reading started after it.
    """
    if run is None:
        taken_s = now.node_cpu_s - then.node_cpu_s
    else:
        taken_s = now.cpu_s[run] - then.cpu_s.get(run, 0.0)
    return max(0, round(taken_s / (now.at_s - then.at_s) * NANOS))


def node_cpu_ticks(stat: str) -> int:
    """Return the total busy CPU ticks from /proc/stat."""
    user, nice, system, _idle, _waiting, *rest = map(int, stat.splitlines()[0].split()[1:9])
    return user + nice + system + sum(rest)


def node_memory_bytes(meminfo: str) -> int:
    """Return the memory in use (total minus available) from /proc/meminfo."""
    memory = memory_of(meminfo)
    return (memory.total_kib - memory.available_kib) << 10


def proportional_bytes(rollup: str) -> int:
    """Return the proportional set size (PSS) from /proc/PID/smaps_rollup."""
    for line in rollup.splitlines():
        if line.startswith("Pss:"):
            return int(line.split()[1]) << 10
    return 0


def resident_bytes(status: str) -> int:
    """Return the resident set size (RSS) from /proc/PID/status."""
    for line in status.splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) << 10
    return 0
