"""Forks a container's first process for its shim, and records the start.

The first process talks to the shim over a socket:

1. It builds its root file system, and waits for GO. The shim sends GO once `state.json` exists.
   With that file, the program that asked for the container can find it, even after a restart.
2. It sets up its stdin, stdout and stderr. With a TTY, it sends TERMINAL and the PTY's master.
3. Its exec closes the socket. If the set-up fails, it sends the error first.

`launch` normally runs in a short-lived fork of the shim, the *launcher*, to save memory (see
`run.py`). The shim adopts the first process when the launcher exits.
"""

import fcntl
import marshal
import os
import socket
from contextlib import suppress
from functools import partial
from typing import NamedTuple, NoReturn

from pybernetes.linux import landlock, prctl
from pybernetes.linux.pids import start_time

from ..spec import PLAIN, Spec, Started, StartError, describe
from . import command_server, exit_codes, leftovers, records
from .console import READ_BYTES, create_pipes, listen
from .descriptors import Streams, is_readable, receive, send
from .enter import run_command
from .log import now
from .memory import requests as memory
from .namespaced.devices import mount_console
from .setup import cgroups, isolation
from .setup.steps import become_program
from .terminal import make_terminal

GO = b"1"
TERMINAL = b"\0"
SHIM_OOM_SCORE = -999
"""Keeps the OOM killer away from the shim, since a container dies with its shim."""


class Launched(NamedTuple):
    """A container that waits for GO, with the fields of its `Spec` that the shim still needs."""

    pid: int
    """The PID of the first process."""
    descriptors: dict[str, int]
    """The shim's descriptors, by name.

    - `first process`: the socket to that process
    - `listener`: the socket that clients attach to
    - `stdout`, `stderr`, `stdin`: the pipes, as far as the container has them
    - `layer N`: a lock that keeps the image store from removing a layer
    - `tie N`: see `leftovers.tie_to_descriptors`
    """
    has_stdin: bool
    stdin_once: bool
    builder: int
    cgroups: list[str]
    oom: str
    memory_watcher: str
    """Empty under the tracer, which reports the exit itself."""
    log_bytes_max: int
    log_files_max: int
    log_link: str


def launch(directory: str, boot: str, shim_pid: int) -> Launched:
    """Fork the first process of the container in `directory`. Raises StartError, OSError.

    `boot` identifies the host's current boot.
    """
    spec = Spec.read(directory)
    memory.watch_descendants(spec, shim_pid)
    descriptors = _lock_layers(spec)
    descriptors["listener"] = listen(directory).detach()
    pipes = create_pipes(spec)
    descriptors |= pipes.shim_ends
    started_at = now()
    # The next step may enter a user namespace, from which a /proc with `hidepid` hides the shim.
    shim_started = start_time(shim_pid) or ""
    # The socket exists before the record of the start, so that no command can miss the server.
    has_domain = spec.mode.is_traced and landlock.is_available()
    commands = command_server.listen(directory) if has_domain and not spec.builder else None
    pid, to_child = _fork_first_process(spec, pipes.container_ends, commands)
    descriptors["first process"] = to_child.detach()
    if spec.mode == PLAIN:  # neither a PID namespace nor a tracer ends its other processes
        descriptors["tie 1"], descriptors["tie 2"] = leftovers.tie_to_descriptors(pid)
    started = Started(
        started_at=started_at,
        pid=pid,
        shim=shim_pid,
        shim_started=shim_started,
        boot=boot,
    )
    records.record_start(directory, started, is_durable=spec.runs_once)
    cgroups.set_oom_score(SHIM_OOM_SCORE, pid=shim_pid)
    return Launched(
        pid=pid,
        descriptors=descriptors,
        has_stdin=spec.stdin,
        stdin_once=spec.stdin_once,
        builder=spec.builder,
        cgroups=list(spec.cgroups),
        oom=spec.oom,
        memory_watcher="" if spec.mode.is_traced else spec.memory_watcher,
        log_bytes_max=spec.log_bytes_max,
        log_files_max=spec.log_files_max,
        log_link=spec.log_link,
    )


