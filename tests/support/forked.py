"""Starts Pybernetes programs as forks of a process that has preloaded them.

A cold start of a store or an API server costs almost a second of CPU, which adds up in tests that
restart them. So each test process has one fork server that imports them once. A started program is
an ordinary process: it can be killed, paused and waited for.
"""

import atexit
import gc
import json
import os
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path

from pybernetes import transport
from pybernetes.cluster import forks, programs
from pybernetes.component.rpc import transports

PRELOADED = ("pybernetes-store", "pybernetes-apiserver")
MESSAGE_BYTES_MAX = 1 << 16


class Forked:
    """A forked program, with the subset of the Popen interface that tests need."""

    def __init__(self, program: str, flags: Sequence[str], log: Path) -> None:
        """Start the program in the current directory, appending its output to `log`."""
        request = {
            "program": program,
            "flags": [*flags],
            "log": str(log),
            "directory": str(Path.cwd()),
            "transport": transports.chosen_pair(),
        }
        self.returncode: int | None = None
        self._connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._connection.connect(_address(_server().pid))
        self._connection.send(json.dumps(request).encode())
        self.pid = int(self._connection.recv(MESSAGE_BYTES_MAX))

    def poll(self) -> int | None:
        """Return the exit code or the negated signal number, or None while the program runs."""
        return self._exit_code_within(0)

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the program to exit; return as `poll`. Raises subprocess.TimeoutExpired."""
        code = self._exit_code_within(timeout)
        if code is None:
            raise subprocess.TimeoutExpired(str(self.pid), timeout or 0)
        return code

    def send_signal(self, number: int) -> None:
        """Send a signal, unless the program is known to have exited."""
        if self.poll() is None:
            # the process has just exited; `wait` returns its exit code
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        """Send SIGKILL."""
        self.send_signal(signal.SIGKILL)

    def terminate(self) -> None:
        """Send SIGTERM."""
        self.send_signal(signal.SIGTERM)

    def _exit_code_within(self, timeout_s: float | None) -> int | None:
        if self.returncode is None and select.select([self._connection], [], [], timeout_s)[0]:
            self.returncode = int(self._connection.recv(MESSAGE_BYTES_MAX))
            self._connection.close()
        return self.returncode


@cache
def _server() -> "subprocess.Popen[bytes]":
    """Return the fork server, which exits with this process."""
    command = (sys.executable, "-m", __name__)
    server = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert server.stdin is not None
    assert server.stdout is not None
    atexit.register(server.stdout.close)
    atexit.register(server.wait)
    atexit.register(server.stdin.close)
    assert server.stdout.readline(), "the process that forks did not start"
    return server


def _address(pid: int) -> str:
    """Return the abstract socket address of a fork server."""
    return f"\0pybernetes-forks-{pid}"


def _serve() -> None:
    """Fork a program for each request, until stdin closes."""
    for program in PRELOADED:
        programs.load(program)
    if transports.chosen_pair() is transports.Pair.H2:
        transport.load()
    gc.freeze()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # reap the monitor processes automatically
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
        listener.bind(_address(os.getpid()))
        listener.listen()
        sys.stdout.write("ready\n")
        sys.stdout.flush()
        while sys.stdin not in select.select([listener, sys.stdin], [], [])[0]:
            connection, _ = listener.accept()
            with connection:
                forks.fork(partial(_monitor, connection, listener))


def _monitor(connection: socket.socket, listener: socket.socket) -> int:
    """Start one program and report its pid and exit code."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    listener.close()
    request = json.loads(connection.recv(MESSAGE_BYTES_MAX))

    def run() -> int:
        connection.close()
        os.environ[transports.VARIABLE] = request["transport"]
        return programs.run(
            request["program"],
            request["program"],
            request["flags"],
            Path(request["directory"]),
            Path(request["log"]),
        )

    pid = forks.fork(run)
    connection.send(str(pid).encode())
    code = forks.wait(pid)
    try:
        connection.send(str(code).encode())
    except BrokenPipeError:
        return 0  # the requesting process has exited
    return 0


if __name__ == "__main__":
    _serve()
