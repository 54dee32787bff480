"""Starts Pybernetes programs as forks of a process that has preloaded them.

Imports are half of the CPU time of `pybernetes up`, and most of that of other commands and of a
store's start. So each test process has one fork server that imports everything once. A started
program is an ordinary process: it can be killed, paused and waited for.

Shell scripts, `subprocess` and the pytest plugin still start `pybernetes` as a user does.
"""

import atexit
import ctypes
import gc
import json
import os
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any

from pybernetes import own_process
from pybernetes.cluster import forks, programs

PYBERNETES = Path(sys.executable).with_name("pybernetes")
PRELOADED = (
    "importlib.metadata",
    "jwt",
    "pybernetes.cli.why.report",
    "pybernetes.cluster.host_network",
    "pybernetes.cluster.pki.issuer",
    "pybernetes.cluster.supervisor",
    "pybernetes.operations.backup.copying",
    "pybernetes.operations.backup.saving",
    "pybernetes.operations.doctor.packages",
    "pybernetes.operations.machines.agent",
    "pybernetes.operations.machines.join",
    "pybernetes.operations.machines.leave",
    "pybernetes.operations.machines.listing",
    "pybernetes.operations.machines.server",
    "pybernetes.operations.machines.worker_certificates",
    "pybernetes.operations.rotation.procedure",
)
"""Modules that commands and services import late."""
READ_AT_START = ("COVERAGE_", "GRPC_", "LD_", "PYTHON")
"""The prefixes of the variables that a fork cannot change."""
THIS_THREAD = Path("/proc/thread-self")
NAMESPACES = ("ipc", "mnt", "net", "pid", "uts")
STREAMS = 3
MESSAGE_BYTES_MAX = 1 << 17
TITLE_BYTES_MAX = 1 << 14
PR_SET_DUMPABLE = 4

runs_commands = False
"""Only pytest sets it: benchmarks measure the time and memory of real starts."""


class Forked:
    """A forked program, with the subset of the Popen interface that tests need."""

    def __init__(
        self,
        program: str,
        flags: Sequence[str],
        output: Path | Sequence[IO[str]],
        env: Mapping[str, str] | None = None,
        like: Path = THIS_THREAD,
    ) -> None:
        """Start a service that appends to a log, or `pybernetes` with three standard streams.

        It gets the namespaces, user and working directory of `like`, a directory in /proc.
        """
        user = like.stat()
        request = {
            "argv": [program, *flags],
            "log": str(output) if isinstance(output, Path) else "",
            "env": dict(os.environ if env is None else env),
            "user": (user.st_uid, user.st_gid),
        }
        self.returncode: int | None = None
        self._connection, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs, ExitStack() as stack:
            descriptors = [theirs.fileno()]
            for name in ("cwd", *(f"ns/{each}" for each in NAMESPACES)):
                descriptors.append(os.open(like / name, os.O_RDONLY))
                stack.callback(os.close, descriptors[-1])
            descriptors += [] if isinstance(output, Path) else [each.fileno() for each in output]
            socket.send_fds(_server(), [json.dumps(request).encode()], descriptors)
        self.pid = int(self._connection.recv(MESSAGE_BYTES_MAX))

    def poll(self) -> int | None:
        """Return the exit code or the negated signal number, or None while the program runs."""
        return self.exit_code_within(0)

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the program to exit; return as `poll`. Raises subprocess.TimeoutExpired."""
        code = self.exit_code_within(timeout)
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

    def exit_code_within(self, timeout_s: float | None) -> int | None:
        """Like `poll`, after waiting for at most this long."""
        if self.returncode is None and select.select([self._connection], [], [], timeout_s)[0]:
            self.returncode = int(self._connection.recv(MESSAGE_BYTES_MAX))
            self._connection.close()
        return self.returncode


def _read_at_start(env: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in env.items() if name.startswith(READ_AT_START)}


def can_run(program: object, env: Mapping[str, str] | None = None) -> bool:
    """Return whether `run` does what executing this program would do."""
    return (
        runs_commands
        and str(program) == str(PYBERNETES)
        and _read_at_start(os.environ if env is None else env) == _read_at_start(_environment())
    )


@contextmanager
def model(
    prefix: Sequence[str], env: Mapping[str, str] | None
) -> Iterator[tuple[Path, Mapping[str, str] | None]]:
    """Yield the `like` and `env` of a command that follows `prefix`.

    The prefix may change only NAMESPACES, the user, the working directory and the environment.
    """
    if not prefix:
        yield THIS_THREAD, env
        return
    pipe = subprocess.PIPE
    with subprocess.Popen((*prefix, "cat"), stdin=pipe, stdout=pipe, bufsize=0, env=env) as cat:
        assert cat.stdin is not None
        assert cat.stdout is not None
        cat.stdin.write(b"\n")
        assert cat.stdout.readline(), f"{prefix} has failed"
        like = Path(f"/proc/{cat.pid}")
        variables = os.fsdecode((like / "environ").read_bytes()).split("\0")[:-1]
        yield like, dict(each.split("=", 1) for each in variables)


def run(
    arguments: Sequence[str | Path],
    *,
    stdin: str | None = None,
    env: Mapping[str, str] | None = None,
    timeout_s: float,
    like: Path = THIS_THREAD,
) -> subprocess.CompletedProcess[str]:
    """Run `pybernetes`, and capture its output. Raises AssertionError on timeout."""
    with ExitStack() as stack:
        source, *outputs = (stack.enter_context(TemporaryFile("a+")) for _ in range(STREAMS))
        source.write(stdin or "")
        source.seek(0)
        process = Forked(str(PYBERNETES), [*map(str, arguments)], (source, *outputs), env, like)
        try:
            has_ended = process.exit_code_within(timeout_s) is not None
        finally:
            process.kill()
            code = process.wait()
        for each in outputs:
            each.seek(0)
        out, errors = (each.read() for each in outputs)
    assert has_ended, f"pybernetes {arguments} timed out:\n{out}{errors}"
    return subprocess.CompletedProcess([PYBERNETES, *arguments], code, out, errors)


def enable_commands() -> None:
    """Let `can_run` be true. Call it before any test changes the environment."""
    global runs_commands
    runs_commands = sys.platform == "linux"
    _environment()


@cache
def _environment() -> dict[str, str]:
    """Return the fork server's environment, whose memory a process title overwrites."""
    return {**os.environ, "PADDING": " " * TITLE_BYTES_MAX}


