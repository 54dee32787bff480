"""Stops and continues all processes of containers, on any runtime and without cgroups.

This pauses a pod while its volume is copied, and a whole node for a fault. `stop` repeatedly scans
/proc for the containers' threads and signals those that still run, until two scans in a row show
the same threads, all stopped. `confirm` later checks that none of them has run since.

Parents are stopped before their children and continued after them, so that none sees a child stop.
Each thread gets its own SIGSTOP: a stopped tracer cannot pass one on to the others (ptrace(2)).
"""

import os
import signal
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from pybernetes.formats.proc_files import printable
from pybernetes.linux import apparmor_labels
from pybernetes.linux.files import names_in, replace_file
from pybernetes.linux.libc import checked, libc
from pybernetes.linux.pids import read_status, start_time

SETTLE_S: Final = 20.0
"""How long to wait for system calls in progress, such as fsync."""
KILL_SETTLE_S: Final = 2.0
POLL_S: Final = 0.002
"""The interval between scans. We must poll: only a process's parent is told that it stopped."""
TGKILL: Final = {"x86_64": 234, "aarch64": 131, "riscv64": 131, "ppc64le": 250, "s390x": 241}
"""The number of tgkill(2), which signals one thread. Older C libraries have no function for it."""


Stopped = dict[int, str]
"""The start times of stopped processes by pid, in the order in which they were stopped."""


class Thread(NamedTuple):
    """The status of a thread; see proc_pid_status(5)."""

    name: str
    pid: int
    parent: int
    tracer: int
    state: str
    """The state letter; X from the time that an exiting thread has released its memory."""
    memory: tuple[str, str]
    """VmSize and VmRSS, which are equal in processes that share their memory."""
    sleeps: int
    """The number of voluntary context switches. A stop may be counted after `state` shows it."""


Threads = dict[int, Thread]
"""Threads by ID."""


class NotStopped(TimeoutError):
    """Some threads keep running, for example because they wait for a file server."""

    def __init__(self, message: str, threads: Threads) -> None:
        super().__init__(message)
        self.threads = threads
        """All threads that were found."""


