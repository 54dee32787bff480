"""A command in a container, with pipes or with a TTY.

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

from .shim.descriptors import is_readable
from .shim.terminal import open_peer, resize

CHUNK_BYTES = 1 << 16
KILLED = 137
END_OF_INPUT = b"\x04"
"""The terminal's EOF character, Ctrl-D."""

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Start = Callable[..., Awaitable[Connection]]
"""Starts the command with `descriptors` as its stdin, stdout and stderr."""


class ProcessExec:
    """An exec session; the command blocks unless its output is consumed."""

    def __init__(
        self,
        shim: Connection,
        outputs: Mapping[str, FileIO],
        stdin: FileIO | None,
        *,
        is_terminal: bool,
    ) -> None:
        self._code, self._shim = shim
        self._code_text = b""
        self._outputs = outputs
        self._stdin = stdin
        self._is_terminal = is_terminal
        self._files = [*outputs.values(), *([stdin] if stdin else [])]
        self._waits: set[ExitStack] = set()
        # gVisor does not report a PTY's end. The shim's socket is readable from the exit on.
        sockets = [self._shim.get_extra_info("socket")] if is_terminal else []
        self._exits = [FileIO(os.dup(each.fileno())) for each in sockets]
        self._files += self._exits
        for file in self._files:
            os.set_blocking(file.fileno(), False)

    async def write(self, data: bytes) -> None:
        """Write to standard input; the data is dropped if the command has exited."""
        with suppress(BrokenPipeError):
            while data and self._stdin is not None and not self._stdin.closed:
                try:
                    data = data[os.write(self._stdin.fileno(), data) :]
                except BlockingIOError:
                    await self._ready([self._stdin], to_write=True)

    async def close_stdin(self) -> None:
        if self._is_terminal:
            await self.write(END_OF_INPUT)
        elif self._stdin is not None:
            self._close([self._stdin])

    def resize(self, width: int, height: int) -> None:
        if self._is_terminal and self._stdin is not None and not self._stdin.closed:
            resize(self._stdin.fileno(), height, width)

    async def output(self) -> AsyncGenerator[tuple[str, bytes], None]:
        remaining = dict(self._outputs)
        while remaining:
            await self._ready([*remaining.values(), *self._exits], to_write=False)
            has_exited = any(each.closed or is_readable(each.fileno()) for each in self._exits)
            for name, file in list(remaining.items()):
                if data := _read(file):
                    yield name, data
                elif data is not None or has_exited:
                    del remaining[name]

    async def wait(self) -> int:
        # May be called repeatedly, so the bytes already read are kept.
        self._code_text += await self._code.read()
        if self._code_text and not self._code_text.isdigit():  # the shim could not fork, say
            raise OSError(self._code_text.decode(errors="replace"))
        return int(self._code_text or KILLED)

    async def close(self) -> None:
        try:
            self._shim.close()  # the shim kills the command when this connection closes
        finally:
            self._close(self._files)

    async def _ready(self, files: Iterable[FileIO], *, to_write: bool) -> None:
        """Wait until one of the files is ready, or any file of the session is closed."""
        loop, is_ready = asyncio.get_running_loop(), asyncio.Event()
        add = loop.add_writer if to_write else loop.add_reader
        remove = loop.remove_writer if to_write else loop.remove_reader
        with ExitStack() as wait:
            self._waits.add(wait)
            wait.callback(self._waits.remove, wait)
            wait.callback(is_ready.set)
            for file in files:
                if file.closed:
                    return
                add(file.fileno(), is_ready.set)
                wait.callback(remove, file.fileno())
            await is_ready.wait()

    def _close(self, files: Iterable[FileIO]) -> None:
        for wait in list(self._waits):  # the loop must forget a number before it is reused
            wait.close()
        for file in files:
            file.close()


def _read(file: FileIO) -> bytes | None:
    """Return the available output: None if there is none yet, and empty at its end."""
    try:
        return b"" if file.closed else file.read(CHUNK_BYTES)
    except OSError as error:
        if error.errno != errno.EIO:  # EIO means that the PTY's other side has closed
            raise
        return b""


async def start_exec(start: Start, *, terminals: Path | None, stdin: bool) -> ProcessExec:
    """Start a command, with a TTY if `terminals` is the path of a ptmx device."""
    with ExitStack() as ours, ExitStack() as theirs:
        if terminals is not None:
            master, peer = _open_terminal(terminals, ours, theirs)
            outputs, descriptors = {"stdout": master}, (peer, peer, peer)
            source: FileIO | None = master
        else:
            (out, its_out), (err, its_err) = _pipe(ours, theirs), _pipe(ours, theirs)
            its_in, source = (
                _pipe(theirs, ours) if stdin else (theirs.enter_context(FileIO(os.devnull)), None)
            )
            outputs = {"stdout": out, "stderr": err}
            descriptors = its_in.fileno(), its_out.fileno(), its_err.fileno()
        shim = await start(descriptors=descriptors)
        ours.pop_all()
    return ProcessExec(shim, outputs, source, is_terminal=terminals is not None)


def _pipe(reader: ExitStack, writer: ExitStack) -> tuple[FileIO, FileIO]:
    """Return the two ends of a new pipe, each of which its stack closes."""
    source, sink = os.pipe()
    return reader.enter_context(FileIO(source, "r")), writer.enter_context(FileIO(sink, "w"))


def _open_terminal(terminals: Path, ours: ExitStack, theirs: ExitStack) -> tuple[FileIO, int]:
    """Open a new PTY and return (master, peer).

    `openpty` would allocate one on the host, whose name the container could not resolve.
    """
    master = ours.enter_context(FileIO(os.open(terminals, os.O_RDWR | os.O_NOCTTY), "r+"))
    peer = open_peer(master.fileno())
    theirs.callback(os.close, peer)
    return master, peer
