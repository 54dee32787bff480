"""The shim of one container: the process that starts it, logs its output, and records its exit.

The shim forks the container's first process, and the two talk over a socket:

1. The shim writes `state.json`, and sends GO. With that file, the program that asked for the
   container (the "client") can find the process, even after a restart.
2. Meanwhile the child builds its root file system. It waits for GO before it sets up its stdin,
   stdout and stderr. With a TTY, it then sends TERMINAL and the PTY's master.
3. The child's exec closes the socket. If the set-up fails, the child sends the error first.

The shim then copies the output until the first process exits. It kills the remaining processes,
and writes `exit.json` last.
"""

import fcntl
import gc
import json
import os
import select
import signal
import socket
from contextlib import suppress
from typing import NoReturn

from pybernetes.linux import prctl
from pybernetes.linux.pids import exit_descriptor, start_time

from ..spec import EXIT_FILE, LOG_FILE, STATE_FILE, Exited, Spec, Started, StartError, describe
from . import exit_codes, leftovers
from .console import READ_BYTES, Console, create_pipes, listen
from .descriptors import Streams, receive
from .log import Log, now
from .namespaced.devices import mount_console
from .protocol import OK
from .setup import cgroups, isolation
from .setup.steps import become_program
from .terminal import make_terminal

GO = b"1"
TERMINAL = b"\0"
PRIVATE_UMASK = 0o077
"""The shim's own umask, which keeps the logs from other users."""
SHIM_OOM_SCORE = -999
"""Keeps the OOM killer away from the shim, since a container dies with its shim."""


def run(directory: str, boot: str, client: socket.socket) -> None:
    """Run the container in `directory` until it exits. Raises StartError, OSError.

    `boot` identifies the host's current boot. `client` leads to the program that asked for the
    container, and gets OK once it runs.
    """
    spec = Spec.read(directory)
    os.umask(PRIVATE_UMASK)
    _lock_layers(spec)
    listener = listen(directory)
    pipes = create_pipes(spec)
    started_at = now()
    pid, to_child = _fork_first_process(spec, pipes.container_ends)
    end_descriptor = _open_end_descriptor(spec, pid)
    shim_pid = os.getpid()
    started = Started(
        started_at=started_at,
        pid=pid,
        shim=shim_pid,
        shim_started=start_time(shim_pid) or "",
        boot=boot,
    )
    _record_start(directory, started, is_durable=spec.runs_once)
    cgroups.set_oom_score(SHIM_OOM_SCORE)
    try:
        with to_child:
            terminal = _send_go_and_wait_for_exec(to_child)
    except StartError:
        os.waitpid(pid, 0)
        os.unlink(f"{directory}/{STATE_FILE}")
        raise
    with client, suppress(BrokenPipeError):  # the client has exited; the next one finds this shim
        client.sendall(OK.encode())
    if terminal is not None:
        pipes = pipes._replace(outputs={terminal: "stdout"}, stdin=terminal if spec.stdin else None)
    log = Log(f"{directory}/{LOG_FILE}", spec.log_bytes_max, spec.log_files_max, spec.log_link)
    console = Console(
        log=log,
        outputs=pipes.outputs,
        stdin=pipes.stdin,
        listener=listener,
        spec=spec,
        terminal=terminal,
    )
    wait_status = _copy_until_all_exit(spec, console, first_pid=pid, end_descriptor=end_descriptor)
    _record_exit(directory, spec, wait_status)


def _lock_layers(spec: Spec) -> None:
    """Keep the image store from removing the container's layers until this process exits."""
    for layer in (*spec.layers, *spec.volume_layers):
        # The descriptor is never closed, so the lock lasts as long as this process.
        fcntl.flock(os.open(layer, os.O_RDONLY | os.O_DIRECTORY), fcntl.LOCK_SH)


def _fork_first_process(spec: Spec, pipes: Streams | None) -> tuple[int, socket.socket]:
    """Return the PID of the child, and the socket to it."""
    to_child, to_shim = socket.socketpair()
    isolation.prepare_to_create(spec)
    prctl.adopt_orphans()
    pid = os.fork()
    if pid == 0:
        to_child.close()
        _be_first_process(spec, pipes, to_shim)
    to_shim.close()
    for descriptor in pipes or ():
        os.close(descriptor)
    return pid, to_child


