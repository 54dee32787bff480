"""Runs an extra command in a running container, for `kubectl exec` or a probe.

Its shim forks the command, which joins the container, and stays as the command's parent, to report
its exit code and to clean up after it.
"""

import os
import resource
import select
import signal
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import NoReturn

from pybernetes.linux import apparmor_labels, prctl
from pybernetes.linux.pids import exit_descriptor

from ..spec import Spec, Started, describe
from . import command_server, exit_codes, leftovers
from .descriptors import Streams
from .memory import requests as memory
from .setup import isolation
from .setup.steps import become_program


def enter(
    directory: str, argv: Sequence[str], streams: Streams, client: socket.socket, *, tty: bool
) -> None:
    """Run a command, and send its exit code to the client.

    `directory` is the container's. The command is killed when the client disconnects or the
    container exits.
    """
    if not command_server.exists(directory):
        container_pid = Started.read(directory).pid
        spec = Spec.read(directory)
        memory.watch_descendants(spec, os.getpid())
        run_command(spec, container_pid, argv, streams, client, tty=tty)
        return
    try:
        command_server.hand_over(directory, argv, streams, client, tty=tty)
    except OSError as error:  # the container has just exited
        _refuse(error, streams, client)


def run_command(
    container_spec: Spec,
    container_pid: int,
    argv: Sequence[str],
    streams: Streams,
    client: socket.socket,
    *,
    tty: bool,
) -> None:
    """Like `enter`, as the command's parent. `container_pid` is the container's first process."""
    spec = container_spec._replace(argv=argv, tty=tty)
    if tty:
        spec = spec._replace(env={"TERM": "xterm", **spec.env})
    try:
        container_exit_fd = exit_descriptor(container_pid)
        isolation.prepare_to_join(spec, container_pid)
    except OSError as error:  # the container has just exited
        _refuse(error, streams, client)
        return
    # The command may leave background processes behind. A PID namespace or a tracer ends them with
    # the container; without either, this process has to.
    watches_background = not (spec.mode.has_namespaces or spec.mode.is_traced)
    if watches_background:
        prctl.adopt_orphans()
    pid = os.fork()
    if pid == 0:
        _be_command(spec, streams, container_pid)
    apparmor_labels.leave_own_profile()  # so that a confined command accepts our SIGKILL
    if watches_background:
        leftovers.tie_to_descriptors(pid)  # they stay open until this process exits
    for descriptor in streams:
        os.close(descriptor)
    code, usage = _wait_or_kill(pid, interrupting_fds=[client.fileno(), container_exit_fd])
    if not spec.mode.is_traced:  # otherwise its tracer has done this
        code = memory.final_exit_code(spec, code, usage, is_first=False)
    _send_exit_code(client, code)
    if watches_background:
        _watch_background(container_exit_fd)


def _be_command(spec: Spec, streams: Streams, container_pid: int) -> NoReturn:
    """In the forked child: join the container and exec the command, or exit with an error code."""
    code = exit_codes.NOT_FOUND
    try:
        prctl.die_with_parent()
        become_program(spec, open_streams=lambda: streams, container_pid=container_pid)
    except Exception as error:  # only the command's output can report it, even if it is a bug
        if isinstance(error.__cause__, PermissionError):
            code = exit_codes.NOT_ALLOWED
        _write_error(streams, describe(error))
    finally:
        os._exit(code)


def _wait_or_kill(
    pid: int, *, interrupting_fds: Sequence[int]
) -> tuple[int, resource.struct_rusage]:
    """Return a child's exit code and usage; kill it if one of `interrupting_fds` gets readable."""
    child_exit_fd = exit_descriptor(pid)
    readable, _, _ = select.select([child_exit_fd, *interrupting_fds], [], [])
    if readable != [child_exit_fd]:
        os.kill(pid, signal.SIGKILL)  # the child may not lead a process group yet
        with suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)
    _, status, usage = os.wait4(pid, 0)
    return exit_codes.of_status(status), usage


def _watch_background(container_exit_fd: int) -> None:
    """Stay while the command's background processes run, and end them with the container."""

    def exit_if_childless(*_: object) -> None:
        has_children_left = leftovers.reap()
        if not has_children_left:
            os._exit(0)

    signal.signal(signal.SIGCHLD, exit_if_childless)
    exit_if_childless()
    select.select([container_exit_fd], [], [])
    leftovers.end_descendants()


def _refuse(error: OSError, streams: Streams, client: socket.socket) -> None:
    _write_error(streams, f"cannot enter the container: {error}")
    _send_exit_code(client, exit_codes.NOT_ALLOWED)


def _write_error(streams: Streams, text: str) -> None:
    _stdin, _stdout, stderr = streams
    os.write(stderr, f"{text}\n".encode())


def _send_exit_code(client: socket.socket, code: int) -> None:
    with client, suppress(BrokenPipeError):
        client.sendall(str(code).encode())
