"""Kills exec processes inside containers, for which CRI has no call.

An exec process is in the container's mount namespace, while its parent is not.
"""

import os
import signal
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from pybernetes.linux.pids import read_stat

from ..container_process import send_signal

TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def now_ticks() -> int:
    """Return the current time in the unit of process start times: ticks since boot."""
    return int(time.clock_gettime(time.CLOCK_BOOTTIME) * TICKS_PER_S)


def kill_command(
    container_id: str, first_pid: int, command: Sequence[str], since_ticks: int
) -> None:
    """Kill an exec process in a container, together with its process group.

    The process is recognized by its arguments and its start time. `first_pid` is the container's
    first process. Blocks for milliseconds.
    """
    mounts = _mount_namespace(first_pid)
    inside = {pid for pid in _pids() if mounts and _mount_namespace(pid) == mounts}
    for pid in sorted(inside - {first_pid}):
        with suppress(OSError):  # the process has exited
            argv = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[:-1]
            # Compare only the arguments, at the end of argv. For a script, the command `run a b`
            # appears as `/bin/sh /bin/run a b`.
            arguments = argv[-len(command) :][1:]
            matches = arguments == [os.fsencode(word) for word in command[1:]]
            stat = read_stat(pid)
            is_new_exec = stat and stat.parent not in inside and stat.start_ticks >= since_ticks
            if is_new_exec and matches:
                send_signal(pid, container_id, signal.SIGKILL, to_group=True)
                return


def _pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdecimal()]


def _mount_namespace(pid: int) -> str:
    """Return a process's mount namespace; empty if the process has exited."""
    try:
        return os.readlink(f"/proc/{pid}/ns/mnt")
    except OSError:
        return ""
