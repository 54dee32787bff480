"""Identifies the current boot, since pids, start times and unflushed files do not outlast it."""

from functools import cache
from pathlib import Path


@cache
def boot_id() -> str:
    """Return the kernel's boot ID, or the time of the boot if it has none, as in gVisor."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except (FileNotFoundError, PermissionError):
        return Path("/proc/stat").read_text().partition("\nbtime ")[2].split()[0]
