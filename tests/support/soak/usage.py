"""Measures the memory and file descriptors of a cluster's processes, and its directories."""

import os
from contextlib import suppress
from pathlib import Path

from pybernetes.cluster import run_dir
from pybernetes.cluster.log_file import SIZE_BYTES_MAX
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations import faults

from .judge import DESCRIPTORS, DISK, MEMORY

LOGS = "logs"


def pids(spec: ClusterSpec) -> dict[str, int]:
    """Return the pid of each process; 0 for one that is down."""
    return {
        name: (
            run_dir.locked_by(spec.run)
            if name == faults.SUPERVISOR
            else run_dir.pid_of(spec.run, name)
        )
        or 0
        for name in faults.targets(spec)
    }


def measure(spec: ClusterSpec) -> dict[tuple[str, str], float]:
    """Return the current values by (process or directory, measure). Raises OSError."""
    samples: dict[tuple[str, str], float] = {}
    for name, pid in pids(spec).items():
        samples[name, MEMORY] = _anonymous_mib(pid)
        samples[name, DESCRIPTORS] = len(list(Path(f"/proc/{pid}/fd").iterdir()))
    for directory in sorted(spec.data_dir.iterdir()):
        if directory.is_dir() and directory.name != LOGS:
            samples[f"{directory.name}/", DISK] = _bytes_below(directory) / 2**20
    return samples


def check_logs(spec: ClusterSpec) -> None:
    """Assert that logs are rotated: they grow for hours before they reach their limit."""
    for path in (spec.data_dir / LOGS).iterdir():
        with suppress(FileNotFoundError):
            assert path.stat().st_size < 2 * SIZE_BYTES_MAX, f"{path} is not rotated"


def _anonymous_mib(pid: int) -> float:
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
