"""The watcher's record of each container, and its comparison with the container's limits."""

import os
import signal
from collections.abc import Collection
from contextlib import suppress

from ...spec import Spec
from ..protocol import PROCESS_NAME
from . import peaks, readings
from .peaks import PAGE_BYTES, Largest, Sample, Unseen
from .readings import Exact, Reading
from .requests import Limit, Totals, read_inherited

VFORK_FAULTS_MAX = 32
"""A fork with fewer faults is taken for a child of vfork(2), which has its parent's very memory.

Any other fork soon has more, since it must map its program's files again.
"""


class Process:
    """A descendant of one of a container's shims, or such a shim itself."""

    def __init__(self, pid: int, container: "Container", *, is_new: bool) -> None:
        self.pid = pid
        self.container = container
        self.is_new = is_new
        """Whether it was found at its start. An older process's first sample proves no peak."""
        self.cpu_ns = -1
        """Its CPU time at the latest reading."""
        self.reading: Reading | None = None
        self.was_shim = False
        """Whether its faults include those of our own set-up."""

    def is_due(self, cpu_ns: int, cpu_ns_min: int) -> bool:
        """Return whether a process whose CPU time has changed must be sampled."""
        if self.charged is None:  # it may just have executed the container's program
            return True
        return not 0 <= cpu_ns - self.cpu_ns < cpu_ns_min  # less time means a reused PID

    @property
    def charged(self) -> Sample | None:
        """The latest sample, unless the process is one of ours."""
        if self.reading is None or self.reading.is_shim:
            return None
        return self.reading.sample


class Container:
    """The processes of one container, and the evidence of its peaks."""

    def __init__(self, directory: str, spec: Spec) -> None:
        self.directory = directory
        self.spec = spec
        self.processes: dict[int, Process] = {}
        self.mount_namespace = ""
        """Set only in a shared PID namespace, whose orphans go to a process outside."""
        self.is_killed = False
        self.peak_bytes = 0
        """The highest peak that was inferred since the last `enforce`."""
        self.frees_lazily = False
        """Whether it has used MADV_FREE, after which a peak may have been reclaimable."""
        self._ceiling_bytes = 0
        """The last exact charge, plus all that can have been added since."""
        self._largest = Largest()
        self._counted_faults = 0
        """The sampled faults of exited processes, which their parents have yet to show."""
        self._largest_exited = Sample()
        self._largest_unseen = Unseen()

    @property
    def bytes_max(self) -> int:
        """An upper bound of the charge. Forks would make the sum of the samples far too high."""
        samples = filter(None, (process.charged for process in self.processes.values()))
        total_bytes = sum(sample.anonymous + sample.shared for sample in samples)
        return min(total_bytes, self._ceiling_bytes)

    def add_reading(self, process: Process, reading: Reading) -> None:
        """Account for a process's latest counters."""
        previous = process.reading
        process.reading = reading
        if reading.is_shim:
            return
        after = reading.sample
        if previous is None:
            parent = self.processes.get(reading.parent)
            process.was_shim = parent is not None and parent.charged is None
            before = Sample() if process.is_new else after._replace(anonymous=0, shared=0)
        elif previous.is_shim:
            process.was_shim = True
            before = Sample(faults=previous.sample.faults)
        else:
            before = previous.sample
        faulted_bytes = (after.faults - before.faults) * PAGE_BYTES
        grown_bytes = after.anonymous + after.shared - before.anonymous - before.shared
        self._ceiling_bytes += max(faulted_bytes, grown_bytes)
        self._largest = self._largest.including(after)
        self.peak_bytes = max(self.peak_bytes, peaks.peak_between(before, after))
        if after.child_faults > before.child_faults:
            self._add_reaped(after.child_faults - before.child_faults)
        if self.spec.pidns and not self.mount_namespace:
            self.mount_namespace = readings.mount_namespace(process.pid)

    def remove(self, process: Process) -> None:
        """Forget a process that has been reaped."""
        del self.processes[process.pid]
        if last := process.charged:
            self._counted_faults += last.faults + last.child_faults
            if process.was_shim and (inherited := read_inherited(self.directory)):
                self._counted_faults -= inherited.faults
            if last.anonymous > self._largest_exited.anonymous:
                self._largest_exited = last

    def add_exit(self, totals: Totals, *, is_first: bool) -> None:
        """Account for the first process or a command, which its shim has reaped."""
        inherited = read_inherited(self.directory)
        if inherited is None:
            return
        unseen = self._add_reaped(totals.faults - inherited.faults)
        if is_first:  # its peak may be that of any descendant, at any time
            unseen = self._largest_unseen
        peak_bytes = peaks.peak_at_exit(totals, unseen, inherited=inherited, largest=self._largest)
        self.peak_bytes = max(self.peak_bytes, peak_bytes)

    def _add_reaped(self, faults: int) -> Unseen:
        unseen = Unseen(self._largest_exited, faults=max(0, faults - self._counted_faults))
        self._counted_faults = max(0, self._counted_faults - faults)
        self._largest_exited = Sample()
        if unseen.bytes_max > self._largest_unseen.bytes_max:
            self._largest_unseen = unseen
        return unseen

    def forget_peaks(self) -> None:
        """Drop the evidence of past peaks, because it was gathered under another limit."""
        self._largest_unseen = Unseen()

    def measure(self) -> Exact:
        """Return the exact charge of the container's processes."""
        pids = [pid for pid, process in self.processes.items() if _has_own_memory(process)]
        charges = [readings.read_exact(pid) for pid in pids]
        if len(pids) > 1:
            # If a process exits meanwhile, its share of pages is counted again for its forks.
            # The lower of two readings leaves that out.
            charges = [
                min(first, readings.read_exact(pid))
                for pid, first in zip(pids, charges, strict=True)
            ]
        exact = _total(charges)
        self._ceiling_bytes = exact.anonymous + exact.shared
        self.frees_lazily |= exact.lazily_freed > 0
        return exact

    def kill(self) -> None:
        """Record an OOM kill for the shim, and kill all processes, as memory.oom.group does."""
        if not self.is_killed:
            self.is_killed = True
            # The directory may be gone, or the disk full. The container must end all the same.
            with suppress(OSError), open(self.spec.oom, "w") as file:
                file.write("oom_kill 1\n")
        for pid in self.processes:  # parents come first, and so cannot react
            stat = readings.read_stat(pid)  # it may have executed a program since its sample
            if stat is not None and stat.name != PROCESS_NAME:
                with suppress(ProcessLookupError, PermissionError):
                    os.kill(pid, signal.SIGKILL)


