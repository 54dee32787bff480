"""`Engine`, with which the node agent and the builder create, start and enter containers.

This module is the client of the fork server (see `shim/protocol.py`), and finds running shims by
their command lines.
"""

import asyncio
import json
import marshal
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from pybernetes.linux.files import stop_inheritance
from pybernetes.linux.machine import boot_id
from pybernetes.linux.pids import start_time, wait_until_gone
from pybernetes.machinery.host_restrictions import Restriction
from pybernetes.uninterrupted import in_thread

from .container import Container
from .exec import Connection, ProcessExec, start_exec
from .host import restrictions
from .host.container_files import remove
from .host.privileges import is_root
from .shim.protocol import (
    ASSEMBLE,
    ENTER,
    LENGTH,
    MEASURE,
    OK,
    PAUSE,
    PROBE,
    RUN,
    SERVE,
    TRACE,
    USERS,
)
from .spec import Spec, StartError

SHIM = Path(__file__).with_name("shim") / "main.py"
ARGV_PADDING = " " * 512
"""Reserves room in the server's command line, where each fork writes its verb and directory."""
START_TIMEOUT_S = 20
SERVER_VARIABLES = ("PATH", "LD_LIBRARY_PATH", "LANG", "LC_ALL", "LC_CTYPE")
"""The only environment variables that the fork server gets.

Others could leak, since a container may read /proc/1/environ of a pause process or a tracer. The
locale is needed because it decides how paths are encoded.
"""


