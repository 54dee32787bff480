"""Reads and writes Raft messages on one connection to a peer, and makes its TLS contexts."""

import asyncio
import ssl
from contextlib import suppress

from pybernetes.component.tls import TlsFiles, client_ssl_context, server_ssl_context
from pybernetes.transport.key_pairs import ReloadingContext

from . import messages
from .messages import Frames, Message

CONNECT_S = 2.0
"""Timeout for opening a connection, and for its first message."""

READ_BYTES = 256 << 10


class ConnectionLost(Exception):
    """A connection ended. Not an OSError, to keep it distinct from the listener's errors."""


def write_message(writer: asyncio.StreamWriter, message: Message) -> None:
    """Send unless the connection has closed, where uvloop would raise. The reader gets EOF."""
    if not writer.is_closing():
        writer.write(messages.encode(message))


async def send_and_close(writer: asyncio.StreamWriter, message: Message) -> None:
    """Send a message, flush it and close the connection."""
    write_message(writer, message)
    with suppress(OSError, ssl.SSLError):
        async with asyncio.timeout(CONNECT_S):
            await writer.drain()
            writer.close()
            await writer.wait_closed()


async def read_messages(reader: asyncio.StreamReader, frames: Frames) -> list[Message]:
    """Read at least one message; return an empty list at EOF."""
    while True:
        try:
            data = await reader.read(READ_BYTES)
        except (OSError, ssl.SSLError) as error:
            raise ConnectionLost(str(error)) from error
        received = frames.feed(data)
        if received or not data:
            return received


async def read_until_eof(reader: asyncio.StreamReader) -> list[Message]:
    """Read all messages until EOF."""
    frames = Frames()
    received = []
    while more := await read_messages(reader, frames):
        received += more
    return received


def tls_contexts(tls: TlsFiles | None) -> tuple[ssl.SSLContext | None, ReloadingContext | None]:
    """Return the server's and the client's TLS context; both are None without TLS."""
    if tls is None:
        return None, None
    server = server_ssl_context(tls)
    server.verify_mode = ssl.CERT_REQUIRED
    return server, client_ssl_context(tls)
