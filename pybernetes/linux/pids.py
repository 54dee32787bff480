"""Processes by pid: detects pid reuse and waits for exit.

asyncio is imported lazily, because short commands do not need it.
"""

import os
import signal
from pathlib import Path
from typing import Final

PIDFD_OPEN: Final = 434
"""The syscall number, which is the same on every architecture."""


def read_proc_file(pid: int, name: str) -> str | None:
    """Read a file of /proc/PID, such as `stat`; None if the process is gone or access is denied.

    Files such as `smaps_rollup` need ptrace permission, which setuid programs deny.
    """
    try:
        return os.fsdecode(Path(f"/proc/{pid}/{name}").read_bytes())
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None


def start_time(pid: int) -> str | None:
    """Return the kernel's start time of a process, in ticks since boot; None if it has exited.

    Pid and start time together identify a process until the next reboot.
    """
    stat = read_proc_file(pid, "stat")
    if stat is None:
        return None
    state, *rest = stat.rpartition(")")[2].split()
    return None if state == "Z" else rest[18]


def thread_states(pid: int) -> set[str]:
    """Return the states of a process's threads as in proc(5): R, S, D, T, t or Z."""
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except (FileNotFoundError, ProcessLookupError):
        return set()
    stats = (read_proc_file(pid, f"task/{thread}/stat") for thread in threads)
    return {stat.rpartition(")")[2].split()[0] for stat in stats if stat}


def pidfd_open(pid: int) -> int:
    """Return a descriptor that becomes readable when the process exits. Raises OSError.

    Pythons that were built for old systems, such as uv's and conda's, lack os.pidfd_open.
    """
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    from .libc import checked, libc

    return checked(libc.syscall(PIDFD_OPEN, pid, 0))


async def gone(pid: int) -> None:
    """Wait until a process exits; return at once if it does not exist."""
    try:
        descriptor = pidfd_open(pid)
    except ProcessLookupError:
        return
    import asyncio

    loop = asyncio.get_running_loop()
    exited = asyncio.Event()
    loop.add_reader(descriptor, exited.set)
    try:
        await exited.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)


async def terminate(pid: int, grace_s: float) -> None:
    """Send SIGTERM, then SIGKILL after `grace_s` seconds; return when the process has exited."""
    import asyncio

    for number, wait_s in ((signal.SIGTERM, grace_s), (signal.SIGKILL, None)):
        try:
            os.kill(pid, number)
            async with asyncio.timeout(wait_s):
                await gone(pid)
        except ProcessLookupError:
            return
        except TimeoutError:
            continue
        return
