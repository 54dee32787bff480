"""The shim of one container: starts it, logs its output, and records its exit status.

It reads `spec.json`, writes `state.json` when the container starts, and writes `exit.json` last.
"""

import fcntl
import gc
import json
import os
import select
import signal
import socket
from contextlib import suppress

from pybernetes.linux import namespaces, prctl, users
from pybernetes.linux.pids import exit_descriptor, start_time

from ..spec import Exited, Spec, Started, StartError
from . import leftovers
from .console import READ_BYTES, Console, listen, streams
from .descriptors import receive
from .init import TERMINAL, container
from .log import Log, now

SHIM_OOM_SCORE_ADJ = "-999"
"""The shim's oom_score_adj, as in other engines, since a container dies with its shim."""


def run(directory: str, boot: str, client: socket.socket) -> int:
    """Run the container in `directory` until it exits; return the shim's exit code.

    `client` receives `ok` once the program runs, or else the error.
    """
    with open(f"{directory}/spec.json") as file:
        spec = Spec.parse(json.load(file))
    os.umask(0o077)  # the logs must be private
    for layer in (*spec.layers, *spec.volume_layers):  # nobody removes them until this exits
        fcntl.flock(os.open(layer, os.O_RDONLY | os.O_DIRECTORY), fcntl.LOCK_SH)
    listener = listen(directory)
    child_streams, outputs, stdin = streams(spec)
    shim_socket, child_socket = socket.socketpair()
    enter_namespaces(spec)
    prctl.adopt_orphans()
    started = now()
    pid = os.fork()
    if pid == 0:
        shim_socket.close()
        container(spec, child_streams, child_socket)
    child_socket.close()
    for descriptor in set(child_streams or ()):
        os.close(descriptor)
    exit_fd = exit_descriptor(pid)
    if spec.builder:  # its exit counts as the container's
        either = select.epoll()
        for descriptor in (exit_fd, exit_descriptor(spec.builder)):
            either.register(descriptor, select.EPOLLIN)
        exit_fd = either.fileno()
    # Record the process before it execs, so that this client or the next can find it.
    record_start(directory, pid, started, boot)
    if spec.runs_once:  # the record must outlast a power loss
        os.fsync(descriptor := os.open(directory, os.O_RDONLY | os.O_DIRECTORY))
        os.close(descriptor)
    terminal, error_text = wait_for_exec(shim_socket)
    if error_text:
        os.waitpid(pid, 0)
        os.unlink(f"{directory}/state.json")
        raise StartError(error_text.decode(errors="replace"))
    with suppress(BrokenPipeError):  # the client has exited; the next one finds this shim
        client.sendall(b"ok")
    client.close()
    if terminal is not None:
        outputs, stdin = {terminal: "stdout"}, terminal if spec.stdin else None
    log = Log(f"{directory}/log", spec.log_bytes_max, spec.log_files_max, spec.log_link)
    console = Console(log, outputs, stdin, listener, spec, terminal)
    del child_streams, shim_socket, child_socket
    gc.freeze()
    gc.enable()
    signal.signal(signal.SIGCHLD, lambda *_: leftovers.reap(but=pid))
    leftovers.reap(but=pid)
    console.run(exit_fd, lambda: leftovers.kill(pid, spec.cgroups))
    select.select([exit_fd], [], [])  # it may have closed its output early
    leftovers.kill(pid, spec.cgroups)
    _, status = os.waitpid(pid, 0)
    leftovers.end()
    record_exit(directory, spec, os.waitstatus_to_exitcode(status))
    return 0


def enter_namespaces(spec: Spec) -> None:
    """Become root of a rootless container's user namespace, and set the child's PID namespace."""
    if spec.cluster_userns and not spec.inside_userns:
        namespaces.enter(spec.cluster_userns)
    elif spec.mode.is_rootless and not spec.inside_userns:
        users.enter_own()
    if spec.pidns:
        namespaces.enter(spec.pidns)
    elif spec.mode.has_namespaces and not spec.host_pid:
        namespaces.unshare(namespaces.PID)


def wait_for_exec(child: socket.socket) -> tuple[int | None, bytes]:
    """Let the container exec; return the PTY master, if any, and the error message."""
    terminal, error_text = None, b""
    with suppress(BrokenPipeError):  # the child has failed; its error follows
        child.sendall(b"1")
    while True:
        try:
            data, descriptors = receive(child, READ_BYTES, 1)
        except ConnectionResetError:  # the child exited before reading
            data = b""
        if not data:
            return terminal, error_text
        terminal = descriptors[0] if descriptors else terminal
        error_text += data.removeprefix(TERMINAL)


def record_start(directory: str, pid: int, started: str, boot: str) -> None:
    """Write `state.json`."""
    state = Started(started, pid, os.getpid(), start_time(os.getpid()) or "", boot)
    write_json(f"{directory}/state.json", state._asdict())
    with suppress(PermissionError), open("/proc/self/oom_score_adj", "w") as file:
        file.write(SHIM_OOM_SCORE_ADJ)


def record_exit(directory: str, spec: Spec, code: int) -> None:
    """Write `exit.json`."""
    is_oom = bool(spec.oom) and oom_kills(spec.oom) > 0
    exited = Exited(code if code >= 0 else 128 - code, now(), max(0, -code), is_oom)
    write_json(f"{directory}/exit.json", exited._asdict())


def oom_kills(path: str) -> int:
    """Return a cgroup's OOM kill count."""
    with suppress(OSError), open(path) as file:  # the cgroup may be gone
        return next((int(line.split()[1]) for line in file if line.startswith("oom_kill ")), 0)
    return 0


def write_json(path: str, value: object) -> None:
    """Write a JSON file atomically."""
    with open(path + ".partial", "w") as file:
        json.dump(value, file)
    os.rename(path + ".partial", path)
