"""The machine's memory, CPU and PID counters, and its boot ID: from /proc, or else psutil."""

import os
import sys
from functools import cache
from pathlib import Path

from . import IS_LINUX
from .files import read_kernel_file

PIDS_MAX_ON_MACOS = 99_999
"""Source: XNU bsd/sys/proc_internal.h, PID_MAX."""


def meminfo() -> str:
    """Return the memory counters, in the format of /proc/meminfo."""
    if IS_LINUX:
        return read_kernel_file(Path("/proc/meminfo"))
    import psutil

    memory = psutil.virtual_memory()
    sizes = {"MemTotal": memory.total, "MemFree": memory.free, "MemAvailable": memory.available}
    return "".join(f"{name}: {size >> 10} kB\n" for name, size in sizes.items())


def cpu_stat() -> str:
    """Return the CPU times and the boot time, in the format of /proc/stat."""
    if IS_LINUX:
        return read_kernel_file(Path("/proc/stat"))
    import psutil

    cpu = psutil.cpu_times()
    ticks_per_s = os.sysconf("SC_CLK_TCK")
    ticks = " ".join(
        f"{seconds * ticks_per_s:.0f}" for seconds in (cpu.user, cpu.nice, cpu.system, cpu.idle)
    )
    return f"cpu {ticks} 0\nbtime {psutil.boot_time():.0f}\n"


def pid_usage() -> tuple[int, int | None]:
    """Return the number of pids in use, and their limit; None if the kernel reports none."""
    if IS_LINUX:
        # The fourth field of /proc/loadavg is RUNNABLE/TOTAL.
        used = read_kernel_file(Path("/proc/loadavg")).split()[3].partition("/")[2]
        try:
            return int(used), int(read_kernel_file(Path("/proc/sys/kernel/pid_max"))) or None
        except OSError:  # as in gVisor
            return int(used), None
    import psutil

    return len(psutil.pids()), PIDS_MAX_ON_MACOS


def usable_cpus() -> int:
    """Return the number of CPUs that this process may run on."""
    if sys.platform == "linux":
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def is_gvisor() -> bool:
    """Return whether this process runs in a gVisor sandbox, whose kernel is called the Sentry."""
    return os.path.exists("/proc/sentry-meminfo")


@cache
def boot_id() -> str:
    """Return the kernel's boot ID, or the time of the boot if it has none (gVisor, macOS).

    Pids, start times and unflushed files do not outlast a boot.
    """
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except (FileNotFoundError, PermissionError):
        return cpu_stat().partition("\nbtime ")[2].split()[0]
