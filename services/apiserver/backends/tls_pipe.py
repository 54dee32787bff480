"""A TLS client over any byte stream, such as a tunnel through a node agent.

By default `wrap` does not verify the server, because most pods have self-signed certificates.
Source: Kubernetes pkg/registry/core/pod/strategy.go, whose proxy transport does not check either.
"""

import asyncio
import ssl
from collections.abc import AsyncGenerator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager

from pybernetes.component.peer_tls import PeerTls
from pybernetes.component.trust import insecure_context
from pybernetes.machinery.errors import Unavailable
from pybernetes.transport.http.reply import Disconnected
from pybernetes.transport.pipes import Pipe

CHUNK_BYTES = 64 << 10
HANDSHAKE_S = 15.0


class TlsPipe:
    """The plaintext side of a TLS connection."""

    def __init__(self, inner: Pipe, context: ssl.SSLContext, host: str) -> None:
        self._inner = inner
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host or None)

    async def handshake(self) -> None:
        """Perform the TLS handshake. Raises SSLError, Disconnected, TimeoutError."""
        async with asyncio.timeout(HANDSHAKE_S):
            while True:
                try:
                    self._tls.do_handshake()
                    break
                except ssl.SSLWantReadError:
                    await self._flush()
                    if not await self._receive():
                        raise Disconnected("EOF") from None
            await self._flush()

    async def read(self) -> bytes:
        while True:
            try:
                return self._tls.read(CHUNK_BYTES)
            except ssl.SSLWantReadError:
                await self._flush()
                if not await self._receive():
                    return b""
            except ssl.SSLZeroReturnError:
                return b""
            except ssl.SSLError as error:
                raise Disconnected(str(error)) from None

    async def write(self, data: bytes) -> None:
        view = memoryview(data)
        while view:
            try:
                view = view[self._tls.write(view) :]
            except ssl.SSLError as error:
                raise Disconnected(str(error)) from None
            await self._flush()

    async def _flush(self) -> None:
        if pending := self._outgoing.read():
            await self._inner.write(pending)

    async def _receive(self) -> bool:
        """Pass the next bytes from the connection to TLS; return False at its end."""
        data = await self._inner.read()
        self._incoming.write(data)
        return bool(data)


@asynccontextmanager
async def connect_tls(
    dial: Callable[[], AbstractAsyncContextManager[Pipe]], tls: PeerTls, host: str
) -> AsyncGenerator[Pipe]:
    """Connect to a verified server. Raises what `dial` and `TlsPipe.handshake` raise."""

    async def attempt(context: ssl.SSLContext) -> tuple[Pipe, AsyncExitStack]:
        async with AsyncExitStack() as stack:
            pipe = TlsPipe(await stack.enter_async_context(dial()), context, host)
            await pipe.handshake()
            return pipe, stack.pop_all()

    pipe, stack = await tls.connect(attempt)
    async with stack:
        yield pipe


async def wrap(inner: Pipe, context: ssl.SSLContext | None = None, host: str = "") -> TlsPipe:
    """Start TLS on a pipe and return its plaintext side. Raises Unavailable.

    Without a context, certificates are not verified. `host` is the expected server name.
    """
    pipe = TlsPipe(inner, context or insecure_context(), host)
    try:
        await pipe.handshake()
    except (ssl.SSLError, Disconnected, TimeoutError) as error:
        raise Unavailable(f"error trying to reach service: {error}") from None
    return pipe
