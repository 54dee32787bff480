"""Direct TCP connections to backends that are not on a node."""

import asyncio
import ipaddress
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress
from typing import Protocol

from pybernetes.machinery.errors import BadRequest, Unavailable
from pybernetes.transport.http.reply import Disconnected

CHUNK_BYTES = 64 << 10
CONNECT_S = 30.0


class Connection(Protocol):
    """A bidirectional byte stream."""

    async def read(self) -> bytes:
        """Return the next bytes; b"" at EOF. Raises Disconnected."""
        ...

    async def write(self, data: bytes) -> None:
        """Send bytes. Raises Disconnected."""
        ...


class _Direct:
    """A direct TCP connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read(self) -> bytes:
        try:
            return await self._reader.read(CHUNK_BYTES)
        except OSError as error:
            raise Disconnected(str(error)) from None

    async def write(self, data: bytes) -> None:
        """Send bytes, with backpressure. Raises Disconnected."""
        try:
            self._writer.write(data)
            await self._writer.drain()
        except OSError as error:
            raise Disconnected(str(error)) from None


@asynccontextmanager
async def direct(host: str, port: int) -> AsyncGenerator[Connection, None]:
    """Connect to an address outside the cluster's nodes. Raises Unavailable, BadRequest."""
    address = ipaddress.ip_address(host)
    if address.is_loopback or address.is_link_local or address.is_multicast:
        raise BadRequest("address not allowed")  # the address would reach the API server's own host
    try:
        reader, writer = await _connect(host, port)
    except OSError as error:
        raise Unavailable(f"error trying to reach service: {error}") from None
    async with _closing(writer):
        yield _Direct(reader, writer)


@asynccontextmanager
async def dialled(host: str, port: int) -> AsyncGenerator[Connection, None]:
    """Connect to any address. Raises OSError."""
    reader, writer = await _connect(host, port)
    async with _closing(writer):
        yield _Direct(reader, writer)


async def _connect(host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    async with asyncio.timeout(CONNECT_S):
        return await asyncio.open_connection(host, port)


@asynccontextmanager
async def _closing(writer: asyncio.StreamWriter) -> AsyncGenerator[None, None]:
    try:
        yield
    finally:
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()
