"""Ends the processes that outlive a container's first one, where no PID namespace does that.

A shim adopts its descendants that lose their parents, so it also finds those that have left their
process group. gVisor lacks that.
"""

import os
import signal
import time
from collections.abc import Sequence
from contextlib import suppress

POLL_S, POLLS_MAX = 0.01, 200
"""How long to wait for killed processes, since one that has become another user may survive."""


def reap(but: int = 0) -> bool:
    """Reap the children that have exited, except one; return whether any is left."""
    try:
        while (child := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)) is not None:
            if child.si_pid == but:
                break
            with suppress(ChildProcessError):  # a signal's handler has interrupted this
                os.waitpid(child.si_pid, 0)
    except ChildProcessError:
        return False
    return True


def kill(group: int, cgroups: Sequence[str] = ()) -> None:
    """Kill a process group, this process's children, and the members of a cgroup."""
    pids = [-group] if group else []
    for path in (f"/proc/self/task/{os.getpid()}/children", *cgroups[:1]):
        with suppress(OSError), open(path) as file:  # the cgroup may be gone
            pids += map(int, file.read().split())
    for pid in filter(None, pids):  # 0: a process in another PID namespace
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal.SIGKILL)


def end() -> None:
    """Kill and reap all descendants, one generation at a time."""
    for _ in range(POLLS_MAX):
        if not reap():
            return
        kill(0)
        time.sleep(POLL_S)
