"""A pool of keep-alive connections to webhooks."""

import ssl
from collections import OrderedDict
from collections.abc import Sequence
from contextlib import AsyncExitStack

from pybernetes.component.clock import Clock
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.errors import Unavailable
from pybernetes.transport.http.reply import Disconnected

from ..http.tls_pipe import TlsPipe
from ..http.upstream import Exchange
from ..nodes.agents import Nodes
from ..nodes.backends import Upstream, connected
from ..nodes.direct import Connection
from .tunnels import external

ANSWER_BYTES_MAX = 64 << 20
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
    context: ssl.SSLContext | None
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


class Open:
    """One pooled connection."""

    def __init__(self, line: ConnectionKey, pipe: Connection, stack: AsyncExitStack) -> None:
        self.line = line
        self.is_used = False
        self.idle_since_s = 0.0
        self.is_sound = False
        """The connection can be reused."""
        self.has_response = False
        self._pipe = pipe
        self._stack = stack

    async def ask(self, call: Call) -> WebhookResponse:
        """Send a request and return the response. Raises Unavailable, Disconnected."""
        self.is_sound = self.has_response = False
        exchange = Exchange(self._pipe, call.method)
        try:
            await exchange.send_request(call.target, call.fields, call.body)
            head = await exchange.head()
            pieces, size = [], 0
            async for piece in exchange.body(head):
                pieces.append(piece)
                size += len(piece)
                if size > ANSWER_BYTES_MAX:
                    raise Unavailable(f"the response has more than {ANSWER_BYTES_MAX} bytes")
        finally:
            self.has_response = exchange.has_response
        self.is_sound = exchange.is_reusable
        kinds = [value for name, value in head.fields if name.lower() == "content-type"]
        return WebhookResponse(head.status, "".join(kinds[:1]), b"".join(pieces))

    async def close(self) -> None:
        await self._stack.aclose()


class Connections:
    """The pool of idle connections, least recently used first."""

    def __init__(self, nodes: Nodes, clock: Clock) -> None:
        self._nodes = nodes
        self._clock = clock
        self._idle: OrderedDict[int, Open] = OrderedDict()

    async def ask(self, line: ConnectionKey, call: Call) -> WebhookResponse:
        """Send a request on an idle or new connection. Raises OSError, Disconnected, ApiError."""
        while True:
            found = self._take(line) or await self._opened(line)
            try:
                return await found.ask(call)
            except (Disconnected, Unavailable):
                if found.has_response or not found.is_used:
                    raise  # else it was closed while idle: retry
            finally:
                await self._give_back(found)

    async def close(self) -> None:
        """Close the idle connections."""
        while self._idle:
            await self._idle.popitem()[1].close()

    def _take(self, line: ConnectionKey) -> Open | None:
        """Return the most recently used idle connection to a destination."""
        for key in reversed(self._idle):
            if self._idle[key].line == line:
                return self._idle.pop(key)
        return None

    async def _opened(self, line: ConnectionKey) -> Open:
        upstream = line.upstream
        async with AsyncExitStack() as stack:
            if line.is_external:
                pipe = await stack.enter_async_context(external(upstream))
            else:
                pipe = await stack.enter_async_context(connected(upstream, self._nodes))
            if line.context is not None:
                secured = TlsPipe(pipe, line.context, line.server_name)
                await secured.handshake()
                pipe = secured
            return Open(line, pipe, stack.pop_all())

    async def _give_back(self, found: Open) -> None:
        now_s = self._clock.monotonic_s()
        if found.is_sound:
            found.is_used, found.idle_since_s = True, now_s
            self._idle[id(found)] = found
        else:
            await found.close()
        while self._idle:
            oldest = next(iter(self._idle.values()))
            if len(self._idle) <= IDLE_MAX and now_s - oldest.idle_since_s < IDLE_S:
                break
            await self._idle.popitem(last=False)[1].close()