class Engine:
    """Runs containers below `root`. The fork server exits with this process; the shims do not."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._server_process: subprocess.Popen[bytes] | None = None
        self._control_socket: socket.socket | None = None
        self._has_namespaces = False
        self._can_trace = False

    def prepare(self) -> socket.socket:
        """Start the fork server if it is not running; return its control socket."""
        if self._control_socket is not None and self._server_process is not None:
            if self._server_process.poll() is None:
                return self._control_socket
            self._control_socket.close()
        own_socket, shim_socket = socket.socketpair()
        with shim_socket:
            self._server_process = subprocess.Popen(
                [sys.executable, "-I", "-S", str(SHIM), SERVE, str(self._root), ARGV_PADDING],
                stdin=shim_socket.fileno(),
                stdout=subprocess.DEVNULL,
                env={name: os.environ[name] for name in SERVER_VARIABLES if name in os.environ},
                start_new_session=True,
            )
        self._control_socket = own_socket
        return own_socket

    async def _send_request(
        self, verb: str, directory: Path, descriptors: Sequence[int] = (), **fields: object
    ) -> Connection:
        """Have the server fork a process for a request; return the streams that lead to it.

        Each request gets a new socket pair, whose other end is passed to the server. The fork reads
        the request from it: its length, along with `descriptors`, and then its content.
        """
        request = marshal.dumps({"verb": verb, "directory": str(directory), **fields})
        own_socket, shim_socket = socket.socketpair()
        with shim_socket, ExitStack() as on_failure:
            on_failure.enter_context(own_socket)
            if descriptors:
                socket.send_fds(own_socket, [LENGTH.pack(len(request))], descriptors)
            else:
                own_socket.sendall(LENGTH.pack(len(request)))
            # This does not block: the buffer holds hundreds of requests, each served in a
            # millisecond.
            socket.send_fds(self.prepare(), [b"."], [shim_socket.fileno()])
            on_failure.pop_all()
        reader, writer = await asyncio.open_unix_connection(sock=own_socket)
        writer.write(request)
        return reader, writer

    async def create(self, path: Path, spec: Spec) -> Container:
        """Create a container in a new directory. Raises StartError."""
        container = Container(path)
        await in_thread(_create_files, container, spec)
        if spec.mode.is_traced and spec.layers:
            response = await self._call_server(ASSEMBLE, path, layers=spec.layers)
            if response != OK:
                await in_thread(remove, path)
                raise StartError(f"cannot create its root: {response}")
        return container

    async def start(self, container: Container) -> None:
        """Return once a container's program runs. Raises StartError.

        After that error the container counts as exited. If its shim has not responded, the
        container is removed instead.
        """
        response = ""
        with suppress(TimeoutError):
            async with asyncio.timeout(START_TIMEOUT_S):
                response = await self._call_server(RUN, container.path, boot=boot_id())
        # The shim creates the log once the process runs. The container must then not be started
        # again, even if the response was lost because the caller was paused or the shim was killed.
        never_started = not response and not container.log.exists()
        if never_started:
            await _kill(await _find_shims(container.path, RUN))
            await in_thread(remove, container.path)
            raise StartError("the container did not start in time")
        if response and response != OK:
            message = f"failed to start container: {response}"
            container.record_start_error(message)
            raise StartError(message)

    async def exec(
        self, container: Container, argv: Sequence[str], *, tty: bool, stdin: bool
    ) -> ProcessExec:
        """Start a command in a running container. Raises OSError."""
        ptmx_path = _terminal_device(container) if tty else None
        start = partial(self._send_request, ENTER, container.path, argv=[*argv], tty=tty)
        return await start_exec(start, ptmx_path=ptmx_path, stdin=stdin)

    async def make_users(self, directory: Path, first: int) -> None:
        """Create user, network and IPC namespaces for containers to share. Raises StartError.

        `first` is the host's UID for root in the new user namespace.
        """
        response = await self._call_server(USERS, directory, first=first)
        if response != OK:
            raise StartError(response)

    async def pause(self, directory: Path) -> dict[str, object]:
        """Create a PID namespace to share; return the PIDs of its first process and its shim."""
        response = json.loads(await self._call_server(PAUSE, directory))
        return {**response, "shim_started": start_time(response["shim"])}

    async def start_memory_watcher(self, socket_path: Path) -> Connection:
        """Replace the memory watcher; return streams that end when it exits. Raises OSError."""
        await _kill(await _find_shims(self._root, MEASURE))
        reader, writer = await self._send_request(MEASURE, self._root, socket=str(socket_path))
        with ExitStack() as on_failure:
            on_failure.callback(writer.close)
            async with asyncio.timeout(START_TIMEOUT_S):
                response = await reader.read(len(OK))
                if response != OK.encode():
                    error = (response + await reader.read()).decode(errors="replace")
                    raise OSError(f"cannot start the memory watcher: {error or 'it was killed'}")
            on_failure.pop_all()
        return reader, writer

    async def restriction(self) -> Restriction | None:
        """Return the restriction that forbids namespaces, if any; only success is cached."""
        if self._has_namespaces:
            return None
        response = await self._call_server(PROBE, self._root, is_root=is_root())
        # The response is a numeric result, unless the fork failed or the probe was killed. In that
        # case, starting a container will report any error.
        if not response.isdigit():
            return None
        restriction = restrictions.explain(int(response))
        self._has_namespaces = restriction is None
        return restriction

    async def can_trace(self) -> bool:
        """Return whether containers can run under a tracer; only success is cached."""
        self._can_trace = self._can_trace or await self._call_server(TRACE, self._root) == OK
        return self._can_trace

    async def _call_server(self, verb: str, directory: Path, **fields: object) -> str:
        """Send a request to the fork server, and return its whole response."""
        reader, writer = await self._send_request(verb, directory, (), **fields)
        try:
            return (await reader.read()).decode(errors="replace")
        finally:
            writer.close()

    async def close(self) -> None:
        """Stop the server; the shims that it started keep running."""
        if self._control_socket is not None:
            with suppress(OSError):  # the server has already exited
                self._control_socket.shutdown(socket.SHUT_RDWR)  # forked children may hold copies
            self._control_socket.close()
        if self._server_process is not None:
            await in_thread(self._server_process.wait)
        self._control_socket = None
        self._server_process = None


def _terminal_device(container: Container) -> Path:
    """Return the device that creates PTYs whose names the container can resolve."""
    state = container.started()
    if state and container.spec().mode.has_namespaces:
        return Path(f"/proc/{state.pid}/root/dev/ptmx")
    return Path("/dev/ptmx")


def shims(root: Path, *verbs: str) -> Iterator[tuple[int, Path]]:
    """Yield the PID and directory of each shim process with one of these verbs below `root`."""
    marker = b"/shim/main.py\0"  # earlier releases had it in another package
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open(f"/proc/{pid}/cmdline", "rb") as file:
                _, found_marker, after_marker = file.read().partition(marker)
        except FileNotFoundError, ProcessLookupError, PermissionError:  # the last with `hidepid`
            continue
        verb, _, arguments = os.fsdecode(after_marker).partition("\0")
        if not found_marker or verb not in verbs:
            continue
        directory = Path(arguments.partition("\0")[0])
        if directory.is_relative_to(root):
            yield int(pid), directory


async def kill_unfinished(root: Path, recorded: Callable[[Path], Collection[int]]) -> None:
    """Kill the unfinished work that a previous caller left below `root`.

    That is its fork server, shims whose container has not started, and unknown pause processes.
    `recorded(directory)` returns the PIDs of a pause process and its shim that the caller knows.
    """
    while servers := await _find_shims(root, SERVE):
        await _kill(servers)  # repeat until no server can fork another shim
    container_shims = await _find_shims(root, RUN)
    await _kill(pid for pid, path in container_shims.items() if Container(path).started() is None)
    pause_processes = await _find_shims(root, PAUSE)
    await _kill(pid for pid, path in pause_processes.items() if pid not in recorded(path))
    for verb in (USERS, ASSEMBLE):
        await _kill(await _find_shims(root, verb))


async def _find_shims(root: Path, verb: str) -> dict[int, Path]:
    return await in_thread(lambda: dict(shims(root, verb)))


def _create_files(container: Container, spec: Spec) -> None:
    scratch = container.path / "scratch"
    scratch.mkdir(parents=True)
    stop_inheritance(scratch)
    container.write_spec(spec._replace(scratch=str(scratch)))


async def _kill(pids: Iterable[int]) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
            await wait_until_gone(pid)
