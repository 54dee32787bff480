"""TCP connections that the API server opens itself, instead of through a node agent.

`connect_checked` is for the endpoints of Services, which any user of a namespace can write. It
refuses addresses that would reach the API server's own host or its link. `connect_unchecked` is for
node agents, HTTP proxies, and the external hosts of webhooks and extension API servers.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress

from pybernetes.machinery.errors import BadRequest, Unavailable
from pybernetes.transport.pipes import Pipe, StreamPipe

from ..core.rules import ips

CONNECT_TIMEOUT_S = 30.0


@asynccontextmanager
async def connect_checked(host: str, port: int) -> AsyncGenerator[Pipe]:
    """Connect to a routable IP. Raises BadRequest for any other host, Unavailable on failure."""
    ip = ips.parse(host)  # None for a host name, which could resolve to any address
    if ip is None or ip.is_unspecified or ip.is_loopback or ip.is_link_local or ip.is_multicast:
        raise BadRequest("address not allowed")
    try:
        reader, writer = await _connect(str(ip), port)
    except OSError as error:
        raise Unavailable(f"error trying to reach service: {error}") from None
    async with _closing(writer):
        yield StreamPipe(reader, writer)


@asynccontextmanager
async def connect_unchecked(host: str, port: int) -> AsyncGenerator[Pipe]:
    """Connect to any host name or address, including loopback. Raises OSError."""
    reader, writer = await _connect(host, port)
    async with _closing(writer):
        yield StreamPipe(reader, writer)


async def _connect(host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        return await asyncio.open_connection(host, port)


@asynccontextmanager
async def _closing(writer: asyncio.StreamWriter) -> AsyncGenerator[None]:
    try:
        yield
    finally:
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()
