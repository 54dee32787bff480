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
"""What a webhook may say at once: a list of objects that it has converted."""

IDLE_MAX = 100
IDLE_S = 90.0
"""An unused connection is closed when others are opened after so long. As Go's client."""


@dataclass(frozen=True, slots=True)
class ConnectionKey:
    """Whom a connection leads to."""

    upstream: Upstream
    is_external: bool
    """Nothing of the cluster: it may have a name only."""
    server_name: str
    context: ssl.SSLContext | None
    """None: plain text."""


@dataclass(frozen=True, slots=True)
class WebhookResponse:
    """What came back."""

    status: int
    content_type: str
    body: bytes


@dataclass(frozen=True, slots=True)
class Call:
    """A request."""

    method: str
    target: str
    fields: Sequence[tuple[str, str]]
    body: bytes = b""


class Open:
    """One connection."""

    def __init__(self, line: ConnectionKey, pipe: Connection, stack: AsyncExitStack) -> None:
        self.line = line
        self.is_used = False
        self.idle_since_s = 0.0
        self.is_sound = False
        """Another request may follow."""
        self.has_response = False
        self._pipe = pipe
        self._stack = stack

    async def ask(self, call: Call) -> WebhookResponse:
        """Send a request and return the answer. Raises Unavailable, Disconnected."""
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
        """End it."""
        await self._stack.aclose()


class Connections:
    """Those that are idle, the one unused for longest first."""

    def __init__(self, nodes: Nodes, clock: Clock) -> None:
        self._nodes = nodes
        self._clock = clock
        self._idle: OrderedDict[int, Open] = OrderedDict()

    async def ask(self, line: ConnectionKey, call: Call) -> WebhookResponse:
        """Ask on any connection. Raises OSError, Disconnected, ApiError."""
        while True:
            found = self._take(line) or await self._opened(line)
            try:
                return await found.ask(call)
            except (Disconnected, Unavailable):
                if found.has_response or not found.is_used:
                    raise  # else it has ended while nobody used it
            finally:
                await self._give_back(found)

    async def close(self) -> None:
        """Close what is kept open."""
        while self._idle:
            await self._idle.popitem()[1].close()

    def _take(self, line: ConnectionKey) -> Open | None:
        """Return the connection that was used last."""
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
