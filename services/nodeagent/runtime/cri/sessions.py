"""Exec and attach sessions of the CRI runtime.

The runtime returns the URL of its streaming server, which uses SPDY with one stream per standard
stream. Source: Kubernetes staging/src/k8s.io/kubelet/pkg/cri/streaming/remotecommand.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

import orjson

from pybernetes.transport.spdy.connection import Connection, DataReceived, StreamReset
from pybernetes.transport.spdy.frames import SpdyError

from ..protocol import StartError

PROTOCOL = "v4.channel.k8s.io"
CONNECT_TIMEOUT_S = 30.0
CLOSE_TIMEOUT_S = 30.0
"""How long a closed session waits for the runtime to take the remaining input."""
READ_BYTES = 1 << 16
CANNOT_EXECUTE = 126
"""Exit code of a command that could not be started, as in a shell."""


class Session:
    """An exec or attach session; its output must be consumed."""

    def __init__(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, tty: bool, stdin: bool
    ) -> None:
        self._reader = reader
        self._writer = writer
        self._spdy = Connection(is_server=False)
        """The protocol state, which does no I/O: `take` returns the bytes that are to be sent."""
        kinds = ["error", "stdout"]
        if stdin:
            kinds.append("stdin")
        kinds.append("resize" if tty else "stderr")
        self._streams = {kind: self._spdy.open({"streamtype": kind}) for kind in kinds}
        self._status_json = b""
        """The final Status object, as JSON, which arrives on the stream `error`."""
        self.has_exited = False
        """The process has exited and all its output has been read."""

    async def write(self, data: bytes) -> None:
        """Write to standard input, waiting for flow control."""
        if self._writer.is_closing():
            raise BrokenPipeError("the command has exited")
        self._spdy.send(self._streams["stdin"], data)
        await self._flush()

    async def close_stdin(self) -> None:
        if not self._writer.is_closing():
            self._spdy.send(self._streams["stdin"], b"", ends=True)
            with suppress(ConnectionError):
                await self._flush()

    def resize(self, width: int, height: int) -> None:
        """Resize the terminal, if there is one; the size is in characters."""
        if (stream := self._streams.get("resize")) and not self._writer.is_closing():
            self._spdy.send(stream, orjson.dumps({"Width": width, "Height": height}) + b"\n")
            self._writer.write(self._spdy.take())

    async def output(self) -> AsyncGenerator[tuple[str, bytes]]:
        """Yield (`stdout` or `stderr`, data) until the process exits."""
        kind_by_stream = {stream: kind for kind, stream in self._streams.items()}
        open_kinds = {"stdout", "stderr", "error"} & set(self._streams)
        while open_kinds:
            data = await self._read()
            if not data:
                break
            for event in self._spdy.receive(data):
                # An event about the whole connection has no stream, and gets the kind "".
                kind = kind_by_stream.get(getattr(event, "stream", 0), "")
                if isinstance(event, DataReceived):
                    if kind == "error":
                        self._status_json += event.data
                    elif event.data:
                        yield kind, event.data
                    if event.ends:
                        open_kinds.discard(kind)
                elif isinstance(event, StreamReset):
                    open_kinds.discard(kind)
            # Send the protocol's replies without `drain`, which could deadlock: a command that
            # waits for us to read its output does not read its stdin.
            if not self._writer.is_closing():
                self._writer.write(self._spdy.take())
        if message := failure(self._status_json):
            yield ("stderr" if "stderr" in self._streams else "stdout"), f"{message}\n".encode()
        self.has_exited = True

    async def wait(self) -> int:
        """Return the exit code; the output must be consumed first."""
        return exit_code(self._status_json)

    async def close(self) -> None:
        self._writer.close()
        try:
            with suppress(ConnectionError):
                async with asyncio.timeout(CLOSE_TIMEOUT_S):
                    await self._writer.wait_closed()
        except TimeoutError:
            self._writer.transport.abort()

    async def begin(self) -> None:
        """Send the frames that open the streams, which `__init__` has queued."""
        await self._flush()

    async def _read(self) -> bytes:
        try:
            return await self._reader.read(READ_BYTES)
        except ConnectionError:
            return b""

    async def _flush(self) -> None:
        if self._writer.is_closing():  # uvloop would raise RuntimeError
            raise BrokenPipeError("the command has exited")
        self._writer.write(self._spdy.take())
        await self._writer.drain()


class AttachSession(Session):
    """An attach session; the exit code is reported in the pod's status instead."""

    async def wait(self) -> int:
        """Return 0."""
        return 0


class ExecSession(Session):
    """An exec session, whose command is killed when the session closes."""

    end: Callable[[], Awaitable[None]]
    """Kills the command. The caller of `connect` must set this attribute."""

    async def close(self) -> None:
        """Kill the command if it is still running, and close the connection."""
        try:
            if not self.has_exited:
                await self.end()
        finally:
            await super().close()


async def connect[SessionT: Session](
    session_type: type[SessionT], url: str, *, tty: bool, stdin: bool
) -> SessionT:
    """Open a session at the runtime's streaming URL. Raises StartError."""
    parts = urlsplit(url)
    path = f"{parts.path}?{parts.query}" if parts.query else parts.path
    head = (
        f"POST {path} HTTP/1.1\r\nHost: {parts.netloc}\r\nContent-Length: 0\r\n"
        f"Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: {PROTOCOL}\r\n\r\n"
    )
    writer = None
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(parts.hostname, parts.port)
            writer.write(head.encode())
            response = await reader.readuntil(b"\r\n\r\n")
            status_code = response.split(b" ", 2)[1]
            if status_code != b"101":
                raise StartError("ExecError", response.splitlines()[0].decode(errors="replace"))
            session = session_type(reader, writer, tty=tty, stdin=stdin)
            await session.begin()
            writer = None  # the session owns it from here on
            return session
    except (OSError, EOFError, SpdyError, TimeoutError) as error:
        raise StartError(
            "ExecError", f"the runtime's streams at {parts.netloc}: {error}"
        ) from error
    finally:
        if writer is not None:
            writer.close()


def exit_code(status: bytes) -> int:
    """Return the exit code in the final Status; CANNOT_EXECUTE if the stream was cut off."""
    tree: Mapping[str, Any] = orjson.loads(status) if status else {}
    if tree.get("status") == "Success":
        return 0
    causes = tree.get("details", {}).get("causes", ())
    codes = [cause["message"] for cause in causes if cause.get("reason") == "ExitCode"]
    return int(codes[0]) if codes else CANNOT_EXECUTE


def failure(status: bytes) -> str:
    """Return why the runtime could not run a command; empty if it ran, with any exit code."""
    tree: Mapping[str, Any] = orjson.loads(status) if status else {}
    has_run = tree.get("status") != "Failure" or tree.get("reason") == "NonZeroExitCode"
    return "" if has_run else str(tree.get("message", ""))
