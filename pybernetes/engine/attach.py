"""Attaches to a container's standard streams, through the socket of its shim."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import suppress
from pathlib import Path

from pybernetes.linux.files import socket_address

from .shim.attach_protocol import (
    HEADER,
    SOCKET_NAME,
    TERMINAL_SIZE,
    WITH_STDIN,
    WITHOUT_STDIN,
    FrameKind,
    encode_frame,
)

CHUNK_BYTES = 1 << 16


class ProcessAttach:
    """An attach session; closing it does not stop the container."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def write(self, data: bytes) -> None:
        for start in range(0, len(data), CHUNK_BYTES):
            await self._send(FrameKind.STDIN, data[start : start + CHUNK_BYTES])

    async def close_stdin(self) -> None:
        """Close standard input if the container has `stdinOnce`; otherwise detach."""
        await self._send(FrameKind.CLOSE)

    def resize(self, width: int, height: int) -> None:
        if not self._writer.is_closing():
            size = TERMINAL_SIZE.pack(height, width)
            self._writer.write(encode_frame(FrameKind.RESIZE, size))

    async def output(self) -> AsyncGenerator[tuple[str, bytes]]:
        """Yield the stream name and the data of each frame, until the shim disconnects."""
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                header = await self._reader.readexactly(HEADER.size)
                kind, payload_bytes = HEADER.unpack(header)
                payload = await self._reader.readexactly(payload_bytes)
                stream = "stderr" if kind == FrameKind.STDERR else "stdout"
                yield stream, payload

    async def wait(self) -> int:
        """Return 0 at once. An attach session does not report the container's exit code."""
        return 0

    async def close(self) -> None:
        """Detach."""
        # A graceful close stops reading, and waits until all input is sent. That could take for
        # ever: a container that is blocked on its unread output takes no more input.
        self._writer.transport.abort()
        with suppress(ConnectionError):
            await self._writer.wait_closed()

    async def _send(self, kind: FrameKind, payload: bytes = b"") -> None:
        if self._writer.is_closing():
            raise BrokenPipeError("the container has exited")
        self._writer.write(encode_frame(kind, payload))
        await self._writer.drain()


async def attach(directory: Path, *, stdin: bool) -> ProcessAttach:
    """Connect to the shim of a container. Raises OSError if it has exited."""
    with socket_address(directory / SOCKET_NAME) as address:
        reader, writer = await asyncio.open_unix_connection(address)
    # With this limit, `drain` returns only when all data is in the kernel, where `close` cannot
    # discard it.
    writer.transport.set_write_buffer_limits(high=0)
    greeting = WITH_STDIN if stdin else WITHOUT_STDIN
    writer.write(encode_frame(FrameKind.HELLO, greeting))
    return ProcessAttach(reader, writer)
