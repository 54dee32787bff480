"""Ends the processes that outlive a container's main process, where no PID namespace does that.

The shim is a subreaper: its orphaned descendants become its children. So it finds even the
processes that have left the container's process group, except under gVisor, which lacks that
adoption.
"""

import fcntl
import os
import signal
import time
from collections.abc import Sequence
from contextlib import suppress

from pybernetes.linux import is_gvisor

F_SETSIG = 10
POLL_S = 0.01
POLLS_MAX = 200
"""Limits the wait for killed processes: a process that has switched users may be unkillable."""


def reap(*, except_pid: int = 0) -> bool:
    """Reap the children that have exited; return whether any child is left.

    The child `except_pid` is left for the caller, who needs its exit status. Reaping stops there.
    """
    while True:
        try:
            # WNOWAIT only looks at an exited child, without reaping it.
            exited = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return False
        if exited is None or exited.si_pid == except_pid:
            return True
        with suppress(ChildProcessError):  # the handler of SIGCHLD has reaped it meanwhile
            os.waitpid(exited.si_pid, 0)


def kill(*, process_group: int, cgroups: Sequence[str]) -> None:
    """Kill a process group, this process's children, and the members of a container's cgroups.

    `cgroups` are the paths of the container's `cgroup.procs` files.
    """
    _kill(-process_group)
    _kill_children()
    if cgroups:
        _kill_listed(cgroups[0])  # each hierarchy has the same members


def tie_to_descriptors(process_group: int) -> tuple[int, int]:
    """Have the kernel kill a process group when either of the returned descriptors is closed.

    A shim that keeps both open thus takes the group with it, even if it gets SIGKILL. They are the
    ends of a pipe, and each asks for SIGKILL in place of SIGIO when the other end is closed.

    Under gVisor, the descriptors do nothing, and only the first process dies with the shim.
    """
    ends = os.pipe()
    if is_gvisor():  # it would send the signal at once
        return ends
    with suppress(ProcessLookupError):  # the process has exited already
        for end in ends:
            fcntl.fcntl(end, fcntl.F_SETOWN, -process_group)
            fcntl.fcntl(end, F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(end, fcntl.F_SETFL, os.O_ASYNC)
    return ends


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