def _be_first_process(spec: Spec, pipes: Streams | None, to_shim: socket.socket) -> NoReturn:
    """In the child: set up the container and exec its program, or send the error to the shim."""

    def open_streams() -> Streams:
        if not to_shim.recv(len(GO)):
            raise StartError("the shim has exited")
        if pipes is not None:
            return pipes
        master, peer = make_terminal("/dev/ptmx")
        if spec.mode.has_namespaces:
            mount_console(spec, peer)
        socket.send_fds(to_shim, [TERMINAL], [master])
        return peer, peer, peer

    try:
        prctl.die_with_parent()
        become_program(spec, open_streams=open_streams)
    except Exception as error:  # only the shim can report it, even if it is a bug
        to_shim.sendall(describe(error).encode())
    finally:
        os._exit(exit_codes.NOT_FOUND)


def _open_end_descriptor(spec: Spec, pid: int) -> int:
    """Return a descriptor that becomes readable when the container must end.

    That is when its first process exits or, for a step of an image build, when the builder does.
    """
    if not spec.builder:
        return exit_descriptor(pid)
    # An epoll descriptor is itself readable as soon as one of its members is.
    with select.epoll() as either_exit:
        either_exit.register(exit_descriptor(pid), select.EPOLLIN)
        either_exit.register(exit_descriptor(spec.builder), select.EPOLLIN)
        return os.dup(either_exit.fileno())


def _send_go_and_wait_for_exec(to_child: socket.socket) -> int | None:
    """Let the child run its program; return the master of its PTY, if any. Raises StartError."""
    terminal = None
    error_text = b""
    with suppress(BrokenPipeError):  # the child has failed already; its error follows
        to_child.sendall(GO)
    with suppress(ConnectionResetError):  # after that error, if the child has not read GO
        while True:
            data, descriptors = receive(to_child, READ_BYTES, descriptors_max=1)
            if not data:
                break
            if descriptors:
                terminal = descriptors[0]
            error_text += data.removeprefix(TERMINAL)
    if error_text:
        raise StartError(error_text.decode(errors="replace"))
    return terminal


def _copy_until_all_exit(
    spec: Spec, console: Console, *, first_pid: int, end_descriptor: int
) -> int:
    """Copy the streams until the container has no process; return the first one's wait status."""

    def kill_all() -> None:
        leftovers.kill(process_group=first_pid, cgroups=spec.cgroups)

    gc.freeze()  # or a collection would copy the pages that all shims share
    gc.enable()
    # The container's orphaned processes become children of the shim, which must reap them.
    signal.signal(signal.SIGCHLD, lambda *_: leftovers.reap(except_pid=first_pid))
    leftovers.reap(except_pid=first_pid)
    console.run(end_descriptor, kill_all)
    select.select([end_descriptor], [], [])  # the container may have closed its output early
    kill_all()
    _, status = os.waitpid(first_pid, 0)
    leftovers.end_descendants()
    return status


def _record_start(directory: str, state: Started, *, is_durable: bool) -> None:
    """Write `state.json`. With `is_durable`, make sure that its existence survives a power loss.

    That is for a container that must run only once. The file's existence shows that it has started,
    so only the directory is synced.
    """
    _write_record(f"{directory}/{STATE_FILE}", state)
    if is_durable:
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        os.fsync(descriptor)
        os.close(descriptor)


def _record_exit(directory: str, spec: Spec, wait_status: int) -> None:
    exited = Exited(
        code=exit_codes.of_status(wait_status),
        finished_at=now(),
        signal=os.WTERMSIG(wait_status) if os.WIFSIGNALED(wait_status) else 0,
        oom_killed=bool(spec.oom) and _count_oom_kills(spec.oom) > 0,
    )
    _write_record(f"{directory}/{EXIT_FILE}", exited)


def _count_oom_kills(path: str) -> int:
    """Return the `oom_kill` counter from a cgroup's file at `path`; 0 if it cannot be read."""
    with suppress(OSError), open(path) as file:  # the cgroup may be gone
        for line in file:
            name, _, count = line.partition(" ")
            if name == "oom_kill":
                return int(count)
    return 0


def _write_record(path: str, record: Started | Exited) -> None:
    with open(f"{path}.partial", "w") as file:
        # json.dump would run the encoder in Python, and dirty pages that the shims share.
        file.write(json.dumps(record._asdict()))
    os.rename(f"{path}.partial", path)