class Record:
    """A file that lists stopped processes, so that the next agent can resume them."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def add(self, stopped: Stopped) -> None:
        """Record processes that are about to be stopped. Raises OSError."""
        replace_file(self._path, msgspec.json.encode(self._read() | stopped), fsync=False)

    def resume(self) -> None:
        """Continue the recorded processes, and forget them."""
        resume(self._read())
        if self._path.exists():  # on a read-only disk, even a missing file cannot be unlinked
            self._path.unlink()

    def _read(self) -> Stopped:
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=Stopped)
        except FileNotFoundError, msgspec.DecodeError:  # a power loss may have damaged it
            return {}


def stop(
    first_pids: Collection[int],
    record: Callable[[Stopped], None],
    others: Collection[int] = (),
    settle_s: float = SETTLE_S,
) -> Threads:
    """Stop all processes of some containers, and return their threads. Raises OSError.

    `first_pids` has the main process of each container. `others` are further processes to stop with
    their descendants.

    Before a new process is signalled, `record` is called with that process and all earlier ones, so
    that the caller can later pass them to `resume`. Processes that something else had already
    stopped are not recorded.
    """
    namespaces = {namespace for pid in first_pids for namespace in _private_namespaces(pid)}
    deadline_s = time.monotonic() + settle_s
    stopped: Stopped = {}
    threads: Threads = {}
    while True:
        previous_scan = threads
        roots = {*first_pids, *others, *(thread.pid for thread in previous_scan.values())}
        threads = _scan_threads(roots, namespaces)
        running = _running_threads(threads)
        if not running and threads == previous_scan:  # one look at /proc is not atomic
            return threads
        if time.monotonic() > deadline_s:
            what = _describe(running) or "new processes"
            raise NotStopped(f"{what} did not stop within {settle_s:g} s", threads)
        # Descend through the generations without a scan of all processes for each.
        signalled: Threads = {}
        while running and running.keys() != signalled.keys():
            stopped = _stop_oldest_generation(running, stopped, record)
            signalled = running
            time.sleep(POLL_S)
            threads = _read_again(threads, running)
            running = _running_threads(threads)


def kill(
    first_pids: Collection[int], record: Callable[[Stopped], None], others: Collection[int] = ()
) -> None:
    """Kill the processes that `stop` finds, once all are stopped and cannot react."""
    try:
        threads = stop(first_pids, record, others, KILL_SETTLE_S)
    except NotStopped as error:
        threads = error.threads
    for pid in {thread.pid for thread in threads.values()}:
        with suppress(ProcessLookupError):
            apparmor_labels.send_signal(os.kill, pid, signal.SIGKILL)


def _stop_oldest_generation(
    running: Threads, stopped: Stopped, record: Callable[[Stopped], None]
) -> Stopped:
    """Signal the threads whose parent process does not run; return all stopped processes."""
    running_pids = {thread.pid for thread in running.values()}
    to_signal = {
        tid: thread.pid for tid, thread in running.items() if thread.parent not in running_pids
    }
    if new_pids := set(to_signal.values()) - stopped.keys():
        stopped = stopped | {pid: start_time(pid) or "" for pid in new_pids}
        record(stopped)
    for tid, pid in to_signal.items():
        _stop_thread(pid, tid)
    return stopped


def _read_again(threads: Threads, outdated: Threads) -> Threads:
    """Return the threads with a new status for the outdated ones, unless those have exited."""
    current = {tid: thread for tid, thread in threads.items() if tid not in outdated}
    for tid, old in outdated.items():
        if thread := _read_thread(old.pid, tid):
            current[tid] = thread
    return current


def confirm(threads: Threads) -> None:
    """Raise OSError if one of the threads has run since `stop`, and has not exited."""
    resumed = {}
    for tid, at_stop in threads.items():
        current = _read_thread(at_stop.pid, tid)
        if current is None or current.state == "X":
            continue
        # One more context switch is the stop itself, which may have been counted late.
        if current.state != at_stop.state or current.sleeps > at_stop.sleeps + 1:
            resumed[tid] = current
    if resumed:
        raise OSError(f"another program has resumed {_describe(resumed)}")


def resume(stopped: Mapping[int, str]) -> None:
    """Continue the stopped processes.

    A pid whose start time has changed was reused, and is skipped.
    """
    for pid in reversed([*stopped]):
        if (start_time(pid) or "") == stopped[pid]:
            with suppress(ProcessLookupError, PermissionError):  # then it was not stopped either
                apparmor_labels.send_signal(os.kill, pid, signal.SIGCONT)


def _running_threads(threads: Threads) -> Threads:
    """Return the threads that may still write.

    A thread in vfork(2) cannot be stopped, but only waits. It is recognized by its state D and by a
    child process that has the same memory.
    """
    vfork_candidates = [
        (child.parent, child.memory) for tid, child in threads.items() if tid == child.pid
    ]
    running = {}
    for tid, thread in threads.items():
        as_parent = (thread.pid, thread.memory)
        if thread.state == "D" and as_parent in vfork_candidates:
            vfork_candidates.remove(as_parent)  # one child explains only one thread
        elif thread.state not in "TtX":  # stopped, stopped by a tracer, or dead
            running[tid] = thread
    return running


def _scan_threads(roots: Collection[int], namespaces: Collection[str]) -> Threads:
    """Return the threads of `roots`, of the processes in the namespaces, and of descendants."""
    # The children of each PID and the processes that it traces. The latter count as descendants,
    # because gVisor gives orphans to PID 1.
    followers: dict[int, list[int]] = {}
    members = []
    for pid in _numeric_entries("/proc"):
        if process := _read_thread(pid, pid):
            for leader in (process.parent, process.tracer):
                followers.setdefault(leader, []).append(pid)
            if pid in roots or any(namespace in namespaces for namespace in _namespaces(pid)):
                members.append(pid)
    for pid in members:  # the list grows during the loop
        members += followers.pop(pid, ())
    tasks = ((pid, tid) for pid in {*members} for tid in _numeric_entries(f"/proc/{pid}/task"))
    return {tid: thread for pid, tid in tasks if (thread := _read_thread(pid, tid))}


def _read_thread(pid: int, tid: int) -> Thread | None:
    if not (status := read_status(pid, tid)):
        return None
    # Both a zombie (Z) and a thread that has released its memory count as dead (X).
    state = status["State"][0].replace("Z", "X") if "VmSize" in status else "X"
    memory = status.get("VmSize", ""), status.get("VmRSS", "")
    sleeps = int(status.get("voluntary_ctxt_switches", 0))  # not in gVisor
    return Thread(
        name=printable(status["Name"]),
        pid=pid,
        parent=int(status["PPid"]),
        tracer=int(status["TracerPid"]),
        state=state,
        memory=memory,
        sleeps=sleeps,
    )


def _private_namespaces(first_pid: int) -> set[str]:
    """Return the namespaces that a container shares with neither its runtime nor the host."""
    process = _read_thread(first_pid, first_pid)
    outside = (1, os.getpid(), process.parent if process else first_pid)
    return _namespaces(first_pid).difference(*map(_namespaces, outside))


def _namespaces(pid: int) -> set[str]:
    try:
        return {os.readlink(f"/proc/{pid}/ns/{kind}") for kind in ("mnt", "pid")}
    except FileNotFoundError, ProcessLookupError, PermissionError:  # gone, or another user's
        return set()


def _numeric_entries(directory: str) -> Iterable[int]:
    return map(int, filter(str.isdigit, names_in(directory)))


def _stop_thread(pid: int, tid: int) -> None:
    with suppress(ProcessLookupError):
        apparmor_labels.send_signal(_send_sigstop, pid, tid)


def _send_sigstop(pid: int, tid: int) -> None:
    if number := TGKILL.get(os.uname().machine):
        checked(libc.syscall(number, pid, tid, signal.SIGSTOP), f"process {pid}")
    else:  # on other architectures, no container runs under our system call tracer
        os.kill(pid, signal.SIGSTOP)


def _describe(threads: Threads) -> str:
    """Name the first of the threads for an error message; return "" if there is none."""
    return next((f"process {thread.pid} ({thread.name})" for thread in threads.values()), "")
