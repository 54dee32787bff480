"""Stops and continues all processes of containers, on any runtime and without cgroups.

Parents are stopped before their children and continued after them, so that none sees a child stop.
Each thread gets its own SIGSTOP: a stopped tracer cannot pass one on to the others (ptrace(2)).
"""

import os
import signal
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from pybernetes.linux.files import names_in
from pybernetes.linux.libc import checked, libc
from pybernetes.linux.pids import read_proc_file, start_time

SETTLE_S: Final = 20.0
"""How long to wait for system calls in progress, such as fsync."""
POLL_S: Final = 0.002
"""Only a process's parent is notified when it has stopped."""
TGKILL: Final = {"x86_64": 234, "aarch64": 131, "riscv64": 131, "ppc64le": 250, "s390x": 241}
"""The system call's numbers; older C libraries have no function for it."""

Stopped = dict[int, str]
"""The start times of stopped processes by pid, in the order in which they were stopped."""


class Thread(NamedTuple):
    """The status of a thread; see proc_pid_status(5)."""

    name: str
    pid: int
    parent: int
    tracer: int
    state: str
    """X from the time that an exiting thread has released its memory."""
    memory: tuple[str, str]
    sleeps: int
    """Its voluntary context switches. That of a stop may be counted after the state shows it."""


Threads = dict[int, Thread]
"""Threads by ID."""


def stop(
    firsts: Collection[int], record: Callable[[Stopped], None], others: Collection[int] = ()
) -> Threads:
    """Stop the containers that have these first processes; return their threads. Raises OSError.

    `others` are further processes to stop with their descendants. `record` gets all processes
    before they are stopped, except those that were stopped already.
    """
    namespaces = {each for pid in firsts for each in _own_namespaces(pid)}
    until_s = time.monotonic() + SETTLE_S
    stopped: Stopped = {}
    threads: Threads = {}
    while True:
        before = threads
        threads = _threads({*firsts, *others, *(x.pid for x in before.values())}, namespaces)
        running = _running(threads)
        if not running and threads == before:  # one look at /proc is not atomic
            return threads
        if time.monotonic() > until_s:
            what = _describe(running) or "new processes"
            raise TimeoutError(f"{what} did not stop within {SETTLE_S:g} s")
        pids = {each.pid for each in running.values()}
        due = {tid: each.pid for tid, each in running.items() if each.parent not in pids}
        if new := {pid: start_time(pid) or "" for pid in {*due.values()} - stopped.keys()}:
            record(stopped := stopped | new)
        for tid, pid in due.items():
            _stop_thread(pid, tid)
        time.sleep(POLL_S)


def confirm(threads: Threads) -> None:
    """Raise OSError if one of the threads has run since `stop`, and has not exited."""
    resumed = {
        tid: now
        for tid, before in threads.items()
        if (now := _thread(before.pid, tid)) and now.state != "X"
        if now.state != before.state or now.sleeps > before.sleeps + 1
    }
    if resumed:
        raise OSError(f"another program has resumed {_describe(resumed)}")


def resume(stopped: Mapping[int, str]) -> None:
    """Continue those of the stopped processes that still exist."""
    for pid in reversed([*stopped]):
        if (start_time(pid) or "") == stopped[pid]:
            with suppress(ProcessLookupError, PermissionError):  # then it was not stopped either
                os.kill(pid, signal.SIGCONT)


def _running(threads: Threads) -> Threads:
    """Return the threads that may still write.

    One in vfork(2) cannot be stopped, but waits for a child that has the same memory.
    """
    vforks = [(each.parent, each.memory) for tid, each in threads.items() if tid == each.pid]
    running = {}
    for tid, each in threads.items():
        if each.state == "D" and (each.pid, each.memory) in vforks:
            vforks.remove((each.pid, each.memory))
        elif each.state not in "TtX":
            running[tid] = each
    return running


def _threads(known: Collection[int], namespaces: Collection[str]) -> Threads:
    """Return the threads of the known processes, those in the namespaces, and their descendants."""
    followers: dict[int, list[int]] = {}
    members = []
    for pid in _numbers("/proc"):
        if process := _thread(pid, pid):
            for leader in (process.parent, process.tracer):  # gVisor gives orphans to PID 1
                followers.setdefault(leader, []).append(pid)
            if pid in known or any(each in namespaces for each in _namespaces(pid)):
                members.append(pid)
    for pid in members:
        members += followers.pop(pid, ())
    tasks = ((pid, tid) for pid in {*members} for tid in _numbers(f"/proc/{pid}/task"))
    return {tid: thread for pid, tid in tasks if (thread := _thread(pid, tid))}


def _thread(pid: int, tid: int) -> Thread | None:
    if not (text := read_proc_file(pid, f"task/{tid}/status")):
        return None
    status = dict(line.partition(":\t")[::2] for line in text.split("\n"))
    state = status["State"][0].replace("Z", "X") if "VmSize" in status else "X"
    memory = status.get("VmSize", ""), status.get("VmRSS", "")
    sleeps = int(status.get("voluntary_ctxt_switches", 0))  # not in gVisor
    parent = int(status["PPid"])
    tracer = int(status["TracerPid"])
    return Thread(status["Name"], pid, parent, tracer, state, memory, sleeps)


def _own_namespaces(first: int) -> set[str]:
    """Return the namespaces that a container shares with neither its runtime nor the host."""
    process = _thread(first, first)
    outside = (1, os.getpid(), process.parent if process else first)
    return _namespaces(first).difference(*map(_namespaces, outside))


def _namespaces(pid: int) -> set[str]:
    try:
        return {os.readlink(f"/proc/{pid}/ns/{kind}") for kind in ("mnt", "pid")}
    except (FileNotFoundError, ProcessLookupError, PermissionError):  # gone, or another user's
        return set()


def _numbers(directory: str) -> Iterable[int]:
    return map(int, filter(str.isdigit, names_in(directory)))


def _stop_thread(pid: int, tid: int) -> None:
    with suppress(ProcessLookupError):
        if number := TGKILL.get(os.uname().machine):
            checked(libc.syscall(number, pid, tid, signal.SIGSTOP), f"process {pid}")
        else:  # the tracer does not run there
            os.kill(pid, signal.SIGSTOP)


def _describe(threads: Threads) -> str:
    return next((f"process {each.pid} ({each.name})" for each in threads.values()), "")
