"""Measures the resource usage of the node and its containers on demand.

Usage comes from each container's cgroup. Without cgroups it is summed over the process tree, which
misses commands started by `exec`. A node with --node-cpu or --node-memory reports the usage of its
pods as its own; any other node reports the whole machine's.
"""

import asyncio
import os
from collections.abc import Callable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.formats import proc_files
from pybernetes.linux.machine import cpu_stat, meminfo
from pybernetes.linux.pids import read_proc_file, read_stat
from pybernetes.primitives.dataclass import dataclass

from ..cgroups.pods import PodGroups
from ..core.node.usage import (
    NANOS,
    WINDOW_MIN_S,
    Process,
    Reading,
    Readings,
    Run,
    accumulated_cpu_s,
    children_by_parent,
    nanocores,
    node_memory_bytes,
    process_tree,
)
from ..core.pods.observed import ContainerRun, Observed
from ..core.resources.files import Usage, total
from ..runtime.protocol import ContainerRuntime

PROC: Final = Path("/proc")
TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")

ObservedLookup = Callable[[str], Observed | None]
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
class Measurement:
    """The usage of a node and some of its pods over a recent window."""

    window_s: float
    node: MeasuredUsage
    runs: Mapping[Run, MeasuredUsage]
    pids: Mapping[Run, int]
    """The PID of each run's first process."""
    usage: Mapping[Run, Usage]
    """The full counters of each run."""


@dataclass(frozen=True, slots=True)
class _Snapshot:
    """A snapshot of all containers' counters."""

    reading: Reading
    runs: Mapping[Run, ContainerRun]
    cgroup_usage: Mapping[Run, Usage]
    process_trees: Mapping[Run, list[int]]
    """The PIDs of the runs that have no cgroup."""


