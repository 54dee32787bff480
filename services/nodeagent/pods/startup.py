"""Decides when a container without probes has finished starting and can be reported ready.

A program that fails at once is running for a few milliseconds. Reporting it ready would let a
rollout continue. So a new container becomes ready when all its threads are blocked, as those of a
server that waits for requests are, or when it has been busy for a second.
"""

import asyncio
import os
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from pybernetes.linux.pids import read_proc_file, read_stat

from ..core.pods.probes import RELIST_S

BUSY_MAX_S: Final = RELIST_S
"""How long a busy container counts as starting."""
EXITED_MAX_S: Final = 5.0
"""How long a runtime may take to report an exit; after that, the pid was not the container's."""
POLL_MIN_S = 0.002
POLL_MAX_S = 0.02
# The state letters of /proc/PID/stat; Z is a zombie, and X is dead.
SLEEPING: Final = "S"
EXITED: Final = frozenset("ZX")


async def wait_until_started(pid: int) -> None:
    """Return when the container whose main process is `pid` has finished starting."""
    loop = asyncio.get_running_loop()
    started_s = loop.time()
    pause_s = POLL_MIN_S
    was_idle = False
    while True:
        state = _state(pid, thread=pid)  # the main thread
        is_idle = state == SLEEPING and all(other == SLEEPING for other in _thread_states(pid))
        # require two idle scans: one scan can miss a child that starts or exits
        if is_idle and was_idle:
            return
        # A container that has exited must not look ready, so wait for the runtime to report the
        # exit.
        if loop.time() - started_s > (EXITED_MAX_S if state in EXITED else BUSY_MAX_S):
            return
        was_idle = is_idle
        await asyncio.sleep(POLL_MIN_S if is_idle else pause_s)
        pause_s = min(2 * pause_s, POLL_MAX_S)


def _thread_states(root: int) -> Iterator[str]:
    """Yield the scheduler state of every live thread of a process and of its descendants."""
    pids = [root]
    while pids:
        pid = pids.pop()
        with suppress(FileNotFoundError, ProcessLookupError):  # the process has just exited
            for thread in map(int, os.listdir(f"/proc/{pid}/task")):
                if (state := _state(pid, thread)) not in EXITED:
                    yield state
                pids += map(int, (read_proc_file(pid, f"task/{thread}/children") or "").split())


def _state(pid: int, thread: int) -> str:
    """Return a thread's state letter; X if it is gone."""
    stat = read_stat(pid, thread)
    return stat.state if stat else "X"
