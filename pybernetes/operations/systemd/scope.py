"""Gives a rootless cluster a cgroup of its own, so that it can enforce the limits of pods.

The supervisor asks the user's systemd instance to move it into a delegated scope. There its nodes
may create cgroups. If the user has lingering (`loginctl enable-linger`), the scope outlives the
login. systemd removes the scope and its cgroups when the last process has exited. Source:
org.freedesktop.systemd1(5).
"""

import os
import select
import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from pybernetes.cluster import forks
from pybernetes.linux.pids import exit_descriptor
from pybernetes.linux.process_title import set_process_title
from pybernetes.services.nodeagent.cgroups import delegation

SYSTEMD: Final = "org.freedesktop.systemd1"
TIMEOUT_S: Final = 5
UNLIMITED: Final = str(2**64 - 1)


def enter(directory: Path) -> Callable[[], None]:
    """Start moving this process into a scope; return a function that waits and logs a failure.

    `directory` is the cluster's data directory. A cluster whose pods still run reuses their scope.
    If the host allows no scope, nothing happens: the node agent reports why.
    """
    if delegation.scope_restriction() or shutil.which("busctl") is None:
        return lambda: None
    pid = str(os.getpid())
    if scope := next(filter(_is_populated, delegation.scopes_of(directory)), None):
        # A cgroup that passes controllers to its children cannot hold processes itself. So the
        # supervisor joins the child cgroup `LEAF`.
        with suppress(FileExistsError, FileNotFoundError):  # busctl reports a scope that is gone
            (scope / delegation.LEAF).mkdir()
        # busctl takes a method, its D-Bus signature and the values. An array starts with its
        # length.
        call = ["AttachProcessesToUnit", "ssau", scope.name, f"/{delegation.LEAF}", "1", pid]
    else:
        # The name has the PID, because systemd may still be removing the previous scope.
        scope = Path(f"{delegation.scope_prefix(directory)}-{pid}.scope")
        call = _new_scope_arguments(scope.name, pid)
        if "/session-" in delegation.own_cgroup() and not delegation.is_lingering():
            forks.fork(lambda: _keep_session(directory, scope, int(pid)))
    read_response = _start_busctl(
        "call", SYSTEMD, "/org/freedesktop/systemd1", f"{SYSTEMD}.Manager", *call
    )
    return lambda: _wait_for_scope(read_response())


def _new_scope_arguments(name: str, pid: str) -> list[str]:
    """Return busctl's arguments for the call that creates a scope with one process."""
    # Each property is a name, a D-Bus type and a value.
    properties = (
        ("Description", "s", "Pybernetes cluster"),
        ("Slice", "s", delegation.SLICE),
        ("Delegate", "b", "true"),
        ("TasksMax", "t", UNLIMITED),
        ("CollectMode", "s", "inactive-or-failed"),
        ("PIDs", "au", "1", pid),
    )
    array = [str(len(properties)), *(word for entry in properties for word in entry)]
    # The arguments are the unit's name, the job mode, the properties, and no auxiliary units.
    return ["StartTransientUnit", "ssa(sv)a(sa(sv))", name, "fail", *array, "0"]


def _start_busctl(*arguments: str) -> Callable[[], str]:
    """Start busctl; return a function that waits for it and returns its output or error."""
    import subprocess

    options = (f"--address=unix:path={delegation.user_bus()}", f"--timeout={TIMEOUT_S}")
    child = subprocess.Popen(
        ["busctl", *options, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    return lambda: child.communicate()[0].decode(errors="replace").strip()


def _wait_for_scope(response: str) -> None:
    """Wait until this process is in its scope, or the job in `response` has ended."""
    # busctl prints a result after its type: `o "PATH"` for the job, `s "STATE"` while it exists.
    job = response.removeprefix("o ").strip('"')
    is_pending = response.startswith("o ")
    deadline_s = time.monotonic() + TIMEOUT_S
    while is_pending and not delegation.own_scope() and time.monotonic() < deadline_s:
        read_state = _start_busctl("get-property", SYSTEMD, job, f"{SYSTEMD}.Job", "State")
        state = read_state()
        is_pending = state.startswith("s ")
    if not delegation.own_scope():
        print(f"cannot enter a systemd scope, so limits are not enforced: {response}")


def _is_populated(scope: Path) -> bool:
    try:
        return "populated 1" in (scope / "cgroup.events").read_text()
    except OSError:  # systemd has just removed it
        return False


def _keep_session(directory: Path, scope: Path, supervisor_pid: int) -> int:
    """In a forked process, stay in the login session until the cluster has stopped.

    Without lingering, logind stops the user's systemd, and so the scope, with the last session.
    After logout it keeps a session that still has a process, unless KillUserProcesses is set.
    """
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    set_process_title("session", f"pybernetes-session {directory}")
    with suppress(ProcessLookupError):
        select.select([exit_descriptor(supervisor_pid)], [], [])
    # Pods outlive a supervisor that is killed. Reading fails once the scope is removed.
    with suppress(OSError), (scope / "cgroup.events").open("rb") as events:
        while b"populated 1" in os.pread(events.fileno(), 4096, 0):
            select.select([], [], [events])  # the kernel reports a change as an exceptional event
    return 0
