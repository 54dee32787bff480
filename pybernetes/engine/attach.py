"""Attaches to a container: frames on the socket of its shim."""

import asyncio
import struct
from collections.abc import AsyncGenerator
from contextlib import suppress
from pathlib import Path

from pybernetes.linux.files import socket_address

from .shim.console import CLOSE, HEAD, HELLO, RESIZE, STDERR, STDIN

CHUNK_BYTES = 1 << 16
CLOSE_TIMEOUT_S = 1.0


class ProcessAttach:
    """An attach session; closing it does not stop the container."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def write(self, data: bytes) -> None:
        for start in range(0, len(data), CHUNK_BYTES):
            await self._send(STDIN, data[start : start + CHUNK_BYTES])

    async def close_stdin(self) -> None:
        """Close standard input if the container has `stdinOnce`; otherwise detach."""
        await self._send(CLOSE, b"")

    def resize(self, width: int, height: int) -> None:
        if not self._writer.is_closing():
            self._writer.write(HEAD.pack(RESIZE, 4) + struct.pack(">HH", height, width))

    async def output(self) -> AsyncGenerator[tuple[str, bytes], None]:
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                kind, size = HEAD.unpack(await self._reader.readexactly(HEAD.size))
                data = await self._reader.readexactly(size)
                yield ("stderr" if kind == STDERR else "stdout"), data

    async def wait(self) -> int:
        """Return 0: the container's exit code is in its own record."""
        return 0

    async def close(self) -> None:
        """Detach."""
        self._writer.close()
        with suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._writer.wait_closed()

    async def _send(self, kind: int, data: bytes) -> None:
        if self._writer.is_closing():
            raise BrokenPipeError("the container has exited")
        self._writer.write(HEAD.pack(kind, len(data)) + data)
        await self._writer.drain()


async def attach(directory: Path, *, stdin: bool) -> ProcessAttach:
    """Connect to the shim of a container. Raises OSError if it has exited."""
    with socket_address(directory / "attach") as address:
        reader, writer = await asyncio.open_unix_connection(address)
    writer.write(HEAD.pack(HELLO, 1) + (b"1" if stdin else b"0"))
    return ProcessAttach(reader, writer)