def _lock_layers(spec: Spec) -> dict[str, int]:
    """Keep the image store from removing the container's layers, while the descriptors are open."""
    locks = {}
    for number, layer in enumerate((*spec.layers, *spec.volume_layers)):
        descriptor = os.open(layer, os.O_RDONLY | os.O_DIRECTORY)
        fcntl.flock(descriptor, fcntl.LOCK_SH)
        locks[f"layer {number}"] = descriptor
    return locks


def _fork_first_process(
    spec: Spec, pipes: Streams | None, commands: socket.socket | None
) -> tuple[int, socket.socket]:
    """Return the PID of the child, and the socket to it. `commands` is for its command server."""
    to_child, to_shim = socket.socketpair()
    isolation.prepare_to_create(spec)
    pid = os.fork()
    if pid == 0:
        to_child.close()
        _be_first_process(spec, pipes, to_shim, commands)
    to_shim.close()
    if commands is not None:
        commands.close()
    for descriptor in pipes or ():
        os.close(descriptor)
    return pid, to_child


def _be_first_process(
    spec: Spec, pipes: Streams | None, to_shim: socket.socket, commands: socket.socket | None
) -> NoReturn:
    """In the child: set up the container and exec its program, or send the error to the shim."""

    def open_streams() -> Streams:
        _wait_for_go(to_shim)
        if pipes is not None:
            return pipes
        master, peer = make_terminal("/dev/ptmx")
        if spec.mode.has_namespaces:
            mount_console(spec, peer)
        send(to_shim, TERMINAL, master)
        return peer, peer, peer

    def start_command_server() -> None:
        if commands is not None:
            command_spec = spec._replace(cgroups=())  # a command inherits them from the server
            command_server.start(commands, partial(run_command, command_spec, os.getpid()))

    try:
        become_program(spec, open_streams=open_streams, on_confined=start_command_server)
    except Exception as error:  # only the shim can report it, even if it is a bug
        to_shim.sendall(describe(error).encode())
    finally:
        os._exit(exit_codes.NOT_FOUND)


def _wait_for_go(to_shim: socket.socket) -> None:
    """Wait until the shim is this process's parent, and from then on die with it."""
    to_shim.recv(len(GO))
    prctl.die_with_parent()
    if is_readable(to_shim.fileno()):  # the shim sends nothing after GO, so this is the end
        raise StartError("the shim has exited")


def launch_in_fork(directory: str, boot: str) -> Launched:
    """Call `launch` in a launcher, and wait until that has exited. Raises StartError.

    This process must adopt orphans. The launcher sends each descriptor in a message with its name,
    and then one message without a descriptor: the result, or the text of an error.
    """
    shim_pid = os.getpid()
    to_launcher, to_shim = socket.socketpair(type=socket.SOCK_SEQPACKET)
    launcher_pid = os.fork()
    if launcher_pid == 0:
        to_launcher.close()
        _be_launcher(directory, boot, shim_pid, to_shim)
    to_shim.close()
    descriptors = {}
    while True:
        message, received = receive(to_launcher, READ_BYTES, descriptors_max=1)
        if not received:
            break
        descriptors[message.decode()] = received[0]
    to_launcher.close()
    _, status = os.waitpid(launcher_pid, 0)
    if os.WIFSIGNALED(status):
        raise StartError("the launcher was killed")
    if status != 0:
        raise StartError(message.decode(errors="replace"))
    return Launched(descriptors=descriptors, **marshal.loads(message))


def _be_launcher(directory: str, boot: str, shim_pid: int, to_shim: socket.socket) -> NoReturn:
    exit_code = 1
    try:
        prctl.die_with_parent()
        # Otherwise the first process would keep the socket open, and hide this process's death.
        os.register_at_fork(after_in_child=to_shim.close)
        fields = launch(directory, boot, shim_pid)._asdict()
        for name, descriptor in fields.pop("descriptors").items():
            send(to_shim, name.encode(), descriptor)
        to_shim.send(marshal.dumps(fields))
        exit_code = 0
    except Exception as error:  # only the shim can report it, even if it is a bug
        to_shim.send(describe(error).encode())
    finally:
        os._exit(exit_code)


def send_go_and_wait_for_exec(launched: Launched) -> int | None:
    """Let the first process run its program; return its PTY's master, if any. Raises StartError."""
    terminal = None
    error_text = b""
    with socket.socket(fileno=launched.descriptors.pop("first process")) as to_child:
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
