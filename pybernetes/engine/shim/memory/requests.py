"""The requests to the watcher, and the files that it shares with the shims.

A request is one connection to the watcher's socket: a dictionary in the format of `marshal`, and a
number as the response. A shim outlives an upgrade, so a later watcher must understand its requests.
"""

import json
import marshal
import os
import resource
import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from signal import SIGKILL
from typing import NamedTuple, Self

from pybernetes.linux import prctl

from ...spec import Spec
from .. import exit_codes

WATCH = "watch"
"""Watch the descendants of a container's or command's shim, and read the limits again."""
EXITED = "exited"
"""A container's first process, or a command, has exited. The response is 1 after an OOM kill."""
USAGE = "usage"
"""Return the bytes that are charged to a limit."""

REQUEST_BYTES_MAX = 16 << 10
TIMEOUT_S = 10.0
INHERITED_FILE = "inherited-memory"
"""In a container's directory: the `Totals` of its first process shortly before its exec."""
KILLED = exit_codes.SIGNAL_BASE + SIGKILL
PR_SET_THP_DISABLE = 41


class Totals(NamedTuple):
    """What the kernel has counted for a process and the descendants that it has reaped."""

    peak_bytes: int
    """The largest resident size that any one of them ever had, even before an exec."""
    faults: int

    @classmethod
    def of(cls, usage: resource.struct_rusage) -> Self:
        return cls(peak_bytes=usage.ru_maxrss << 10, faults=usage.ru_minflt)


class Limit(NamedTuple):
    """The content of a limit's file, in JSON."""

    size_bytes: int = 0
    """0 means unlimited."""
    volumes: Sequence[str] = ()
    """Directories in memory, whose files are charged to the limit. They need not exist yet."""


def read_limit(path: str) -> Limit:
    try:
        with open(path) as file:
            return Limit(**json.load(file))
    except FileNotFoundError, ValueError:  # a power loss may have emptied it
        return Limit()


def is_limited(spec: Spec) -> bool:
    return any(read_limit(path).size_bytes for path in spec.memory_limits)


def directory_of(spec: Spec) -> str:
    return os.path.dirname(spec.scratch)


@contextmanager
def short_address(path: str) -> Iterator[str]:
    """Yield a name of a socket's path that fits into a socket address. Raises OSError."""
    directory, name = os.path.split(path)
    descriptor = os.open(directory, os.O_PATH)
    try:
        yield f"/proc/self/fd/{descriptor}/{name}"
    finally:
        os.close(descriptor)


def send(watcher: str, verb: str, **fields: object) -> int:
    """Send a request to the socket at the path `watcher`; return the response. Raises OSError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.settimeout(TIMEOUT_S)
        with short_address(watcher) as address:
            connection.connect(address)
        connection.send(marshal.dumps({"verb": verb, **fields}))
        response = connection.recv(REQUEST_BYTES_MAX)
    if not response:
        raise ConnectionResetError("the memory watcher has exited")
    return int(response)


def watch_descendants(spec: Spec, shim_pid: int) -> None:
    """Have a shim's descendants watched. Call this before the shim forks the program."""
    if is_limited(spec):
        pids = [shim_pid, os.getpid()]  # this process may be the shim's launcher
        with suppress(OSError):  # the watcher is being replaced, and the next one finds this shim
            send(spec.memory_watcher, WATCH, directory=directory_of(spec), shims=pids)


def prepare_process(spec: Spec, *, is_first: bool) -> int | None:
    """Make a process measurable; return the descriptor for `record_inherited`.

    Peaks are inferred from page faults, so each fault must stand for one page.
    """
    if not spec.memory_limits:
        return None
    # gVisor lacks the setting. Landlock hides the limits from a command, which inherits it.
    with suppress(OSError):
        if is_limited(spec):
            prctl.prctl(PR_SET_THP_DISABLE)
    if not is_first:
        return None
    return os.open(f"{directory_of(spec)}/{INHERITED_FILE}", os.O_WRONLY | os.O_CREAT, 0o600)


def record_inherited(descriptor: int | None) -> None:
    """Record what this process has used as Python, which the kernel adds to its program's."""
    if descriptor is not None:
        totals = Totals.of(resource.getrusage(resource.RUSAGE_SELF))
        os.write(descriptor, b"%d %d" % totals)


def read_inherited(directory: str) -> Totals | None:
    """Return what `record_inherited` wrote; None if the program has not started."""
    try:
        with open(f"{directory}/{INHERITED_FILE}") as file:
            peak_bytes, faults = map(int, file.read().split())
    except FileNotFoundError, ValueError:
        return None
    return Totals(peak_bytes=peak_bytes, faults=faults)


def report_exit(
    watcher: str, directory: str, usage: resource.struct_rusage, *, is_first: bool
) -> bool:
    """Report a reaped first process or command; return whether its container is OOM killed.

    The process's parent reports it: a tracer if there is one, and otherwise a shim.
    """
    if not watcher:
        return False
    totals = tuple(Totals.of(usage))
    try:
        verdict = send(watcher, EXITED, directory=directory, totals=totals, is_first=is_first)
    except OSError:  # no container has a limit, or the watcher is being replaced
        return False
    return bool(verdict)


def final_exit_code(spec: Spec, code: int, usage: resource.struct_rusage, *, is_first: bool) -> int:
    """Call `report_exit`; return the exit code that the process would have had in a cgroup."""
    is_killed = report_exit(spec.memory_watcher, directory_of(spec), usage, is_first=is_first)
    return KILLED if is_killed else code
