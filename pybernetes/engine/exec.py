"""The caller's side of a command in a running container, as for `kubectl exec` or a probe.

A shim (`shim/enter.py`) runs the command with our pipes or TTY, and reports its exit code.

The session owns its descriptors, and only asks the event loop when they are ready. With
`connect_read_pipe`, uvloop closes a descriptor twice, and so may close another thread's file.
"""

import asyncio
import errno
import os
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping
from contextlib import ExitStack, suppress
from io import FileIO
from pathlib import Path

from pybernetes.primitives.dataclass import dataclass

from .shim.descriptors import Streams, is_readable
from .shim.terminal import open_peer
from .shim.terminal import resize as resize_terminal

CHUNK_BYTES = 1 << 16
KILLED = 137
"""The exit code after SIGKILL, which is assumed if the shim reports none."""
END_OF_INPUT = b"\x04"
"""The terminal's EOF character, Ctrl-D."""

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Start = Callable[..., Awaitable[Connection]]
"""Starts the command with `descriptors` as its stdin, stdout and stderr.

On the returned connection, the shim reports the exit code or an error message, and then closes.
"""


@dataclass(frozen=True, slots=True)
class _Stdio:
    """Both ends of a command's standard streams."""

    command_ends: Streams
    outputs: Mapping[str, FileIO]
    """The files that the session reads, by stream name."""
    stdin: FileIO | None
    """The file that the session writes, if the command takes input."""
    is_terminal: bool


class ProcessExec:
    """An exec session; the command blocks unless its output is consumed."""

    def __init__(self, shim: Connection, stdio: _Stdio) -> None:
        self._shim_reader, self._shim_writer = shim
        self._shim_report = b""
        self._outputs = stdio.outputs
        self._stdin = stdio.stdin
        self._is_terminal = stdio.is_terminal
        self._wait_cleanups: set[ExitStack] = set()
        """One stack for each waiting task. Closing it unregisters the files and wakes the task."""
        self._exit_notice: FileIO | None = None
        """With a TTY, a duplicate of the shim's socket, which is readable once the command exits.

        It is needed because in the gVisor sandbox, reading a PTY never reports the end.
        """
        self._files = list(stdio.outputs.values())
        if stdio.stdin is not None:
            self._files.append(stdio.stdin)
        if stdio.is_terminal:
            shim_socket = self._shim_writer.get_extra_info("socket")
            self._exit_notice = FileIO(os.dup(shim_socket.fileno()))
            self._files.append(self._exit_notice)
        for file in self._files:
            os.set_blocking(file.fileno(), False)

    async def write(self, data: bytes) -> None:
        """Write to standard input; the data is dropped if the command has exited."""
        unwritten = memoryview(data)  # slicing bytes would copy the rest after each write
        with suppress(BrokenPipeError):
            while unwritten and self._stdin is not None and not self._stdin.closed:
                try:
                    written_bytes = os.write(self._stdin.fileno(), unwritten)
                    unwritten = unwritten[written_bytes:]
                except BlockingIOError:
                    await self._wait_until_ready([self._stdin], to_write=True)

    async def close_stdin(self) -> None:
        if self._is_terminal:
            await self.write(END_OF_INPUT)
        elif self._stdin is not None:
            self._close_files([self._stdin])

    def resize(self, width: int, height: int) -> None:
        if self._is_terminal and self._stdin is not None and not self._stdin.closed:
            resize_terminal(self._stdin.fileno(), rows=height, columns=width)

    async def output(self) -> AsyncGenerator[tuple[str, bytes]]:
        """Yield the stream name and the data of each read, until all outputs have ended."""
        open_outputs = dict(self._outputs)
        while open_outputs:
            awaited_files = list(open_outputs.values())
            if self._exit_notice is not None:
                awaited_files.append(self._exit_notice)
            await self._wait_until_ready(awaited_files, to_write=False)
            has_exited = self._has_exit_notice()  # checked first, so that no output is missed
            for stream, file in list(open_outputs.items()):
                data = _read_available(file)
                if data:
                    yield stream, data
                elif data == b"" or has_exited:
                    del open_outputs[stream]

    async def wait(self) -> int:
        """Return the exit code. Raises OSError if the shim could not run the command."""
        self._shim_report += await self._shim_reader.read()  # a second call reads nothing more
        if not self._shim_report:
            return KILLED
        if not self._shim_report.isdigit():
            raise OSError(self._shim_report.decode(errors="replace"))
        return int(self._shim_report)

    async def close(self) -> None:
        try:
            self._shim_writer.close()  # the shim kills the command when this connection closes
        finally:
            self._close_files(self._files)

    def _has_exit_notice(self) -> bool:
        if self._exit_notice is None:
            return False
        return self._exit_notice.closed or is_readable(self._exit_notice.fileno())

    async def _wait_until_ready(self, files: Iterable[FileIO], *, to_write: bool) -> None:
        """Wait until one of the files is ready, or any file of the session is closed."""
        loop = asyncio.get_running_loop()
        is_ready = asyncio.Event()
        add = loop.add_writer if to_write else loop.add_reader
        remove = loop.remove_writer if to_write else loop.remove_reader
        with ExitStack() as cleanup:
            self._wait_cleanups.add(cleanup)
            cleanup.callback(self._wait_cleanups.remove, cleanup)
            cleanup.callback(is_ready.set)
            for file in files:
                if file.closed:
                    return
                add(file.fileno(), is_ready.set)
                cleanup.callback(remove, file.fileno())
            await is_ready.wait()

    def _close_files(self, files: Iterable[FileIO]) -> None:
        # Unregister the descriptors from the event loop first, as their numbers may be reused.
        for cleanup in list(self._wait_cleanups):
            cleanup.close()
        for file in files:
            file.close()


