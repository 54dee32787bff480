"""Computes the CPU and memory usage of containers from the kernel's counters. Pure.

A container is its first process and all that descend from it. Processor time is a rate, so two
readings are compared: the newer one is now, the older one at least `APART_S` ago if there is one.
"""

from collections import deque
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from pybernetes.machinery.dataclass import dataclass

from .report import memory_of

APART_S: Final = 10.0
"""Readings closer together than this are not both kept."""

OLD_S: Final = 60.0
"""A reading older than this says nothing of now."""

SHORTEST_S: Final = 1.0
"""A shorter window would measure chance."""

NANOS: Final = 1_000_000_000


class Process(NamedTuple):
    """A process as /proc has it."""

    parent: int
    ticks: int
    """Processor time of it, and of its children that have ended."""


class Run(NamedTuple):
    """One run of one container."""

    uid: str
    """Of its pod."""
    container: str
    attempt: int


@dataclass(frozen=True, slots=True)
class Reading:
    """Counters of one moment; they only ever grow."""

    at_s: float
    node_cpu_s: float
    cpu_s: Mapping[Run, float]


class Readings:
    """The latest readings, far enough apart to be compared."""

    def __init__(self) -> None:
        self._kept: deque[Reading] = deque()

    def add(self, reading: Reading) -> None:
        """Keep a reading for those that come."""
        if not self._kept or reading.at_s - self._kept[-1].at_s >= APART_S:
            self._kept.append(reading)

    def before(self, now_s: float) -> Reading | None:
        """Return what to compare a reading of now with: the newest one that is old enough."""
        while self._kept and now_s - self._kept[0].at_s > OLD_S:
            self._kept.popleft()
        while len(self._kept) > 1 and now_s - self._kept[1].at_s >= APART_S:
            self._kept.popleft()
        return self._kept[0] if self._kept else None


def process_of(stat: str) -> Process:
    """Read a /proc/PID/stat; the name in it may hold anything."""
    fields = stat.rpartition(")")[2].split()
    return Process(int(fields[1]), sum(map(int, fields[11:15])))


def families(processes: Mapping[int, Process]) -> Mapping[int, list[int]]:
    """Return the children of each process that has any."""
    children: dict[int, list[int]] = {}
    for pid, process in processes.items():
        children.setdefault(process.parent, []).append(pid)
    return children


def family(pid: int, children: Mapping[int, list[int]]) -> Iterator[int]:
    """Yield a process and all that descend from it."""
    waiting = [pid]
    while waiting:
        found = waiting.pop()
        yield found
        waiting += children.get(found, ())


def nanocores(now: Reading, then: Reading, run: Run | None = None) -> int:
    """Return how much processor a run took between two readings; None: the whole node.

    A run that the older reading does not know began after it.
    """
    if run is None:
        taken_s = now.node_cpu_s - then.node_cpu_s
    else:
        taken_s = now.cpu_s[run] - then.cpu_s.get(run, 0.0)
    return max(0, round(taken_s / (now.at_s - then.at_s) * NANOS))


def node_cpu_ticks(stat: str) -> int:
    """Read from /proc/stat how long all processors together were busy."""
    user, nice, system, _idle, _waiting, *rest = map(int, stat.splitlines()[0].split()[1:9])
    return user + nice + system + sum(rest)


def node_memory_bytes(meminfo: str) -> int:
    """Read from /proc/meminfo how much memory is not to be had."""
    memory = memory_of(meminfo)
    return (memory.total_kib - memory.available_kib) << 10


def proportional_bytes(rollup: str) -> int:
    """Read from a /proc/PID/smaps_rollup its share of the memory that it uses with others."""
    for line in rollup.splitlines():
        if line.startswith("Pss:"):
            return int(line.split()[1]) << 10
    return 0


def resident_bytes(status: str) -> int:
    """Read from a /proc/PID/status how much memory it has, what it shares with others, too."""
    for line in status.splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) << 10
    return 0