@cache
def _server() -> socket.socket:
    """Return the connection to the fork server, which exits with this process."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        command = (sys.executable, "-m", __name__)
        env = _environment()
        server = subprocess.Popen(
            command, stdin=theirs.fileno(), stdout=subprocess.DEVNULL, env=env
        )
    atexit.register(server.wait)
    atexit.register(ours.close)
    return ours


def preload() -> None:
    """Import what the commands and services need, in a process that will fork them."""
    own_process.claim()
    gc.disable()
    import_module("pybernetes.cluster.preload").load(programs.MODULES)
    import_module("pybernetes.cli.main").build_parser()
    for name in PRELOADED:
        import_module(name)
    gc.freeze()
    gc.enable()


def _serve() -> None:
    """Fork a program for each request, until stdin closes."""
    preload()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # reap the monitor processes automatically
    requests = socket.socket(fileno=sys.stdin.fileno())
    while True:
        message, descriptors, *_ = socket.recv_fds(requests, MESSAGE_BYTES_MAX, 16)
        if not message:
            return
        forks.fork(partial(_monitor, json.loads(message), descriptors))
        for each in descriptors:
            os.close(each)


def _monitor(request: dict[str, Any], descriptors: list[int]) -> int:
    """Start one program and report its pid and exit code."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    connection, directory, *rest = descriptors
    namespaces = rest[: len(NAMESPACES)]
    streams = rest[len(NAMESPACES) :]
    own = [os.stat(f"/proc/self/ns/{name}") for name in NAMESPACES]
    for namespace, current in zip(namespaces, own, strict=True):
        if not os.path.samestat(os.fstat(namespace), current):
            os.setns(namespace)
    os.fchdir(directory)
    for number, each in enumerate(streams):
        os.dup2(each, number)
    for each in (directory, *rest):
        os.close(each)

    def main() -> int:
        os.close(connection)
        uid, gid = request["user"]
        if uid != os.geteuid():
            os.setgroups([])
            os.setgid(gid)
            os.setuid(uid)
            # As exec does. The process then owns /proc/self.
            ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, 1, 0, 0, 0)
        os.environ.clear()
        os.environ.update(request["env"])
        program, *flags = sys.argv = request["argv"]
        if not request["log"]:
            return int(import_module("pybernetes.__main__").main())
        return programs.run(program, program, flags, Path.cwd(), Path(request["log"]))

    pid = forks.fork(main)
    with suppress(BrokenPipeError):  # the requesting process has exited
        os.write(connection, str(pid).encode())
        os.write(connection, str(forks.wait(pid)).encode())
    return 0


if __name__ == "__main__":
    _serve()
