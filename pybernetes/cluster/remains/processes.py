"""Finds and kills a cluster's processes: those with its mark, and their descendants.

A fork keeps its parent's mark, but may enter other namespaces or change its user. So only the
topmost marked process of a family is judged, and its verdict holds for the others.
"""

import os
import signal
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from pybernetes.linux import process_table
from pybernetes.linux.process_table import Entry

from .. import titles
from ..run_dir import KILL_TIMEOUT_S
from ..titles import Title
from . import marks

ROUNDS_MAX: Final = 100
"""Limits the search for new processes, in case some cannot be stopped and keep forking."""


class Process(NamedTuple):
    """A process of a cluster."""

    pid: int
    entry: Entry
    program: str
    """The program in its mark; empty for one without a mark, such as a pod's."""

    @property
    def is_service(self) -> bool:
        return self.program not in ("", titles.SHIM)


class Found(NamedTuple):
    """The processes that name one data directory."""

    own: tuple[Process, ...] = ()
    """The cluster's processes, parents first, except the caller and its ancestors."""
    is_supervised: bool = False
    has_twin: bool = False
    """Whether this user has another cluster with that path."""
    is_directory_shared: bool = False
    """Whether the path leads to the same directory for such a twin."""
    is_network_shared: bool = False
    """Whether such a twin is in this network namespace, where it has the same bridge."""


def find(data_dir: Path) -> Found:
    """Return the processes of the cluster with this data directory."""
    arguments_by_pid = process_table.arguments()
    marked = _marked(arguments_by_pid).get(data_dir, {})
    contained = {*marks.containers(arguments_by_pid, data_dir), *marks.scope_members(data_dir)}
    if not marked and not contained:
        return Found()
    table = process_table.entries(arguments_by_pid)
    tops, twins = _judge(marked, table)
    if not twins:  # otherwise, an orphan may be a twin's
        tops |= {pid for pid in contained if _is_unmarked_family(pid, marked, table)}
    spared = {os.getpid(), *process_table.ancestors(os.getpid(), table)}
    own = []
    for pid in process_table.parents_first(table):
        family = [pid, *process_table.ancestors(pid, table)]
        if pid in spared or tops.isdisjoint(family):
            continue
        nearest = next((marked[member] for member in family if member in marked), None)
        # A supervisor in the foreground has inherited the children of the program that became it.
        is_inherited = pid not in marked and nearest and nearest.program == titles.SUPERVISOR
        if not is_inherited:
            own.append(Process(pid, table[pid], marked[pid].program if pid in marked else ""))
    own_network = marks.namespace(os.getpid(), "net")
    return Found(
        own=tuple(own),
        is_supervised=any(marked[pid].program == titles.SUPERVISOR for pid in tops & marked.keys()),
        has_twin=bool(twins),
        is_directory_shared=any(marks.sees_same_directory(pid, data_dir) for pid in twins),
        is_network_shared=any(marks.namespace(pid, "net") == own_network for pid in twins),
    )


def _is_unmarked_family(pid: int, marked: Mapping[int, Title], table: Mapping[int, Entry]) -> bool:
    return marked.keys().isdisjoint((pid, *process_table.ancestors(pid, table)))


def data_directories() -> set[Path]:
    """Return the data directories that the marks of this user's processes name."""
    arguments_by_pid = process_table.arguments()
    marked_by_dir = _marked(arguments_by_pid)
    table = process_table.entries(arguments_by_pid) if marked_by_dir else {}
    directories = set()
    for data_dir, marked in marked_by_dir.items():
        tops, _ = _judge(marked, table)
        if tops:
            directories.add(data_dir)
    return directories


def describe(process: Process) -> str:
    """Return a line such as `process 123 (node-1)`."""
    return f"process {process.pid} ({process.entry.name})"


def kill_all(data_dir: Path) -> Found:
    """Kill a cluster's processes, and wait until they have exited; return those that are left."""
    found = find(data_dir)
    until_s = time.monotonic() + KILL_TIMEOUT_S
    while found.own and time.monotonic() < until_s:
        stopped = _stop_all(data_dir, found)
        # Children first: if this is interrupted, each survivor still has a marked ancestor.
        killed = [process for process in reversed(stopped) if _send(process, signal.SIGKILL)]
        for process in killed:
            process_table.wait_gone(process.pid, process.entry, until_s - time.monotonic())
        found = find(data_dir)
        if not killed:
            break
    return found


def _stop_all(data_dir: Path, found: Found) -> tuple[Process, ...]:
    """Stop the processes until no new one appears, so that none forks or restarts another."""
    stopped: set[int] = set()
    for _ in range(ROUNDS_MAX):
        running = [process for process in found.own if process.pid not in stopped]
        if not running:
            break
        for process in running:
            _send(process, signal.SIGSTOP)
            stopped.add(process.pid)
        found = find(data_dir)
    return found.own


def _send(process: Process, signal_number: int) -> bool:
    """Send a signal; return False if that is not permitted."""
    try:
        with suppress(ProcessLookupError):
            process_table.send_signal(process.pid, process.entry, signal_number)
    except PermissionError:
        return False
    return True


def _marked(arguments_by_pid: Mapping[int, list[str]]) -> dict[Path, dict[int, Title]]:
    """Return the marks of all processes that have one, by data directory and pid."""
    marked: dict[Path, dict[int, Title]] = {}
    for pid, arguments in arguments_by_pid.items():
        if title := titles.in_command(arguments):
            marked.setdefault(title.data_dir, {})[pid] = title
    return marked


def _judge(marked: Mapping[int, Title], table: Mapping[int, Entry]) -> tuple[set[int], set[int]]:
    """Divide this user's topmost processes that name one directory into ours and those of twins."""
    here = marks.namespaces_of(os.getpid())
    places = {
        pid: marks.namespaces_of(pid)
        for pid in marked
        if process_table.user_of(pid) == os.getuid()
        and marked.keys().isdisjoint(process_table.ancestors(pid, table))
    }
    foreign_networks = set(_foreign_networks(marked, places, here))
    own = set()
    twins = set()
    for pid, place in places.items():
        # The processes of a rootless cluster may be in the user and network namespaces of its
        # holder, or in those of a container.
        may_have_own_network = place.user != here.user and place.net not in foreign_networks
        is_here = (
            place.pid == here.pid
            and (place.net == here.net or may_have_own_network)
            and (place.mnt == here.mnt or marks.sees_same_directory(pid, marked[pid].data_dir))
        )
        if is_here:
            own.add(pid)
        elif process_table.arguments_of(pid):  # otherwise, it has exited meanwhile
            twins.add(pid)
    return own, twins


def _foreign_networks(
    marked: Mapping[int, Title], places: Mapping[int, marks.Namespaces], here: marks.Namespaces
) -> Iterator[str]:
    """Yield the network namespaces that a supervisor or a holder shows to be those of a twin."""
    for pid, place in places.items():
        title = marked[pid]
        is_foreign_supervisor = title.program == titles.SUPERVISOR and place.net != here.net
        host_network = title.arguments or here.net  # an older release's holder names none
        is_foreign_holder = title.program == titles.HOLDER and host_network != here.net
        if is_foreign_supervisor or is_foreign_holder:
            yield place.net
