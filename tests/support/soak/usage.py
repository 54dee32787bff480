"""Measures the memory and file descriptors of a cluster's processes, and its directories."""

import os
from contextlib import suppress
from pathlib import Path

from pybernetes.cluster import run_dir
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations.faults import service_faults

MEMORY = "memory MiB"
DESCRIPTORS = "descriptors"
DISK = "disk MiB"
UNMEASURED = ("logs", "images")
"""Directories that grow for a long time before rotation or garbage collection."""


def pids(spec: ClusterSpec) -> dict[str, int]:
    """Return the pid of each process; 0 for one that is down."""
    return {name: _pid_of(spec, name) or 0 for name in service_faults.targets(spec)}


def _pid_of(spec: ClusterSpec, name: str) -> int | None:
    if name == service_faults.SUPERVISOR:
        return run_dir.supervisor_pid(spec.run)
    return run_dir.pid_of(spec.run, name)


class Meter:
    """Measures a set of processes repeatedly. Raises OSError if one has exited."""

    def __init__(self, pids: dict[str, int]) -> None:
        self._pids = pids
        self._open = {name: _descriptors(pid) for name, pid in pids.items()}

    def measure(self) -> dict[tuple[str, str], float]:
        """Return the current values by (process, measure).

        A descriptor counts only if it was also open the last time. That leaves out those of
        running probes, whose number depends on the load of the host.
        """
        samples: dict[tuple[str, str], float] = {}
        for name, pid in self._pids.items():
            before = self._open[name]
            self._open[name] = _descriptors(pid)
            samples[name, MEMORY] = anonymous_mib(pid)
            samples[name, DESCRIPTORS] = len(before & self._open[name])
        return samples


def disk(spec: ClusterSpec) -> dict[tuple[str, str], float]:
    """Return the current sizes by (directory, measure)."""
    return {
        (f"{directory.name}/", DISK): _bytes_below(directory) / 2**20
        for directory in sorted(spec.data_dir.iterdir())
        if directory.is_dir() and directory.name not in UNMEASURED
    }


def _descriptors(pid: int) -> set[tuple[str, Path]]:
    """Return the number and target of each descriptor; a pipe's or socket's target is unique."""
    descriptors = set()
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # it was closed concurrently
            descriptors.add((link.name, link.readlink()))
    return descriptors


def anonymous_mib(pid: int) -> float:
    """Return anonymous memory in MiB.

    Unlike PSS, it does not grow with copy-on-write after a fork.
    """
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return (
        sum(int(line.split()[1]) for line in lines if line.startswith(("RssAnon", "VmSwap"))) / 1024
    )


def _bytes_below(directory: Path) -> int:
    size = 0
    for parent, directories, files in os.walk(directory):
        for name in (*directories, *files):
            with suppress(FileNotFoundError):  # the file was deleted concurrently
                size += Path(parent, name).lstat().st_size
    return size
