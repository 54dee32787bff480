"""Exec for the process runtime, with pipes or with a TTY."""

import asyncio
import errno
import fcntl
import os
import struct
import termios
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path

from pybernetes.transport.tasks import TaskGroup

from .files import KILLED
from .shims import Connection

CHUNK_BYTES = 1 << 16
QUEUE_CHUNKS_MAX = 64
"""Output chunks buffered for the client; the command blocks when the queue is full."""

END_OF_INPUT = b"\x04"
"""The terminal's EOF character, Ctrl-D."""

TIOCSPTLCK, TIOCGPTPEER = 0x40045431, 0x5441
"""Linux ioctls on a PTY master: unlock the peer, and open it."""

Chunk = tuple[str, bytes] | None
Start = Callable[..., Awaitable[Connection]]
"""Starts the command with `descriptors` as its stdin, stdout and stderr."""


class Output:
    """One output stream of a command."""

    def __init__(self, reader: asyncio.StreamReader, transport: asyncio.ReadTransport) -> None:
        self.reader = reader
        self.transport = transport

    @staticmethod
    async def of(descriptor: int) -> "Output":
        """Read from a duplicate of a pipe or PTY, which only the transport closes."""
        reader, file = asyncio.StreamReader(), os.fdopen(os.dup(descriptor), "rb", 0)
        connecting = asyncio.ensure_future(
            asyncio.get_running_loop().connect_read_pipe(
                lambda: asyncio.StreamReaderProtocol(reader), file
            )
        )
        try:  # when cancelled, uvloop would close the descriptor behind the file's back
            transport, _ = await asyncio.shield(connecting)
        except asyncio.CancelledError:
            connecting.add_done_callback(
                lambda done: None if done.cancelled() else done.result()[0].close()
            )
            raise
        return Output(reader, transport)


class ProcessExec:
    """An exec session; the command blocks unless its output is consumed."""

    def __init__(
        self,
        shim: Connection,
        outputs: Mapping[str, Output],
        stdin: int | None,
        *,
        is_terminal: bool,
    ) -> None:
        self._code, self._shim = shim
        self._code_text = b""
        self._outputs = outputs
        self._stdin = stdin
        self._is_terminal = is_terminal
        if stdin is not None:
            os.set_blocking(stdin, False)

    async def write(self, data: bytes) -> None:
        """Write to standard input; the data is dropped if the command has exited."""
        with suppress(BrokenPipeError):
            while data and self._stdin is not None:
                try:
                    data = data[os.write(self._stdin, data) :]
                except BlockingIOError:
                    await _writable(self._stdin)

    async def close_stdin(self) -> None:
        if self._is_terminal:
            await self.write(END_OF_INPUT)
        elif self._stdin is not None:
            os.close(self._stdin)
            self._stdin = None

    def resize(self, width: int, height: int) -> None:
        if self._is_terminal and self._stdin is not None:
            size = struct.pack("HHHH", height, width, 0, 0)
            fcntl.ioctl(self._stdin, termios.TIOCSWINSZ, size)

    async def output(self) -> AsyncGenerator[tuple[str, bytes], None]:
        queue: asyncio.Queue[Chunk] = asyncio.Queue(QUEUE_CHUNKS_MAX)
        async with TaskGroup() as tasks:
            pumps = [
                tasks.create_task(_pump(name, output.reader, queue), name=f"exec-{name}")
                for name, output in self._outputs.items()
            ]
            try:
                for _ in self._outputs:
                    while (chunk := await queue.get()) is not None:
                        yield chunk
            except GeneratorExit:  # the consumer has stopped reading
                for pump in pumps:
                    pump.cancel()
                return

    async def wait(self) -> int:
        # May be called repeatedly, so the bytes already read are kept.
        self._code_text += await self._code.read()
        return int(self._code_text or KILLED)

    async def close(self) -> None:
        try:
            self._shim.close()  # the shim kills the command when this connection closes
        finally:
            for output in self._outputs.values():
                output.transport.close()
            if self._stdin is not None:
                os.close(self._stdin)
                self._stdin = None


async def _writable(descriptor: int) -> None:
    loop, is_writable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_writer(descriptor, is_writable.set)
    try:
        await is_writable.wait()
    finally:
        loop.remove_writer(descriptor)


async def _pump(name: str, reader: asyncio.StreamReader, queue: asyncio.Queue[Chunk]) -> None:
    try:
        while data := await reader.read(CHUNK_BYTES):
            await queue.put((name, data))
    except OSError as error:
        if error.errno != errno.EIO:  # EIO means that the PTY's other side has closed
            raise
    await queue.put(None)


async def start_exec(start: Start, *, terminals: Path | None, stdin: bool) -> ProcessExec:
    """Start a command, with a TTY if `terminals` is the path of a ptmx device."""
    if terminals is not None:
        return await _with_terminal(start, terminals)
    return await _with_pipes(start, stdin)


async def _with_pipes(start: Start, stdin: bool) -> ProcessExec:
    out, err = os.pipe(), os.pipe()
    source = os.pipe() if stdin else (os.open(os.devnull, os.O_RDONLY), None)
    child_fds = (source[0], out[1], err[1])
    with ExitStack() as unused, ExitStack() as child_ends:
        for descriptor in (*child_fds, out[0], err[0]):
            child_ends.callback(os.close, descriptor)
        if source[1] is not None:
            unused.callback(os.close, source[1])
        outputs = {}
        for name, pipe in ("stdout", out), ("stderr", err):
            outputs[name] = await Output.of(pipe[0])
            unused.callback(outputs[name].transport.close)
        shim = await start(descriptors=child_fds)
        unused.pop_all()
    return ProcessExec(shim, outputs, source[1], is_terminal=False)


async def _with_terminal(start: Start, terminals: Path) -> ProcessExec:
    master, peer = _open_terminal(terminals)
    with ExitStack() as unused, ExitStack() as child_ends:
        child_ends.callback(os.close, peer)
        unused.callback(os.close, master)
        output = await Output.of(master)
        unused.callback(output.transport.close)
        shim = await start(descriptors=(peer, peer, peer))
        unused.pop_all()
    return ProcessExec(shim, {"stdout": output}, master, is_terminal=True)


def _open_terminal(terminals: Path) -> tuple[int, int]:
    """Open a new PTY and return (master, peer).

    `openpty` would allocate one on the host, whose name the container could not resolve.
    """
    master = os.open(terminals, os.O_RDWR | os.O_NOCTTY)
    try:
        fcntl.ioctl(master, TIOCSPTLCK, struct.pack("i", 0))
        return master, fcntl.ioctl(master, TIOCGPTPEER, os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC)
    except OSError:
        os.close(master)
        raise
