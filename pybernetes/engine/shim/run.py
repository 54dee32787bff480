"""The shim of one container: the process that starts it, logs its output, and records its exit.

1. The shim launches the container's first process, and lets it run its program (`launch.py`).
2. It logs the output while nothing else happens (`log_forks.py`).
3. It copies the output to the log and to attached clients until the first process exits
   (`console.py`). It kills the remaining processes, and writes `exit.json` last.

A node has a shim for each container, and most shims spend their lives in step 2. All are forked
from one server, and share its memory until they write to it. But Python writes a reference count
to each object that it uses, so a shim gets its own copy of a page for almost every function that it
calls. Steps 1 and 2 therefore do their work in short-lived forks, whose copies are freed again.
"""

import gc
import os
import resource
import select
import signal
import socket
from contextlib import suppress

from pybernetes.linux import apparmor_labels, prctl
from pybernetes.linux.pids import exit_descriptor

from ..spec import LOG_FILE, StartError
from . import leftovers, records
from .console import Console
from .launch import Launched, launch, launch_in_fork, send_go_and_wait_for_exec
from .log import NEW_LOG, Log, LogState, open_for_appending
from .log_forks import log_while_quiet
from .memory import requests as memory
from .protocol import OK

PRIVATE_UMASK = 0o077
"""The shim's own umask, which keeps its records from other users."""
HAS_OWN_PROFILE = apparmor_labels.has_own_profile()
"""Whether the fork server has our AppArmor profile. One read spares each shim some pages."""


def run(directory: str, boot: str, client: socket.socket) -> None:
    """Run the container in `directory` until it exits. Raises StartError, OSError.

    `boot` identifies the host's current boot. `client` leads to the program that asked for the
    container, and gets OK once it runs.
    """
    os.umask(PRIVATE_UMASK)
    # A shim that cannot adopt orphans must fork the first process itself. Its later forks would
    # then be in the container's PID namespace.
    may_use_forks = prctl.adopt_orphans()
    if may_use_forks:
        launched = launch_in_fork(directory, boot)
    else:
        launched = launch(directory, boot, shim_pid=os.getpid())
    if HAS_OWN_PROFILE:
        # A confined container would refuse our signals, even the one that our death sends.
        apparmor_labels.leave_own_profile()
    end_descriptor = _open_end_descriptor(launched)
    try:
        terminal = send_go_and_wait_for_exec(launched)
    except StartError:
        os.waitpid(launched.pid, 0)
        records.forget_start(directory)
        raise
    log_path = f"{directory}/{LOG_FILE}"
    open_for_appending(log_path).close()  # shows that the program runs
    with client, suppress(BrokenPipeError):  # the client has exited; the next one finds this shim
        client.sendall(OK.encode())

    # The container's orphaned processes become children of the shim, which must reap them.
    signal.signal(signal.SIGCHLD, lambda *_: leftovers.reap(except_pid=launched.pid))
    leftovers.reap(except_pid=launched.pid)

    def open_log(state: LogState) -> Log:
        return Log(
            path=log_path,
            bytes_max=launched.log_bytes_max,
            files_max=launched.log_files_max,
            link=launched.log_link,
            state=state,
        )

    descriptors = launched.descriptors
    if terminal is None:
        outputs = {descriptors["stdout"]: "stdout", descriptors["stderr"]: "stderr"}
        stdin = descriptors.get("stdin")
    else:
        outputs = {terminal: "stdout"}
        stdin = terminal if launched.has_stdin else None
    log_state = NEW_LOG
    if may_use_forks:
        other_events = (descriptors["listener"], end_descriptor)
        log_state = log_while_quiet(open_log, outputs, other_events)
    console = Console(
        log=open_log(log_state),
        outputs=outputs,
        stdin=stdin,
        listener=socket.socket(fileno=descriptors["listener"]),
        terminal=terminal,
        is_stdin_once=launched.stdin_once,
    )
    wait_status, usage = _copy_until_all_exit(launched, console, end_descriptor)
    if memory.report_exit(launched.memory_watcher, directory, usage, is_first=True):
        wait_status = signal.SIGKILL  # the kernel would have killed it at its peak
    records.record_exit(directory, wait_status, oom_file=launched.oom)


def _open_end_descriptor(launched: Launched) -> int:
    """Return a descriptor that becomes readable when the container must end.

    That is when its first process exits or, for a step of an image build, when the builder does.
    """
    if not launched.builder:
        return exit_descriptor(launched.pid)
    # An epoll descriptor is itself readable as soon as one of its members is.
    with select.epoll() as either_exit:
        either_exit.register(exit_descriptor(launched.pid), select.EPOLLIN)
        either_exit.register(exit_descriptor(launched.builder), select.EPOLLIN)
        return os.dup(either_exit.fileno())


def _copy_until_all_exit(
    launched: Launched, console: Console, end_descriptor: int
) -> tuple[int, resource.struct_rusage]:
    """Copy the streams until no process is left; return the first one's wait status and usage."""

    def kill_all() -> None:
        leftovers.kill(process_group=launched.pid, cgroups=launched.cgroups)

    gc.freeze()  # or a collection would copy the pages that all shims share
    gc.enable()
    console.run(end_descriptor, kill_all)
    select.select([end_descriptor], [], [])  # the container may have closed its output early
    kill_all()
    _, status, usage = os.wait4(launched.pid, 0)
    leftovers.end_descendants()
    return status, usage
