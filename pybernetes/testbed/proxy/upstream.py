"""The pool of HTTP/1.1 connections over which the fault proxy reaches the API server."""

import asyncio
import ssl
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Final

from pybernetes.client.kubeconfig import Access
from pybernetes.component.tls import client_ssl_context
from pybernetes.component.trust import client_context
from pybernetes.formats.http1 import SWITCHING_PROTOCOLS
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport.http.exchange import Exchange, Head
from pybernetes.transport.pipes import StreamPipe

CONNECT_S: Final = 30.0
HEAD_S: Final = 300.0
"""The timeout for a response's head; longer than the API server's own for a request."""
IDLE_S: Final = 5.0
"""How long a connection is kept for reuse: shorter than any idle timeout of the API server."""
IDLE_MAX: Final = 16

_PER_HOP: Final = frozenset(
    {
        "connection",
        "keep-alive",
        "upgrade",
        "te",
        "transfer-encoding",
        "content-length",
        "host",
        "date",
        "expect",
        "authorization",
        "accept-encoding",  # the proxy reads the responses
    }
)


def end_to_end(fields: Iterable[tuple[str, str]]) -> list[tuple[str, str]]:
    """Return the headers that a proxy passes on."""
    return [(name, value) for name, value in fields if name.lower() not in _PER_HOP]


class Connection(StreamPipe):
    """A connection that may be reused."""

    idle_since = 0.0

    async def finish(self) -> None:
        """Close after what was written has been sent."""
        if not self.writer.is_closing():  # after a second `close`, asyncio's TLS `abort` fails
            self.writer.close()
        with suppress(OSError):  # the other side was faster
            await self.writer.wait_closed()

    def close(self) -> None:
        """Close at once."""
        self.writer.transport.abort()


@dataclass(frozen=True, slots=True)
class Response:
    """A response's status and headers (`head`). Its body has yet to be read from `exchange`."""

    head: Head
    exchange: Exchange
    connection: Connection


class Upstream:
    """Sends requests with a kubeconfig's credentials; the caller calls `close`."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._idle: list[Connection] = []
        self._context: ssl.SSLContext | None = None
        if tls := access.tls:
            # A lone Path is the CA's file. Otherwise `tls` has a client certificate too.
            self._context = (
                client_context(ca_file=tls) if isinstance(tls, Path) else client_ssl_context(tls)
            )

    @asynccontextmanager
    async def send(
        self, method: str, target: str, fields: list[tuple[str, str]], body: bytes
    ) -> AsyncIterator[Response]:
        """Send a request, once. Raises OSError, Unavailable."""
        fields = [*fields, ("Host", self._access.target)]
        if self._access.token:
            fields.append(("Authorization", self._access.token.header()))
        if body or method not in ("GET", "HEAD"):
            fields.append(("Content-Length", str(len(body))))
        connection = await self._take_connection()
        exchange = Exchange(connection, method)
        is_reusable = False
        try:
            async with asyncio.timeout(HEAD_S):
                await exchange.send_request(target, fields, body)
                head = await exchange.head()
            yield Response(head, exchange, connection)
            is_reusable = exchange.is_reusable and head.status != SWITCHING_PROTOCOLS
        finally:
            if is_reusable and len(self._idle) < IDLE_MAX:
                connection.idle_since = time.monotonic()
                self._idle.append(connection)
            else:
                connection.close()

    async def _take_connection(self) -> Connection:
        """Return an idle connection that is still usable, or else a new one."""
        while self._idle:
            connection = self._idle.pop()
            is_open = not connection.reader.at_eof() and not connection.writer.is_closing()
            if is_open and time.monotonic() - connection.idle_since < IDLE_S:
                return connection
            connection.close()
        host, _, port = self._access.target.rpartition(":")
        host = host.strip("[]")
        name = (self._access.server_name or host) if self._context else None
        async with asyncio.timeout(CONNECT_S):
            streams = await asyncio.open_connection(
                host, int(port), ssl=self._context, server_hostname=name
            )
        return Connection(*streams)

    def close(self) -> None:
        """Close the connections that are not in use."""
        while self._idle:
            self._idle.pop().close()
