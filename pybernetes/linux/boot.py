"""Identifies the current boot, since pids, start times and unflushed files do not outlast it."""

from functools import cache
from pathlib import Path

from .machine import cpu_stat


@cache
def boot_id() -> str:
    """Return the kernel's boot ID, or the time of the boot if it has none (gVisor, macOS)."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except (FileNotFoundError, PermissionError):
        return cpu_stat().partition("\nbtime ")[2].split()[0]
