"""Runs a command in a running container, with its confinement."""

import fcntl
import json
import os
import select
import signal
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress

from pybernetes.linux import namespaces, prctl
from pybernetes.linux.pids import exit_descriptor

from ..spec import Spec, Started, StartError, describe
from . import host, leftovers
from .init import FILE_MODE_MASK, apply_identity, execute, join, trace
from .terminal import set_controlling_terminal

NAMESPACES = ("cgroup", "ipc", "uts", "net", "mnt")
NS_GET_USERNS = 0xB701
"""The ioctl that returns a namespace's owning user namespace."""
NOT_ALLOWED, NOT_FOUND = 126, 127
"""The shell's exit codes for a command that cannot be started."""


def enter(
    directory: str, argv: Sequence[str], streams: Sequence[int], client: socket.socket, *, tty: bool
) -> int:
    """Run a command on three streams and send its exit code.

    It is killed when the client disconnects or the container exits.
    """
    with open(f"{directory}/spec.json") as file:
        spec = Spec.parse(json.load(file))._replace(argv=argv, tty=tty)
    with open(f"{directory}/state.json") as file:
        container_pid = Started(**json.load(file)).pid
    opened_namespaces = []
    try:
        container = exit_descriptor(container_pid)
        # Otherwise it has no namespaces, and those of another user's process cannot be read.
        if spec.mode.has_namespaces or host.can_isolate():
            enter_user_namespace(container_pid)
            opened_namespaces = open_namespaces(container_pid)
            if not shares_namespace(container_pid, "pid"):
                namespaces.enter(f"/proc/{container_pid}/ns/pid")
    except OSError as error:  # the container has just exited
        os.write(streams[2], f"cannot enter the container: {error}\n".encode())
        client.sendall(str(NOT_ALLOWED).encode())
        return 1
    # Nothing else would end its background processes. A tracer ends its own.
    if stays := not (spec.mode.has_namespaces or spec.mode.is_traced):
        prctl.adopt_orphans()
    pid = os.fork()
    if pid == 0:
        for number, descriptor in enumerate(streams):
            os.dup2(descriptor, number)
        os._exit(command(spec, container_pid, opened_namespaces))
    for descriptor in [*streams, *opened_namespaces]:
        os.close(descriptor)
    poll = select.poll()
    child = exit_descriptor(pid)
    for descriptor in (client.fileno(), container, child):
        poll.register(descriptor, select.POLLIN)
    if any(descriptor != child for descriptor, _ in poll.poll()):
        os.kill(pid, signal.SIGKILL)  # it may not lead a process group yet
        with suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)
    _, status = os.waitpid(pid, 0)
    code = os.waitstatus_to_exitcode(status)
    with suppress(BrokenPipeError):
        client.sendall(str(code if code >= 0 else 128 - code).encode())
    if stays:
        client.close()
        signal.signal(signal.SIGCHLD, lambda *_: leftovers.reap() or os._exit(0))
        if leftovers.reap():
            select.select([container], [], [])
            leftovers.end()
    return 0


def enter_user_namespace(pid: int) -> None:
    """Enter the user namespace that owns a container's mounts; its process may be in another."""
    with open(f"/proc/{pid}/ns/mnt") as files:
        owner = fcntl.ioctl(files.fileno(), NS_GET_USERNS)
    if not os.path.samestat(os.fstat(owner), os.stat("/proc/self/ns/user")):
        namespaces.enter(owner)
    os.close(owner)


def open_namespaces(pid: int) -> list[int]:
    """Open those namespaces of a process that differ from ours, except the PID namespace."""
    names = [name for name in NAMESPACES if not shares_namespace(pid, name)]
    return [os.open(f"/proc/{pid}/ns/{name}", os.O_RDONLY) for name in names]


def shares_namespace(pid: int, name: str) -> bool:
    """Return whether a process is in the same namespace as this one."""
    return os.path.samefile(f"/proc/{pid}/ns/{name}", f"/proc/self/ns/{name}")


def command(spec: Spec, container_pid: int, entered: Sequence[int]) -> int:
    """Exec the command; return an exit code if that fails."""
    prctl.die_with_parent()
    os.setsid()
    os.umask(FILE_MODE_MASK)
    try:
        userns = join(spec)
        trace(spec, container_pid)
        sys.meta_path.clear()  # from here on an import would run the image's code, as root
        for descriptor in entered:
            namespaces.enter(descriptor)
        if spec.tty:
            set_controlling_terminal()
        execute(
            spec.argv, ({"TERM": "xterm"} if spec.tty else {}) | {**apply_identity(spec, userns)}
        )
    except (StartError, OSError) as error:
        os.write(2, f"{describe(error)}\n".encode())
        return NOT_ALLOWED if isinstance(error.__cause__, PermissionError) else NOT_FOUND
