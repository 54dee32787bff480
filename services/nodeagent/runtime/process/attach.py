"""Attach for the process runtime: frames on the socket of a container's shim."""

import asyncio
import os
import struct
from collections.abc import AsyncGenerator
from contextlib import suppress
from pathlib import Path

from ..protocol import StartError
from .shim.console import CLOSE, HEAD, HELLO, RESIZE, STDERR, STDIN

CHUNK_BYTES = 1 << 16
CLOSE_S = 1.0


class ProcessAttach:
    """Somebody at a container's streams; leaving does not end the container."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def write(self, data: bytes) -> None:
        """Send to its standard input; returns when it may take more."""
        for start in range(0, len(data), CHUNK_BYTES):
            await self._tell(STDIN, data[start : start + CHUNK_BYTES])

    async def close_stdin(self) -> None:
        """End its standard input, if its spec has `stdinOnce`; otherwise detach."""
        await self._tell(CLOSE, b"")

    def resize(self, width: int, height: int) -> None:
        """Tell its terminal, if it has one, its size in characters."""
        if not self._writer.is_closing():
            self._writer.write(HEAD.pack(RESIZE, 4) + struct.pack(">HH", height, width))

    async def output(self) -> AsyncGenerator[tuple[str, bytes], None]:
        """Yield (`stdout` or `stderr`, data) until it has ended."""
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                kind, size = HEAD.unpack(await self._reader.readexactly(HEAD.size))
                data = await self._reader.readexactly(size)
                yield ("stderr" if kind == STDERR else "stdout"), data

    async def wait(self) -> int:
        """Return 0: how the container ended is in the pod's status."""
        return 0

    async def close(self) -> None:
        """Leave."""
        self._writer.close()
        with suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                await self._writer.wait_closed()

    async def _tell(self, kind: int, data: bytes) -> None:
        if self._writer.is_closing():
            raise BrokenPipeError("the container has exited")
        self._writer.write(HEAD.pack(kind, len(data)) + data)
        await self._writer.drain()


async def attach(directory: Path, *, stdin: bool) -> ProcessAttach:
    """Connect to the shim of the run in `directory`. Raises StartError when it has ended."""
    try:
        # The path may be longer than a socket's address can be; that of a descriptor is not.
        descriptor = os.open(directory, os.O_PATH | os.O_DIRECTORY)
        try:
            path = f"/proc/self/fd/{descriptor}/attach"
            reader, writer = await asyncio.open_unix_connection(path)
        finally:
            os.close(descriptor)
    except (FileNotFoundError, ConnectionError) as error:
        raise StartError("ContainerNotRunning", "the container is not running") from error
    writer.write(HEAD.pack(HELLO, 1) + (b"1" if stdin else b"0"))
    return ProcessAttach(reader, writer)
