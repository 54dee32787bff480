"""The number of the API server's worker processes: its limit, and the choice for `--workers 0`."""

import os
import sys
from pathlib import Path
from typing import Final

WORKERS_MAX: Final = 64
AUTOMATIC_MAX: Final = 4
"""The most workers that `--workers 0` chooses.

With more, the store limits the rate of writes: it sends each write to every worker.
"""
CPU_MAX: Final = Path("/sys/fs/cgroup/cpu.max")
"""The CPU limit, if this process runs in a container."""


def automatic() -> int:
    """Return the number of workers for this machine."""
    if sys.platform != "linux":
        return 1
    return for_cpus(len(os.sched_getaffinity(0)), CPU_MAX.read_text() if CPU_MAX.exists() else "")


def for_cpus(cpus: int, cpu_max: str) -> int:
    """Return half of the usable CPUs; the store and the other components need the rest."""
    # `cpu_max` is the text of CPU_MAX: "200000 100000" for two CPUs, "max 100000" for no limit.
    quota_us, _, period_us = cpu_max.partition(" ")
    if quota_us.isdigit():
        cpus = min(cpus, int(quota_us) // int(period_us))
    return max(1, min(cpus // 2, AUTOMATIC_MAX))
