"""Stops and continues all processes of containers, on any runtime and without cgroups.

Parents are stopped before their children and continued after them, so that none sees a child stop.
"""

import os
import signal
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Final

from pybernetes.linux.pids import read_proc_file, start_time, thread_states

SETTLE_S: Final = 2.0
"""How long to wait for system calls in progress. That of a parent in vfork(2) never ends."""
POLL_S: Final = 0.001
"""Only a process's parent is notified when it has stopped."""

Stopped = dict[int, str]
"""The start times of stopped processes by pid, in the order in which they were stopped."""


def stop(firsts: Collection[int], record: Callable[[Stopped], None]) -> None:
    """Stop the containers that have these first processes. Raises OSError.

    `record` gets all processes before they are stopped, except those that were stopped already.
    """
    namespaces = set(map(_mount_namespace, firsts)) - {"", *map(_mount_namespace, (1, os.getpid()))}
    seen: set[int] = set()
    stopped: Stopped = {}
    while new := [pid for pid in _members({*firsts, *seen}, namespaces) if pid not in seen]:
        seen.update(new)
        running = {pid: start_time(pid) or "" for pid in new if thread_states(pid) != {"T"}}
        record(stopped := stopped | running)
        _signal(running, signal.SIGSTOP)
        until_s = time.monotonic() + SETTLE_S
        for pid in running:  # until then it may fork
            while thread_states(pid) - set("TtZ") and time.monotonic() < until_s:
                time.sleep(POLL_S)


def resume(stopped: Mapping[int, str]) -> None:
    """Continue those of the stopped processes that still exist."""
    alive = (pid for pid in reversed([*stopped]) if (start_time(pid) or "") == stopped[pid])
    _signal(alive, signal.SIGCONT)


def _members(known: Collection[int], namespaces: Collection[str]) -> list[int]:
    """Return the known processes, those in the namespaces, and their descendants, parents first."""
    children: dict[int, list[int]] = {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        if fields := (read_proc_file(pid, "stat") or "").rpartition(")")[2].split():
            children.setdefault(int(fields[1]), []).append(pid)
    listed = {pid for each in children.values() for pid in each}
    queue = [(pid, False) for parent in children.keys() - listed for pid in children[parent]]
    members = []
    for pid, has_member_parent in queue:
        is_member = has_member_parent or pid in known or _mount_namespace(pid) in namespaces
        members += [pid] * is_member
        queue += [(child, is_member) for child in children.get(pid, ())]
    return members


def _mount_namespace(pid: int) -> str:
    try:
        return os.readlink(f"/proc/{pid}/ns/mnt")
    except (FileNotFoundError, ProcessLookupError, PermissionError):  # gone, or another user's
        return ""


def _signal(pids: Iterable[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
