"""A snapshot of all processes, and signals that cannot hit a later process with the same pid."""

import errno
import os
import signal
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from . import IS_LINUX, apparmor_labels, pids

CUT_OFF: Final = "..."
"""The end of a `process_title` that did not fit."""
PIDFD_SEND_SIGNAL: Final = 424
"""The syscall number, which is the same on every architecture."""


class Entry(NamedTuple):
    """A process that has not exited."""

    name: str
    parent: int
    started: str
    """As `pids.start_time` returns it."""


def arguments() -> dict[int, list[str]]:
    """Return the command line of each process, by pid."""
    if IS_LINUX:
        all_pids: Iterable[int] = map(int, filter(str.isdecimal, os.listdir("/proc")))
    else:
        import psutil

        all_pids = psutil.pids()
    return {pid: arguments_of(pid) for pid in all_pids}


def arguments_of(pid: int) -> list[str]:
    """Return a command line without the padding of a title; empty if it cannot be read."""
    if IS_LINUX:
        text = (pids.read_proc_file(pid, "cmdline") or "").rstrip("\0")
        return text.split("\0") if text else []
    import psutil

    try:
        return psutil.Process(pid).cmdline()
    except psutil.Error:
        return []


def user_of(pid: int) -> int | None:
    """Return the real user ID of a process; None if it has exited."""
    if IS_LINUX:
        ids = pids.read_status(pid).get("Uid")
        return int(ids.split()[0]) if ids else None
    import psutil

    try:
        return psutil.Process(pid).uids().real
    except psutil.Error:
        return None


def entries(of_pids: Iterable[int]) -> dict[int, Entry]:
    """Return the entries of those of these processes that have not exited, by pid."""
    return {pid: entry for pid in of_pids if (entry := _entry_of(pid))}


def _entry_of(pid: int) -> Entry | None:
    started = pids.start_time(pid)
    if started is None:
        return None
    if IS_LINUX:
        stat = pids.read_stat(pid)
        return None if stat is None else Entry(stat.name, stat.parent, started)
    import psutil

    try:
        process = psutil.Process(pid)
        return Entry(process.name(), process.ppid(), started)
    except psutil.Error:
        return None


def ancestors(pid: int, table: Mapping[int, Entry]) -> Iterator[int]:
    """Yield the parent of a process, then its parent, and so on. Pure."""
    seen = {pid}  # a snapshot takes time, so reused pids can form a cycle
    while pid in table and table[pid].parent not in seen:
        pid = table[pid].parent
        seen.add(pid)
        yield pid


def parents_first(table: Mapping[int, Entry]) -> list[int]:
    """Return all pids, each after that of its parent. Pure."""
    return sorted(table, key=lambda pid: len(list(ancestors(pid, table))))


def send_signal(pid: int, entry: Entry, signal_number: int) -> None:
    """Send a signal to a process. Raises ProcessLookupError if it has exited, and PermissionError.

    Where pidfds are missing, an instant remains in which the pid could be reused.
    """
    try:
        pidfd = pids.pidfd_open(pid)
    except OSError as error:
        if error.errno not in (errno.ENOSYS, errno.EPERM):  # gVisor, macOS, or a seccomp filter
            raise
        _require_same(pid, entry)
        apparmor_labels.send_signal(os.kill, pid, signal_number)
        return
    try:
        _require_same(pid, entry)  # after the open, so that the pidfd is of that process
        apparmor_labels.send_signal(_pidfd_send_signal, pidfd, signal_number)
    finally:
        os.close(pidfd)


def wait_gone(pid: int, entry: Entry, timeout_s: float) -> None:
    """Block until a process has exited, or the time is over."""
    # The main thread may have exited before the others, which still hold files open.
    if pids.start_time(pid) in (entry.started, None):
        pids.wait_gone(pid, timeout_s)


def wait_for_exiting(timeout_s: float) -> None:
    """Block until this user's exiting processes have closed their files, or the time is over.

    A process loses its command line before it closes its sockets, so this waits for every process
    that has none. It does nothing on macOS.
    """
    if not IS_LINUX:
        return
    until_s = time.monotonic() + timeout_s
    nameless = [pid for pid, command in arguments().items() if not command]
    for pid in filter(_is_own_program, nameless):
        pids.wait_gone(pid, until_s - time.monotonic())


def _is_own_program(pid: int) -> bool:
    """Return whether a process is this user's, and not a thread of the kernel."""
    stat = pids.read_stat(pid)
    return stat is not None and not stat.is_kernel_thread and user_of(pid) == os.getuid()


def _require_same(pid: int, entry: Entry) -> None:
    if pids.start_time(pid) != entry.started:
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))


def _pidfd_send_signal(pidfd: int, signal_number: int) -> None:
    """Call pidfd_send_signal(2), also in Pythons that lack it, such as uv's and conda's."""
    if sys.platform == "linux" and hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, signal_number)
        return
    from .libc import checked, libc

    checked(libc.syscall(PIDFD_SEND_SIGNAL, pidfd, signal_number, None, 0))