def enforce(limit: Limit, containers: Collection[Container]) -> None:
    """Kill one of the containers that share a limit, if they have exceeded it."""
    limit_bytes = limit.size_bytes
    alive = [container for container in containers if not container.is_killed]
    for container in alive:
        if container.peak_bytes > limit_bytes and not container.frees_lazily:
            container.measure()  # which may show that it does
            if not container.frees_lazily:
                container.kill()
                return
    volume_bytes = sum(map(readings.used_bytes, limit.volumes))
    if not alive or volume_bytes + sum(container.bytes_max for container in alive) < limit_bytes:
        return
    charges = {container: container.measure() for container in alive}
    if _charged_bytes(charges.values(), volume_bytes) >= limit_bytes:
        # The kernel too chooses the largest.
        max(alive, key=lambda victim: charges[victim].anonymous + charges[victim].shared).kill()


def usage(limit: Limit, containers: Collection[Container]) -> int:
    """Return the bytes that are charged to the limit that these containers share."""
    charges = [container.measure() for container in containers]
    return _charged_bytes(charges, sum(map(readings.used_bytes, limit.volumes)))


def _charged_bytes(charges: Collection[Exact], volume_bytes: int) -> int:
    total = _total(charges)
    return total.anonymous + max(total.shared, volume_bytes)  # the volumes' files may be mapped


def _total(charges: Collection[Exact]) -> Exact:
    return Exact(
        anonymous=sum(charge.anonymous for charge in charges),
        shared=sum(charge.shared for charge in charges),
        lazily_freed=sum(charge.lazily_freed for charge in charges),
    )


def _has_own_memory(process: Process) -> bool:
    """Return whether a process is charged, and does not use its parent's address space."""
    if process.charged is None:
        return False
    if process.charged.has_executed:
        return True
    stat = readings.read_stat(process.pid)  # it may have executed a program since its sample
    return stat is not None and (stat.has_executed or stat.minor_faults >= VFORK_FAULTS_MAX)
