"""Kills exec processes inside containers, for which CRI has no call.

An exec process is in the container's mount namespace, while its parent is not.
"""

import os
import signal
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from pybernetes.linux.pids import start_time

from ..container_process import send_signal

TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def now_ticks() -> int:
    """Return the current time in the unit of process start times: ticks since boot."""
    return int(time.clock_gettime(time.CLOCK_BOOTTIME) * TICKS_PER_S)


def kill_command(id: str, container: int, command: Sequence[str], since_ticks: int) -> None:
    """Kill an exec process in a container, together with its process group.

    `container` is the PID of the first process of container `id`. Blocks for milliseconds.
    """
    mounts = _mount_namespace(container)
    inside = {pid for pid in _pids() if mounts and _mount_namespace(pid) == mounts}
    for pid in sorted(inside - {container}):
        with suppress(OSError):  # the process has exited
            argv = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[:-1]
            matches = argv[-len(command) :][1:] == [os.fsencode(each) for each in command[1:]]
            if _parent(pid) not in inside and matches and int(start_time(pid) or 0) >= since_ticks:
                send_signal(pid, id, signal.SIGKILL, to_group=True)
                return


def _pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdecimal()]


def _mount_namespace(pid: int) -> str:
    """Return a process's mount namespace; empty if the process has exited."""
    try:
        return os.readlink(f"/proc/{pid}/ns/mnt")
    except OSError:
        return ""


def _parent(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
