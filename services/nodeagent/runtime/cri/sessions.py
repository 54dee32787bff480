"""Exec and attach sessions of the CRI runtime.

The runtime says where to connect to: a web server of its own that speaks SPDY, one stream for each
of a program's. Source: Kubernetes staging/src/k8s.io/kubelet/pkg/cri/streaming/remotecommand.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, TypeVar
from urllib.parse import urlsplit

import orjson

from pybernetes.transport.spdy.connection import Connection, DataReceived, StreamReset
from pybernetes.transport.spdy.frames import SpdyError

from ..protocol import StartError

PROTOCOL = "v4.channel.k8s.io"
BEGIN_S = 30.0
READ_BYTES = 1 << 16
HEAD_BYTES_MAX = 1 << 14
FAILED = 126
"""Exit code of a command that could not be started, as in a shell."""


class Session:
    """One command, or somebody at a container's streams; its output has to be read."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, tty: bool, stdin: bool
    ) -> None:
        self._reader, self._writer = reader, writer
        self._spdy = Connection(is_server=False)
        kinds = ["error", "stdout"]
        kinds += ["stdin"] if stdin else []
        kinds += ["resize"] if tty else ["stderr"]
        self._streams = {kind: self._spdy.open({"streamtype": kind}) for kind in kinds}
        self._status = b""
        self.is_over = False
        """The program has ended, and all that it said was read."""

    async def write(self, data: bytes) -> None:
        """Send to its standard input; returns when it may take more."""
        if self._writer.is_closing():
            raise BrokenPipeError("the command has exited")
        self._spdy.send(self._streams["stdin"], data)
        await self._flush()

    async def close_stdin(self) -> None:
        """End its standard input."""
        if not self._writer.is_closing():
            self._spdy.send(self._streams["stdin"], b"", ends=True)
            with suppress(ConnectionError):
                await self._flush()

    def resize(self, width: int, height: int) -> None:
        """Tell its terminal, if it has one, its size in characters."""
        if (stream := self._streams.get("resize")) and not self._writer.is_closing():
            self._spdy.send(stream, orjson.dumps({"Width": width, "Height": height}) + b"\n")
            self._writer.write(self._spdy.take())

    async def output(self) -> AsyncGenerator[tuple[str, bytes], None]:
        """Yield (`stdout` or `stderr`, data) until it has ended."""
        names = {stream: kind for kind, stream in self._streams.items()}
        open_ = {"stdout", "stderr", "error"} & set(self._streams)
        while open_:
            data = await self._read()
            if not data:
                break
            for event in self._spdy.receive(data):
                kind = names.get(getattr(event, "stream", 0), "")
                if isinstance(event, DataReceived):
                    if kind == "error":
                        self._status += event.data
                    elif event.data:
                        yield kind, event.data
                    if event.ends:
                        open_.discard(kind)
                elif isinstance(event, StreamReset):
                    open_.discard(kind)
            with suppress(ConnectionError):
                await self._flush()
        if why := failure(self._status):
            yield ("stderr" if "stderr" in self._streams else "stdout"), f"{why}\n".encode()
        self.is_over = True

    async def wait(self) -> int:
        """Return its exit code; its output has to be read before."""
        return exit_code(self._status)

    async def close(self) -> None:
        """Leave."""
        self._writer.close()
        with suppress(ConnectionError):
            await self._writer.wait_closed()

    async def begin(self) -> None:
        """Ask for the streams."""
        await self._flush()

    async def _read(self) -> bytes:
        try:
            return await self._reader.read(READ_BYTES)
        except ConnectionError:
            return b""

    async def _flush(self) -> None:
        self._writer.write(self._spdy.take())
        await self._writer.drain()


class AttachSession(Session):
    """Somebody at a container's streams; how it ended is in the pod's status."""

    async def wait(self) -> int:
        """Return 0."""
        return 0


class ExecSession(Session):
    """A command, which ends with its session."""

    end: Callable[[], Awaitable[None]]
    """Ends the command; asked while it may still run."""

    async def close(self) -> None:
        """End it if it still runs, and release what it holds."""
        if not self.is_over:
            await self.end()
        await super().close()


Kind = TypeVar("Kind", bound=Session)


async def connect(kind: type[Kind], url: str, *, tty: bool, stdin: bool) -> Kind:
    """Begin a session where the runtime has said. Raises StartError."""
    to = urlsplit(url)
    path = f"{to.path}?{to.query}" if to.query else to.path
    head = (
        f"POST {path} HTTP/1.1\r\nHost: {to.netloc}\r\nContent-Length: 0\r\n"
        f"Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: {PROTOCOL}\r\n\r\n"
    )
    writer = None
    try:
        async with asyncio.timeout(BEGIN_S):
            reader, writer = await asyncio.open_connection(to.hostname, to.port)
            writer.write(head.encode())
            answer = await reader.readuntil(b"\r\n\r\n")
            if answer.split(b" ", 2)[1] != b"101":
                raise StartError("ExecError", answer.splitlines()[0].decode(errors="replace"))
            session = kind(reader, writer, tty=tty, stdin=stdin)
            await session.begin()
            writer = None
            return session
    except (OSError, EOFError, SpdyError, TimeoutError) as error:
        raise StartError("ExecError", f"the runtime's streams at {to.netloc}: {error}") from error
    finally:
        if writer is not None:
            writer.close()


def exit_code(status: bytes) -> int:
    """Return what a command came to, as the runtime says it in the end; if not, it was cut off."""
    told: Mapping[str, Any] = orjson.loads(status) if status else {}
    if told.get("status") == "Success":
        return 0
    causes = told.get("details", {}).get("causes", ())
    codes = [each["message"] for each in causes if each.get("reason") == "ExitCode"]
    return int(codes[0]) if codes else FAILED


def failure(status: bytes) -> str:
    """Return why the runtime could not run a command; empty: it ran, however it ended."""
    told: Mapping[str, Any] = orjson.loads(status) if status else {}
    is_over = told.get("status") != "Failure" or told.get("reason") == "NonZeroExitCode"
    return "" if is_over else str(told.get("message", ""))
