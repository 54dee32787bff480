"""Bidirectional byte streams, and the relay between two of them."""

import asyncio
import socket
from collections.abc import Callable
from typing import Final, Protocol

from .http.reply import Disconnected

CHUNK_BYTES: Final = 256 << 10


class Pipe(Protocol):
    """A bidirectional byte stream."""

    async def read(self) -> bytes:
        """Return the next bytes; b"" at EOF. Raises OSError, such as Disconnected."""

    async def write(self, data: bytes) -> None:
        """Send bytes, with backpressure. Raises OSError, such as Disconnected."""


class StreamPipe:
    """A `Pipe` on asyncio's streams; it raises only Disconnected."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    async def read(self) -> bytes:
        try:
            return await self.reader.read(CHUNK_BYTES)
        except OSError as error:
            raise Disconnected(str(error)) from None

    async def write(self, data: bytes) -> None:
        try:
            self.writer.write(data)
            await self.writer.drain()
        except OSError as error:
            raise Disconnected(str(error)) from None


class SocketPipe:
    """A `Pipe` on a non-blocking socket, which the caller closes."""

    def __init__(self, sock: socket.socket) -> None:
        self._sock = sock

    async def read(self) -> bytes:
        return await asyncio.get_running_loop().sock_recv(self._sock, CHUNK_BYTES)

    async def write(self, data: bytes) -> None:
        await asyncio.get_running_loop().sock_sendall(self._sock, data)

    def write_eof(self) -> None:
        self._sock.shutdown(socket.SHUT_WR)


async def relay[P: Pipe](left: P, right: P, half_close: Callable[[P], None] | None = None) -> bool:
    """Copy in both directions until one fails or ends; return whether both reached their end.

    Without `half_close`, the first EOF stops both directions, and the result is False. With it, an
    EOF is passed on by calling `half_close` on the other pipe, and the other direction continues.
    """

    async def copy(source: P, target: P) -> None:
        while data := await source.read():
            await target.write(data)
        if half_close is None:
            raise Disconnected("one side closed the connection")
        half_close(target)

    is_complete = True
    try:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(copy(left, right))
            tasks.create_task(copy(right, left))
    except* OSError:
        is_complete = False
    return is_complete
