"""Ends the processes that outlive a container's first one, where no PID namespace does that.

This runs in the shim, the parent process of a container. It adopts its descendants that lose their
parents, so it also finds those that have left their process group. gVisor lacks that adoption.
"""

import os
import signal
import time
from collections.abc import Sequence
from contextlib import suppress

POLL_S = 0.01
POLLS_MAX = 200
"""The wait for killed processes has a limit, since one that has become another user may survive."""


def reap(*, except_pid: int = 0) -> bool:
    """Reap the children that have exited; return whether any child is left."""
    while True:
        try:
            exited = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return False
        if exited is None or exited.si_pid == except_pid:
            return True
        with suppress(ChildProcessError):  # the handler of SIGCHLD has reaped it meanwhile
            os.waitpid(exited.si_pid, 0)


def kill(*, process_group: int, cgroups: Sequence[str]) -> None:
    """Kill a process group, this process's children, and the members of a container's cgroups."""
    _kill(-process_group)
    _kill_children()
    if cgroups:
        _kill_listed(cgroups[0])  # each hierarchy has the same members


def end_descendants() -> None:
    """Kill and reap all descendants, one generation at a time."""
    for _ in range(POLLS_MAX):
        if not reap():
            return
        _kill_children()
        time.sleep(POLL_S)


def _kill_children() -> None:
    _kill_listed(f"/proc/self/task/{os.getpid()}/children")


def _kill_listed(path: str) -> None:
    with suppress(OSError), open(path) as file:  # a cgroup may be gone
        for pid in map(int, file.read().split()):
            if pid != 0:  # a cgroup lists a process of another PID namespace as 0
                _kill(pid)


def _kill(pid: int) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.kill(pid, signal.SIGKILL)
