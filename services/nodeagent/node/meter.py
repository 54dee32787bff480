"""Measures the resource usage of the node and its containers on demand.

Usage comes from each container's cgroup. Without cgroups it is summed over the process tree, which
misses commands started by `exec`.
"""

import asyncio
import os
from collections.abc import Callable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.component.pids import read_proc_file
from pybernetes.machinery.dataclass import dataclass

from ..cgroups.pods import PodGroups
from ..core.node import usage
from ..core.node.usage import NANOS, Process, Reading, Readings, Run
from ..core.pods.observed import ContainerRun, Observed
from ..core.resources.files import Usage
from ..runtime.protocol import ContainerRuntime

PROC: Final = Path("/proc")
TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")

Known = Callable[[str], Observed | None]
"""Returns a pod's cached observed state by UID."""


@dataclass(frozen=True, slots=True)
class MeasuredUsage:
    """The CPU and memory usage of the node or a container."""

    cpu_nanocores: int
    memory_bytes: int
    """The working set."""
    cpu_s: float = 0.0
    """Cumulative CPU time."""


@dataclass(frozen=True, slots=True)
class Measured:
    """The usage of a node and some of its pods over a recent window."""

    window_s: float
    node: MeasuredUsage
    runs: Mapping[Run, MeasuredUsage]
    pids: Mapping[Run, int]
    """The PID of each run's first process."""
    usage: Mapping[Run, Usage]
    """The full counters of each run."""


@dataclass(frozen=True, slots=True)
class _Seen:
    """A snapshot of all containers' counters."""

    reading: Reading
    runs: Mapping[Run, ContainerRun]
    counted: Mapping[Run, Usage]
    families: Mapping[Run, list[int]]
    """The PIDs of the runs that have no cgroup."""


class Meter:
    """Retains earlier readings, so that rates are available without waiting."""

    def __init__(
        self,
        runtime: ContainerRuntime,
        clock: Clock,
        groups: PodGroups | None = None,
        known: Known = lambda _: None,
    ) -> None:
        """`cached` returns a pod's last observed state, which saves a runtime call."""
        self._runtime = runtime
        self._known = known
        self._clock = clock
        self._groups = groups or PodGroups()
        self._readings = Readings()
        self._measuring = asyncio.Lock()

    async def measure(self, uids: AbstractSet[str]) -> Measured:
        """Measure the node and these pods."""
        async with self._measuring:
            then = self._readings.before(self._clock.monotonic_s())
            if then is None:
                then = (await self._read()).reading
            young_s = usage.WINDOW_MIN_S - (self._clock.monotonic_s() - then.at_s)
            if young_s > 0:
                await asyncio.sleep(young_s)
            seen = await self._read()
        now = seen.reading
        node = MeasuredUsage(
            usage.nanocores(now, then),
            usage.node_memory_bytes((PROC / "meminfo").read_text()),
            now.node_cpu_s,
        )
        wanted = {run: pids for run, pids in seen.families.items() if run.uid in uids}
        counted = {run: found for run, found in seen.counted.items() if run.uid in uids}
        counted |= await asyncio.to_thread(_usage_of, wanted, now.cpu_s)
        runs = {
            run: MeasuredUsage(
                usage.nanocores(now, then, run), found.working_set_bytes, now.cpu_s[run]
            )
            for run, found in counted.items()
        }
        pids = {run: seen.runs[run].pid for run in counted}
        return Measured(now.at_s - then.at_s, node, runs, pids, counted)

    async def _read(self) -> _Seen:
        """Read the counters of the node and all containers."""
        runs: dict[Run, ContainerRun] = {}
        for uid in await self._runtime.pods():
            for each in (self._known(uid) or await self._runtime.inspect(uid)).running():
                if each.pid:
                    runs[Run(uid, each.name, each.attempt)] = each
        seen = await asyncio.to_thread(self._count, runs)
        self._readings.add(seen.reading)
        return seen

    def _count(self, runs: Mapping[Run, ContainerRun]) -> _Seen:
        every = {run: self._groups.usage(each) for run, each in runs.items()}
        counted = {run: found for run, found in every.items() if found is not None}
        cpu_s = {run: found.cpu_ns / NANOS for run, found in counted.items()}
        families: dict[Run, list[int]] = {}
        if len(counted) < len(runs):
            processes = dict(_processes())
            children = usage.children_by_parent(processes)
            for run in runs.keys() - counted.keys():
                if runs[run].pid in processes:
                    pids = families[run] = list(usage.process_tree(runs[run].pid, children))
                    cpu_s[run] = sum(processes[pid].ticks for pid in pids) / TICKS_PER_S
        node_cpu_s = usage.node_cpu_ticks((PROC / "stat").read_text()) / TICKS_PER_S
        reading = Reading(self._clock.monotonic_s(), node_cpu_s, cpu_s)
        return _Seen(reading, runs, counted, families)


def _usage_of(families: Mapping[Run, list[int]], cpu_s: Mapping[Run, float]) -> dict[Run, Usage]:
    """Sum the usage of each run's processes."""
    found = {}
    for run, pids in families.items():
        held = sum(map(_memory_bytes, pids))
        found[run] = Usage(
            cpu_ns=round(cpu_s[run] * NANOS),
            memory_bytes=held,
            working_set_bytes=held,
            rss_bytes=held,
            pids=len(pids),
        )
    return found


def _processes() -> Iterator[tuple[int, Process]]:
    for pid in map(int, filter(str.isdigit, os.listdir(PROC))):
        if (stat := read_proc_file(pid, "stat")) is not None:
            yield pid, usage.process_of(stat)


def _memory_bytes(pid: int) -> int:
    """Return a process's PSS, or its RSS if it is a setuid program that denies access."""
    if (rollup := read_proc_file(pid, "smaps_rollup")) is not None:
        return usage.proportional_bytes(rollup)
    pages = (read_proc_file(pid, "statm") or "0 0").split()[1]
    return int(pages) * os.sysconf("SC_PAGE_SIZE")
