"""Processes by pid: detects pid reuse and waits for exit.

asyncio is imported lazily, because short commands do not need it.
"""

import errno
import os
import select
import signal
import sys
from contextlib import suppress
from typing import Final, Literal

from pybernetes.formats import proc_files

from . import IS_LINUX

PIDFD_OPEN: Final = 434
"""The syscall number, which is the same on every architecture."""
POLL_INTERVAL_MS_MAX: Final = 200
"""Without pidfds, how late the exit of a process that is not a child may be noticed."""


def read_proc_file(pid: int | Literal["self"], name: str) -> str | None:
    """Read a file of /proc/PID, such as `stat`; None if the process is gone or access is denied.

    Files such as `smaps_rollup` need ptrace permission, which setuid programs deny.
    """
    try:
        with open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:
            return os.fsdecode(file.readall())
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return None


def read_stat(pid: int, thread: int | None = None) -> proc_files.Stat | None:
    """Return the `stat` of a process, or of one of its threads; None if that is gone."""
    name = "stat" if thread is None else f"task/{thread}/stat"
    return proc_files.parse_stat(read_proc_file(pid, name) or "")


def read_status(pid: int | Literal["self"], thread: int | None = None) -> dict[str, str]:
    """Return the `status` of a process, or of one of its threads; empty if that is gone."""
    name = "status" if thread is None else f"task/{thread}/status"
    return proc_files.parse_status(read_proc_file(pid, name) or "")


def read_cgroups(pid: int | Literal["self"]) -> dict[str, str]:
    """Return a process's cgroup for each controller, and for `proc_files.CGROUP_V2`."""
    return proc_files.parse_cgroups(read_proc_file(pid, "cgroup") or "")


def start_time(pid: int) -> str | None:
    """Return the kernel's start time of a process, in ticks since boot; None if it has exited.

    Pid and start time together identify a process until the next reboot.
    """
    if not IS_LINUX:
        identity, _ = _identity_and_state(pid)
        return identity
    stat = read_stat(pid)
    return None if stat is None or stat.state == "Z" else str(stat.start_ticks)


def is_killed(pid: int) -> bool:
    """Return whether a process has got a fatal signal, and is not yet reaped. False on macOS."""
    status = read_status(pid)

    def mask(name: str) -> int:
        return int(status.get(name, "0"), 16)

    # The kernel leaves a fatal signal pending, and never queues one that would be ignored.
    stop_mask = 1 << (signal.SIGSTOP - 1)
    survivable = mask("SigCgt") | mask("SigBlk") | stop_mask
    return bool(mask("ShdPnd") & ~survivable)


def thread_states(pid: int) -> set[str]:
    """Return the states of a process's threads as in proc(5): R, S, D, T, t or Z."""
    if not IS_LINUX:
        _, state = _identity_and_state(pid)
        return {state} if state else set()
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except FileNotFoundError, ProcessLookupError, PermissionError:  # the last with `hidepid`
        return set()
    stats = (read_stat(pid, int(thread)) for thread in threads)
    return {stat.state for stat in stats if stat}


def _identity_and_state(pid: int) -> tuple[str | None, str]:
    """Return a stand-in for a process's start time, and its state letter, without /proc.

    The stand-in is None once the process has exited, and the state is "" once it has been reaped.
    macOS does not tell a sleeping process from a running one, so both are "R".
    """
    import psutil

    try:
        process = psutil.Process(pid)
        state = {"zombie": "Z", "stopped": "T"}.get(process.status(), "R")
    except psutil.NoSuchProcess as error:
        is_zombie = isinstance(error, psutil.ZombieProcess)
        return None, ("Z" if is_zombie else "")
    # psutil hashes the pid and the kernel's start time. `create_time()` would not do, because its
    # result changes when the clock is set.
    identity = None if state == "Z" else str(hash(process))
    return identity, state


def tree_cpu_ticks(pid: int) -> int:
    """Return the CPU time of a process and its descendants in clock ticks, without /proc.

    The result is 0 if any of them exits meanwhile or cannot be inspected.
    """
    import psutil

    try:
        root = psutil.Process(pid)
        tree = [root, *root.children(recursive=True)]
        cpu_s = sum(sum(process.cpu_times()[:2]) for process in tree)  # user and system time
        return round(cpu_s * os.sysconf("SC_CLK_TCK"))
    except psutil.NoSuchProcess, psutil.AccessDenied:
        return 0


def exit_descriptor(pid: int) -> int:
    """Return a descriptor that becomes readable when the process exits. Raises OSError.

    The caller closes it. A child is not reaped.
    """
    try:
        return pidfd_open(pid)
    except OSError as error:
        if error.errno not in (errno.ENOSYS, errno.EPERM):  # gVisor, or a seccomp filter
            raise
    return _watch_in_thread(pid)


def pidfd_open(pid: int) -> int:
    """Return a pidfd, also in Pythons that lack `os.pidfd_open`, such as uv's and conda's."""
    if sys.platform != "linux":
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    from .libc import checked, libc

    return checked(libc.syscall(PIDFD_OPEN, pid, 0))


def _watch_in_thread(pid: int) -> int:
    """Return a pipe to which a thread writes when the process exits.

    The thread takes no locks, so the caller may still fork.
    """
    import threading

    # gVisor lists no threads of a child that has exited, although it is not reaped yet.
    if not thread_states(pid) and not _is_child(pid):
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    started = start_time(pid)
    read_end, write_end = os.pipe()

    def is_running() -> bool:
        if current_start := start_time(pid):
            return current_start == started  # otherwise, the pid has been reused
        # The main thread has exited, but other threads may still hold files open.
        return bool(thread_states(pid) - {"Z", "X"})  # any that is neither a zombie nor dead

    def watch() -> None:
        try:
            os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)  # leaves the child unreaped
        except ChildProcessError:
            # It is not our child. Poll until it exits, or the caller closes its end of the pipe.
            pipe_poll = select.poll()
            wait_ms = 1
            pipe_poll.register(write_end, select.POLLERR)
            while is_running() and not pipe_poll.poll(wait_ms):
                wait_ms = min(2 * wait_ms, POLL_INTERVAL_MS_MAX)
        with suppress(BrokenPipeError):
            os.write(write_end, b".")  # closing is not enough: forks have copies
        os.close(write_end)

    threading.Thread(target=watch, name=f"exit of {pid}", daemon=True).start()
    return read_end


def _is_child(pid: int) -> bool:
    """Return whether a process is our child, even one that has exited but is not reaped."""
    try:
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT | os.WNOHANG)
    except ChildProcessError:
        return False
    return True


def wait_gone(pid: int, timeout_s: float) -> bool:
    """Block until a process has exited; return False on timeout."""
    try:
        descriptor = exit_descriptor(pid)
    except ProcessLookupError:
        return True
    try:
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        return bool(poll.poll(max(0.0, timeout_s) * 1000))
    finally:
        os.close(descriptor)


async def wait_until_gone(pid: int) -> None:
    """Wait until a process exits; return at once if it does not exist."""
    try:
        descriptor = exit_descriptor(pid)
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

    for signal_number, wait_s in ((signal.SIGTERM, grace_s), (signal.SIGKILL, None)):
        try:
            os.kill(pid, signal_number)
            async with asyncio.timeout(wait_s):
                await wait_until_gone(pid)
        except ProcessLookupError:
            return
        except TimeoutError:
            continue
        return