class Meter:
    """Retains earlier readings, so that rates are available without waiting."""

    def __init__(
        self,
        runtime: ContainerRuntime,
        clock: Clock,
        groups: PodGroups | None = None,
        cached: ObservedLookup = lambda _: None,
    ) -> None:
        """`cached` returns a pod's last observed state, which saves a runtime call."""
        self._runtime = runtime
        self._last_observed = cached
        self._clock = clock
        self._cgroups = groups or PodGroups()
        self._readings = Readings()
        self._measuring = asyncio.Lock()
        self._latest_reading = Reading(at_s=0.0, node_cpu_s=0.0, cpu_s={})

    async def measure(self, uids: AbstractSet[str]) -> Measurement:
        """Measure the node and these pods."""
        async with self._measuring:
            # The baseline for the rates is a recent reading, if there is one.
            previous = self._readings.before(self._clock.monotonic_s())
            if previous is None:
                previous = (await self._take_snapshot()).reading
            wait_s = WINDOW_MIN_S - (self._clock.monotonic_s() - previous.at_s)
            if wait_s > 0:
                await asyncio.sleep(wait_s)
            snapshot = await self._take_snapshot()
        current = snapshot.reading
        memory_bytes = node_memory_bytes(meminfo())
        if self._cgroups.size.memory_bytes:
            memory_bytes = await asyncio.to_thread(self._memory_of_pods, snapshot)
        node = MeasuredUsage(
            cpu_nanocores=nanocores(current, previous),
            memory_bytes=memory_bytes,
            cpu_s=current.node_cpu_s,
        )
        trees = {run: pids for run, pids in snapshot.process_trees.items() if run.uid in uids}
        usage_by_run = {
            run: run_usage for run, run_usage in snapshot.cgroup_usage.items() if run.uid in uids
        }
        usage_by_run |= await asyncio.to_thread(_usage_of_trees, trees, current.cpu_s)
        runs = {
            run: MeasuredUsage(
                cpu_nanocores=nanocores(current, previous, run),
                memory_bytes=run_usage.working_set_bytes,
                cpu_s=current.cpu_s[run],
            )
            for run, run_usage in usage_by_run.items()
        }
        pids = {run: snapshot.runs[run].pid for run in usage_by_run}
        return Measurement(
            window_s=current.at_s - previous.at_s,
            node=node,
            runs=runs,
            pids=pids,
            usage=usage_by_run,
        )

    def cgroup_usage(self) -> Usage | None:
        """Return the usage of the cgroup of all pods; None if they are not in one."""
        return self._cgroups.usage_of_all() if self._runtime.uses_pod_cgroups else None

    def _memory_of_pods(self, snapshot: _Snapshot) -> int:
        trees = _usage_of_trees(snapshot.process_trees, snapshot.reading.cpu_s)
        pods = self.cgroup_usage() or total({**snapshot.cgroup_usage, **trees}.values())
        return pods.working_set_bytes

    def _node_cpu_s(self, cpu_s: Mapping[Run, float]) -> float:
        """Return the node's cumulative CPU time, given the CPU time of each run."""
        if not self._cgroups.size.cpu_milli:
            return cpu_stat().busy_ticks / TICKS_PER_S
        pods = self.cgroup_usage()
        return pods.cpu_ns / NANOS if pods else accumulated_cpu_s(self._latest_reading, cpu_s)

    async def _take_snapshot(self) -> _Snapshot:
        """Read the counters of the node and all containers."""
        runs: dict[Run, ContainerRun] = {}
        for uid in await self._runtime.pods():
            observed = self._last_observed(uid) or await self._runtime.inspect(uid)
            for container in observed.running():
                if container.pid:
                    runs[Run(uid, container.name, container.attempt)] = container
        snapshot = await asyncio.to_thread(self._read_counters, runs)
        self._readings.add(snapshot.reading)
        return snapshot

    def _read_counters(self, runs: Mapping[Run, ContainerRun]) -> _Snapshot:
        """Read each run's counters from its cgroup, or else from its processes. Blocks."""
        all_usage = {run: self._cgroups.usage(container) for run, container in runs.items()}
        cgroup_usage = {
            run: run_usage for run, run_usage in all_usage.items() if run_usage is not None
        }
        cpu_s = {run: run_usage.cpu_ns / NANOS for run, run_usage in cgroup_usage.items()}
        process_trees: dict[Run, list[int]] = {}
        if len(cgroup_usage) < len(runs):
            processes = dict(_processes())
            children = children_by_parent(processes)
            for run in runs.keys() - cgroup_usage.keys():
                if runs[run].pid in processes:
                    pids = list(process_tree(runs[run].pid, children))
                    process_trees[run] = pids
                    cpu_s[run] = sum(processes[pid].ticks for pid in pids) / TICKS_PER_S
        self._latest_reading = Reading(self._clock.monotonic_s(), self._node_cpu_s(cpu_s), cpu_s)
        return _Snapshot(self._latest_reading, runs, cgroup_usage, process_trees)


def _usage_of_trees(
    process_trees: Mapping[Run, list[int]], cpu_s: Mapping[Run, float]
) -> dict[Run, Usage]:
    """Sum the usage of each run's processes."""
    by_run = {}
    for run, pids in process_trees.items():
        used_bytes = sum(map(_memory_bytes, pids))
        by_run[run] = Usage(
            cpu_ns=round(cpu_s[run] * NANOS),
            memory_bytes=used_bytes,
            working_set_bytes=used_bytes,
            rss_bytes=used_bytes,
            pids=len(pids),
        )
    return by_run


def _processes() -> Iterator[tuple[int, Process]]:
    for pid in map(int, filter(str.isdigit, os.listdir(PROC))):
        if stat := read_stat(pid):
            yield pid, Process(parent=stat.parent, ticks=stat.cpu_ticks + stat.children_cpu_ticks)


def _memory_bytes(pid: int) -> int:
    """Return a process's PSS, or its RSS if it is a setuid program that denies access."""
    if (rollup := read_proc_file(pid, "smaps_rollup")) is not None:
        return proc_files.parse_sizes(rollup).get("Pss", 0) << 10
    resident_pages = (read_proc_file(pid, "statm") or "0 0").split()[1]
    return int(resident_pages) * os.sysconf("SC_PAGE_SIZE")
