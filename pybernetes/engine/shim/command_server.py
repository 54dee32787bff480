"""Starts the commands of a traced container from inside the container's Landlock domain.

No process can join a domain. In a domain of its own, a command could neither signal the container's
processes nor use their entries in /proc. So the container's tracer has a child, the *command
server*, to which a command's shim hands its request.

A request is one byte for each of DESCRIPTORS_COUNT descriptors (the standard streams and the
client's connection), and then JSON. A server outlives an upgrade, so that format must not change.
"""

import json
import os
import signal
import socket
from collections.abc import Sequence
from contextlib import chdir, suppress
from typing import NoReturn, Protocol

from pybernetes.linux import prctl

from ..spec import describe
from .descriptors import STANDARD_STREAMS, Streams, receive, send

SOCKET_NAME = "commands"
"""The name of the socket in the container's directory."""
DESCRIPTORS_COUNT = 4


class RunCommand(Protocol):
    """Runs a command in the container, and sends its exit code to the client."""

    def __call__(
        self, argv: Sequence[str], streams: Streams, client: socket.socket, *, tty: bool
    ) -> None: ...


def listen(directory: str) -> socket.socket:
    """Create the socket of the container in a directory."""
    listener = socket.socket(socket.AF_UNIX)
    with chdir(directory):  # the whole path may be too long for a socket address
        listener.bind(SOCKET_NAME)
    listener.listen()
    return listener


def exists(directory: str) -> bool:
    """Return whether the container in a directory has a command server."""
    return os.path.lexists(f"{directory}/{SOCKET_NAME}")


def hand_over(
    directory: str, argv: Sequence[str], streams: Streams, client: socket.socket, *, tty: bool
) -> None:
    """Pass a command to a container's server, which then responds to the client. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as server:
        with chdir(directory):
            server.connect(SOCKET_NAME)
        for descriptor in (*streams, client.fileno()):
            send(server, b".", descriptor)
        server.sendall(json.dumps({"argv": argv, "tty": tty}).encode())


def start(listener: socket.socket, run_command: RunCommand) -> None:
    """Fork the server, which exits with this process."""
    if os.fork() == 0:
        try:
            _serve(listener, run_command)
        finally:
            os._exit(1)
    listener.close()


def _serve(listener: socket.socket, run_command: RunCommand) -> NoReturn:
    prctl.die_with_parent()
    os.setsid()  # the container's stop signal goes to the tracer's process group
    _close_all_but(listener.fileno())
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps the children
    while True:
        connection, _ = listener.accept()
        with connection, suppress(BlockingIOError):  # if no fork is possible, the command fails
            if os.fork() == 0:
                listener.close()
                _handle(connection, run_command)


def _close_all_but(kept: int) -> None:
    """Release the container's output and its socket to the shim, which waits for their ends."""
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in STANDARD_STREAMS:
        os.dup2(null, descriptor)
    os.closerange(len(STANDARD_STREAMS), kept)
    os.closerange(kept + 1, os.sysconf("SC_OPEN_MAX"))


def _handle(connection: socket.socket, run_command: RunCommand) -> NoReturn:
    """In a fork, serve one request."""
    try:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        received = [receive(connection, 1, descriptors_max=1) for _ in range(DESCRIPTORS_COUNT)]
        stdin, stdout, stderr, client_fd = (descriptors[0] for _, descriptors in received)
        with connection, connection.makefile("rb") as file:
            request = json.load(file)
        client = socket.socket(fileno=client_fd)
        try:
            run_command(request["argv"], (stdin, stdout, stderr), client, tty=request["tty"])
        except Exception as error:  # only the client can report it, even if it is a bug
            client.sendall(describe(error).encode())
    finally:
        os._exit(0)
