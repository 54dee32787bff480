"""The machine's memory, CPU and PID counters, and its boot ID: from /proc, or else psutil."""

import os
from functools import cache
from pathlib import Path

from pybernetes.formats import proc_files

from . import IS_LINUX
from .files import read_kernel_file

PIDS_MAX_ON_MACOS = 99_999
"""Source: XNU bsd/sys/proc_internal.h, PID_MAX."""


def meminfo() -> dict[str, int]:
    """Return the memory counters in KiB, with the names of /proc/meminfo. Raises ValueError."""
    if IS_LINUX:
        sizes = proc_files.parse_sizes(read_kernel_file(Path("/proc/meminfo")))
        if "MemTotal" not in sizes:  # as when lxcfs finds no memory controller
            raise ValueError("/proc/meminfo has no valid line for MemTotal")
        return sizes
    import psutil

    memory = psutil.virtual_memory()
    sizes = {"MemTotal": memory.total, "MemFree": memory.free, "MemAvailable": memory.available}
    return {name: size >> 10 for name, size in sizes.items()}


def cpu_stat() -> proc_files.CpuStat:
    """Return the machine's CPU time and the time of its boot. Raises ValueError."""
    if IS_LINUX:
        return proc_files.parse_cpu_stat(read_kernel_file(Path("/proc/stat")))
    import psutil

    cpu = psutil.cpu_times()
    busy_ticks = round((cpu.user + cpu.nice + cpu.system) * os.sysconf("SC_CLK_TCK"))
    return proc_files.CpuStat(busy_ticks=busy_ticks, booted_at_s=round(psutil.boot_time()))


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
    return os.process_cpu_count() or 1


@cache
def boot_id() -> str:
    """Return the kernel's boot ID, or the time of the boot if it has none (gVisor, macOS).

    Pids, start times and unflushed files do not outlast a boot.
    """
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except FileNotFoundError, PermissionError:
        return str(cpu_stat().booted_at_s)
