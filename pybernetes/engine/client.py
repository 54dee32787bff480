"""The agent's side of shims: the fork server that starts them, and the running shims."""

import asyncio
import json
import os
import signal
import socket
import struct
import subprocess
import sys
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from pybernetes.linux.machine import boot_id
from pybernetes.linux.pids import gone, start_time
from pybernetes.machinery.host_restrictions import Restriction
from pybernetes.uninterrupted import in_thread

from .container import Container
from .host import restrictions
from .host.privileges import is_root

SHIM = Path(__file__).with_name("shim") / "main.py"
SERVE, RUN, PAUSE, ENTER, USERS, PROBE = "serve", "run", "pause", "enter", "users", "probe"
TRACE, ASSEMBLE = "trace", "assemble"
"""The verbs of shim processes, which precede the directory in their command lines."""
ARGV_PADDING = " " * 512
"""Padding in the command line, which each process overwrites with its directory."""
LENGTH = struct.Struct(">I")

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Engine:
    """Forks shims for the pods below `root`. It exits with its agent; the shims do not."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._process: subprocess.Popen[bytes] | None = None
        self._control: socket.socket | None = None
        self._has_namespaces = self._can_trace = False

    def start(self) -> socket.socket:
        """Start the server if it is not running; return its control socket."""
        if self._control is not None and self._process is not None:
            if self._process.poll() is None:
                return self._control
            self._control.close()
        agent_socket, shim_socket = socket.socketpair()
        with shim_socket:
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", str(SHIM), SERVE, str(self._root), ARGV_PADDING],
                stdin=shim_socket.fileno(),
                stdout=subprocess.DEVNULL,
                start_new_session=True,
            )
        self._control = agent_socket
        return agent_socket

    async def request(
        self, verb: str, directory: Path, descriptors: Sequence[int] = (), **fields: object
    ) -> Connection:
        """Request a forked process; return the streams of its connection."""
        text = json.dumps({"verb": verb, "directory": str(directory), **fields}).encode()
        agent_socket, shim_socket = socket.socketpair()
        with shim_socket, ExitStack() as on_failure:
            on_failure.enter_context(agent_socket)
            if descriptors:
                socket.send_fds(agent_socket, [LENGTH.pack(len(text))], descriptors)
            else:
                agent_socket.sendall(LENGTH.pack(len(text)))
            # This does not block: hundreds fit into the buffer, and each takes a millisecond.
            socket.send_fds(self.start(), [b"."], [shim_socket.fileno()])
            on_failure.pop_all()
        reader, writer = await asyncio.open_unix_connection(sock=agent_socket)
        writer.write(text)
        return reader, writer

    async def run(self, run: Path) -> str:
        """Start the container of a run; return `ok` or the error message."""
        return await self._call(RUN, run, boot=boot_id())

    async def make_users(self, pod: Path, first: int) -> str:
        """Create a pod's user, network and IPC namespaces; return `ok` or the error message."""
        return await self._call(USERS, pod, first=first)

    async def restriction(self) -> Restriction | None:
        """Return the restriction that forbids namespaces, if any; only success is cached."""
        if self._has_namespaces:
            return None
        response = await self._call(PROBE, self._root, is_root=is_root())
        # fork failed or the probe was killed; the container start will report any error
        if not response.isdigit():
            return None
        restriction = restrictions.explain(int(response))
        self._has_namespaces = restriction is None
        return restriction

    async def can_trace(self) -> bool:
        """Return whether containers can run under a tracer; only success is cached."""
        self._can_trace = self._can_trace or await self._call(TRACE, self._root) == "ok"
        return self._can_trace

    async def assemble(self, run: Path, layers: Sequence[str]) -> str:
        """Create the root directory of a traced run; return `ok` or the error message."""
        return await self._call(ASSEMBLE, run, layers=layers)

    async def _call(self, verb: str, directory: Path, **fields: object) -> str:
        reader, writer = await self.request(verb, directory, (), **fields)
        try:
            return (await reader.read()).decode(errors="replace")
        finally:
            writer.close()

    async def pause(self, pod: Path) -> dict[str, object]:
        """Start a pod's pause process; return the PIDs of the process and its shim."""
        reader, writer = await self.request(PAUSE, pod)
        try:
            response = json.loads(await reader.read())
        finally:
            writer.close()
        return {**response, "shim_started": start_time(response["shim"])}

    async def close(self) -> None:
        """Stop the server; the shims that it started keep running."""
        if self._control is not None:
            with suppress(OSError):  # the server has already exited
                self._control.shutdown(socket.SHUT_RDWR)  # forked children may hold copies
            self._control.close()
        if self._process is not None:
            await in_thread(self._process.wait)
        self._control = self._process = None


def shims(root: Path, verb: str) -> Iterator[tuple[int, Path]]:
    """Yield the PID and directory of each shim process with this verb below `root`."""
    marker = b"\0%s\0%s\0" % (os.fsencode(SHIM), verb.encode())
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open(f"/proc/{pid}/cmdline", "rb") as file:
                _, matches, rest = file.read().partition(marker)
        except (FileNotFoundError, ProcessLookupError):
            continue
        directory = Path(os.fsdecode(rest.partition(b"\0")[0]))
        if matches and directory.is_relative_to(root):
            yield int(pid), directory


async def kill_unfinished(root: Path, recorded: Callable[[Path], Collection[int]]) -> None:
    """Kill the unfinished work that a previous agent left below `root`.

    That is its fork server, shims whose container has not started, and the pause processes
    that are not `recorded` for their directory.
    """
    while servers := [pid for pid, _ in await in_thread(lambda: list(shims(root, SERVE)))]:
        await _kill(servers)  # repeat until no server can fork another shim
    started = await in_thread(lambda: list(shims(root, RUN)))
    await _kill([pid for pid, run in started if Container(run).state() is None])
    for verb in (USERS, ASSEMBLE):
        await _kill([pid for pid, _ in await in_thread(list, shims(root, verb))])
    pauses = await in_thread(lambda: list(shims(root, PAUSE)))
    await _kill([pid for pid, directory in pauses if pid not in recorded(directory)])


async def kill_run(run: Path) -> None:
    """Kill the shim of one run, and with it the container, at any stage."""
    await _kill([pid for pid, _ in await in_thread(lambda: list(shims(run, RUN)))])


async def _kill(pids: Sequence[int]) -> None:
    for pid in pids:
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            continue
        await gone(pid)