def _read_available(file: FileIO) -> bytes | None:
    """Return the available output: None if there is none yet, and empty at its end."""
    if file.closed:
        return b""
    try:
        return file.read(CHUNK_BYTES)
    except OSError as error:
        if error.errno != errno.EIO:  # EIO means that the PTY's other side has closed
            raise
        return b""


async def start_exec(start: Start, *, ptmx_path: Path | None, stdin: bool) -> ProcessExec:
    """Start a command, with a TTY from `ptmx_path` if that is given."""
    with ExitStack() as session_files, ExitStack() as command_files:
        if ptmx_path is None:
            stdio = _open_pipes(session_files, command_files, has_stdin=stdin)
        else:
            stdio = _open_terminal(session_files, command_files, device=ptmx_path)
        shim = await start(descriptors=stdio.command_ends)
        # The session's ends stay open. The shim has its own copies of the command's ends.
        session_files.pop_all()
    return ProcessExec(shim, stdio)


def _open_pipes(session_files: ExitStack, command_files: ExitStack, *, has_stdin: bool) -> _Stdio:
    stdout_reader, stdout_writer = _open_pipe(read_by=session_files, written_by=command_files)
    stderr_reader, stderr_writer = _open_pipe(read_by=session_files, written_by=command_files)
    if has_stdin:
        stdin_reader, stdin_writer = _open_pipe(read_by=command_files, written_by=session_files)
    else:
        stdin_reader = command_files.enter_context(FileIO(os.devnull))
        stdin_writer = None
    return _Stdio(
        command_ends=(stdin_reader.fileno(), stdout_writer.fileno(), stderr_writer.fileno()),
        outputs={"stdout": stdout_reader, "stderr": stderr_reader},
        stdin=stdin_writer,
        is_terminal=False,
    )


def _open_pipe(*, read_by: ExitStack, written_by: ExitStack) -> tuple[FileIO, FileIO]:
    """Return the reader and the writer of a new pipe. Each stack closes its own end."""
    read_descriptor, write_descriptor = os.pipe()
    reader = read_by.enter_context(FileIO(read_descriptor, "r"))
    writer = written_by.enter_context(FileIO(write_descriptor, "w"))
    return reader, writer


def _open_terminal(session_files: ExitStack, command_files: ExitStack, *, device: Path) -> _Stdio:
    """Open a new PTY through the container's ptmx device.

    `openpty` would allocate a PTY on the host, whose name the container could not resolve.
    """
    master_descriptor = os.open(device, os.O_RDWR | os.O_NOCTTY)
    master = session_files.enter_context(FileIO(master_descriptor, "r+"))
    peer = open_peer(master_descriptor)
    command_files.callback(os.close, peer)
    return _Stdio(
        command_ends=(peer, peer, peer),
        outputs={"stdout": master},
        stdin=master,
        is_terminal=True,
    )
