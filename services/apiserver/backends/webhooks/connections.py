"""A pool of keep-alive connections to webhooks.

If a webhook's address names a node, the connection is tunneled through that node's agent.
"""

from collections import OrderedDict
from collections.abc import AsyncGenerator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager

from pybernetes.component.clock import Clock
from pybernetes.component.http_proxy import (
    DEFAULT_PORTS,
    ProxyError,
    login_headers,
    proxy_for,
    refusal,
)
from pybernetes.component.peer_tls import PeerTls
from pybernetes.component.trust import client_context
from pybernetes.machinery.errors import Unavailable
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport.http.exchange import Exchange
from pybernetes.transport.http.reply import Disconnected
from pybernetes.transport.pipes import Pipe

from ..agents import Nodes
from ..direct import connect_unchecked
from ..resolving import Upstream, connect_upstream
from ..tls_pipe import TlsPipe, connect_tls

RESPONSE_BYTES_MAX = 64 << 20
"""Maximum response size, enough for a list of converted objects."""

IDLE_MAX = 100
IDLE_S = 90.0
"""Idle timeout, as in Go's client; enforced when another connection is released."""


@dataclass(frozen=True, slots=True)
class ConnectionKey:
    """The destination of a connection, and its key in the pool."""

    upstream: Upstream
    is_external: bool
    """The host is outside the cluster and may be a DNS name."""
    server_name: str
    tls: PeerTls | None
    """None for plain HTTP."""


@dataclass(frozen=True, slots=True)
class WebhookResponse:
    """An HTTP response."""

    status: int
    content_type: str
    body: bytes


@dataclass(frozen=True, slots=True)
class Call:
    """An HTTP request."""

    method: str
    target: str
    fields: Sequence[tuple[str, str]]
    body: bytes = b""


class PooledConnection:
    """One pooled connection."""

    def __init__(self, destination: ConnectionKey, pipe: Pipe, stack: AsyncExitStack) -> None:
        self.destination = destination
        self.was_pooled = False
        """Whether the connection has been in the pool, where the server may have closed it."""
        self.idle_since_s = 0.0
        self.is_reusable = False
        """Whether the last exchange left the connection fit for another."""
        self.has_response = False
        """Whether the server began to respond to the last request."""
        self._pipe = pipe
        self._exit_stack = stack

    async def send(self, call: Call) -> WebhookResponse:
        """Send a request and return the response. Raises Unavailable, Disconnected."""
        self.is_reusable = False
        self.has_response = False
        exchange = Exchange(self._pipe, call.method)
        try:
            await exchange.send_request(call.target, call.fields, call.body)
            head = await exchange.head()
            chunks = []
            size = 0
            async for chunk in exchange.body():
                chunks.append(chunk)
                size += len(chunk)
                if size > RESPONSE_BYTES_MAX:
                    raise Unavailable(f"the response has more than {RESPONSE_BYTES_MAX} bytes")
        finally:
            self.has_response = exchange.has_response
        self.is_reusable = exchange.is_reusable
        content_types = [value for name, value in head.fields if name.lower() == "content-type"]
        content_type = content_types[0] if content_types else ""
        return WebhookResponse(head.status, content_type, b"".join(chunks))

    async def close(self) -> None:
        await self._exit_stack.aclose()


class Connections:
    """The pool of idle connections, least recently used first."""

    def __init__(self, nodes: Nodes, clock: Clock) -> None:
        self._nodes = nodes
        self._clock = clock
        self._idle: OrderedDict[int, PooledConnection] = OrderedDict()
        """The idle connections, keyed by their `id()`."""

    async def send(self, destination: ConnectionKey, call: Call) -> WebhookResponse:
        """Send a request on an idle or new connection. Raises OSError, Disconnected, ApiError."""
        if node := destination.upstream.node:  # an idle connection would get past a node fault
            await self._nodes.wait_reachable(node)
        while True:
            connection = self._take_idle(destination) or await self._connect(destination)
            try:
                return await connection.send(call)
            except Disconnected, Unavailable:
                # A server may close an idle connection at any time. Only that is worth a retry.
                was_closed_while_idle = connection.was_pooled and not connection.has_response
                if not was_closed_while_idle:
                    raise
            finally:
                await self._release(connection)

    async def close(self) -> None:
        """Close the idle connections."""
        while self._idle:
            _, connection = self._idle.popitem()
            await connection.close()

    def _take_idle(self, destination: ConnectionKey) -> PooledConnection | None:
        """Return the most recently used idle connection to a destination."""
        for connection_id in reversed(self._idle):
            if self._idle[connection_id].destination == destination:
                return self._idle.pop(connection_id)
        return None

    async def _connect(self, destination: ConnectionKey) -> PooledConnection:
        upstream = destination.upstream
        tls = destination.tls

        def dial() -> AbstractAsyncContextManager[Pipe]:
            if destination.is_external:
                return connect_external(upstream)
            return connect_upstream(upstream, self._nodes)

        stack = AsyncExitStack()
        opening = dial() if tls is None else connect_tls(dial, tls, destination.server_name)
        pipe = await stack.enter_async_context(opening)
        return PooledConnection(destination, pipe, stack)

    async def _release(self, connection: PooledConnection) -> None:
        """Pool or close a connection, and close idle ones that are too old or too many."""
        now_s = self._clock.monotonic_s()
        if connection.is_reusable:
            connection.was_pooled = True
            connection.idle_since_s = now_s
            self._idle[id(connection)] = connection
        else:
            await connection.close()
        while self._idle:
            oldest = next(iter(self._idle.values()))
            if len(self._idle) <= IDLE_MAX and now_s - oldest.idle_since_s < IDLE_S:
                break
            self._idle.popitem(last=False)
            await oldest.close()


@asynccontextmanager
async def connect_external(upstream: Upstream) -> AsyncGenerator[Pipe]:
    """Connect to a host outside the cluster, through the environment's HTTP proxy if it has one.

    Raises OSError, Disconnected, Unavailable.
    """
    host = upstream.host
    port = upstream.port
    proxy = proxy_for(upstream.scheme, host, port)
    if proxy is None:
        async with connect_unchecked(host, port) as pipe:
            yield pipe
        return
    authority = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    fields = [("Host", authority), *login_headers(proxy).items()]
    proxy_host = proxy.hostname or ""
    proxy_port = proxy.port or DEFAULT_PORTS[proxy.scheme]
    async with AsyncExitStack() as stack:
        try:
            pipe = await stack.enter_async_context(connect_unchecked(proxy_host, proxy_port))
            if proxy.scheme == "https":
                pipe = TlsPipe(pipe, client_context(), proxy_host)
                await pipe.handshake()
        except OSError as error:
            raise ProxyError(f"proxyconnect {proxy_host}:{proxy_port}: {error}") from None
        exchange = Exchange(pipe, "CONNECT")
        await exchange.send_request(authority, fields)
        status = (await exchange.head()).status
        if not 200 <= status < 300:
            raise ProxyError(refusal(status, authority))
        yield pipe
