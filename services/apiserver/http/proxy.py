"""The proxy subresource: forwards HTTP to a pod, a Service or a node.

That destination is the "upstream". A pod is reached through its node agent, which connects to the
pod's IP.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, asynccontextmanager, suppress
from functools import partial

from pybernetes.formats.http1 import SWITCHING_PROTOCOLS, HttpError
from pybernetes.machinery.errors import ApiError, Timeout, Unavailable
from pybernetes.transport.http.exchange import Exchange, Head
from pybernetes.transport.http.opening import Opening
from pybernetes.transport.http.reply import Disconnected
from pybernetes.transport.http.request import split_target
from pybernetes.transport.pipes import Pipe, relay

from ..backends import tls_pipe
from ..backends.agents import Nodes
from ..backends.resolving import Upstream, connect_upstream
from ..core.streams import proxying
from ..core.streams.pages import page_of

PROXY_S = 4 * 3600.0
"""The longest that a proxied request may last."""
HEAD_S = 3600.0
"""Timeout for response headers; many backends watch or compute for a long time."""


class Proxying:
    """One proxied request.

    A subclass can override how it connects, and send the user's identity.
    """

    def __init__(self, upstream: Upstream, nodes: Nodes) -> None:
        self._upstream = upstream
        self._nodes = nodes

    async def run(self, opening: Opening) -> None:
        """Forward the request and relay the response. Raises ApiError if there is no response."""
        request = opening.request
        target = split_target(request.target).decode("latin-1")  # only the path and the query
        prefix, path, query = self.split(target)
        if not path and request.method in ("GET", "HEAD") and not opening.upgrade:
            # Redirect ".../proxy" to ".../proxy/".
            await opening.reply.respond(301, [("Location", f"{prefix}/{query}")])
            return
        path = path or "/"
        is_upgrade = bool(opening.upgrade)
        fields = proxying.request_fields(
            request.headers,
            peer=request.peer.address.rpartition(":")[0].strip("[]"),  # the IP, without the port
            uri=f"{prefix}{path}",
            scheme="https" if opening.is_secure else "http",
            is_upgrade=is_upgrade,
        )
        fields += self.identity()
        body = request.body
        if body.declared is None:  # no Content-Length
            fields.append(("Transfer-Encoding", "chunked"))
        elif body.declared or request.method in ("POST", "PUT", "PATCH"):
            fields.append(("Content-Length", str(body.declared)))
        try:
            async with asyncio.timeout(PROXY_S), self.connect() as pipe:
                exchange = Exchange(pipe, request.method)
                await exchange.send_request(path + query, fields)
                async with asyncio.TaskGroup() as tasks:
                    sending = tasks.create_task(_send_body(opening, pipe), name="proxy-body")
                    async with asyncio.timeout(HEAD_S):
                        head = await exchange.head()
                    if head.status == SWITCHING_PROTOCOLS and is_upgrade:
                        await _relay_upgraded(opening, head, exchange.rest, pipe)
                    else:
                        await self.relay_response(opening, prefix, head, exchange)
                    sending.cancel()
        except ExceptionGroup as group:
            error = _response_error(group)
            if isinstance(error, Disconnected) and not opening.reply.is_started:
                error = _unreachable(error)
            raise error from None
        except TimeoutError:
            raise Timeout("the proxied request took too long") from None
        except Disconnected as error:
            raise _unreachable(error) from None

    async def relay_response(
        self, opening: Opening, prefix: str, head: Head, exchange: Exchange
    ) -> None:
        """Send the upstream's response, with its redirects and HTML links pointing to the proxy."""
        hosts = (*self._upstream.authorities, opening.request.header("host"))
        rewrite_url = partial(proxying.location, prefix=prefix, hosts=hosts)
        # Only an HTML body has a rewriter.
        link_rewriter = page_of(head.status, head.fields, rewrite_url)
        reply = opening.reply
        fields = proxying.response_fields(head.fields, prefix, hosts)
        reply.start(head.status, fields, head.size if link_rewriter is None else None)
        try:
            async with aclosing(exchange.body()) as chunks:
                async for chunk in chunks:
                    if link_rewriter is None:
                        await reply.write(chunk)
                    else:
                        for rewritten in link_rewriter.feed(chunk):
                            await reply.write(rewritten)
            if link_rewriter is not None:
                await reply.write(link_rewriter.finish())
        except (ApiError, Disconnected, ValueError) as error:
            raise HttpError(502, str(error)) from None  # response already started: abort
        reply.end()

    def split(self, target: str) -> tuple[str, str, str]:
        """Split a request target into the proxy prefix, the upstream path and the query.

        "/api/v1/nodes/a/proxy/logs?x=1" becomes ("/api/v1/nodes/a/proxy", "/logs", "?x=1").
        """
        return proxying.split_target(target)

    def identity(self) -> proxying.Fields:
        """Return the headers that identify the user. A pod or a node gets none."""
        return []

    @asynccontextmanager
    async def connect(self) -> AsyncGenerator[Pipe]:
        """Connect to the upstream. Raises Unavailable."""
        async with connect_upstream(self._upstream, self._nodes) as pipe:
            yield await tls_pipe.wrap(pipe) if self._upstream.scheme == proxying.HTTPS else pipe


async def _send_body(opening: Opening, pipe: Pipe) -> None:
    """Stream the request body upstream; the response may arrive before it is all sent."""
    body = opening.request.body
    is_chunked = body.declared is None
    with suppress(Disconnected):
        while chunk := await body.piece():
            await pipe.write(b"%x\r\n%b\r\n" % (len(chunk), chunk) if is_chunked else chunk)
        if is_chunked:
            await pipe.write(b"0\r\n\r\n")


async def _relay_upgraded(opening: Opening, head: Head, rest: bytes, pipe: Pipe) -> None:
    """Accept the client's upgrade, and copy bytes in both directions until either side closes.

    `rest` holds the bytes that were already read from the upstream after its response headers.
    """
    fields = [
        (name, value) for name, value in head.fields if name.lower() not in ("upgrade", "date")
    ]
    duplex = opening.raw(fields)
    if rest:
        await duplex.write(rest)
    await relay(duplex, pipe)


def _unreachable(error: Disconnected) -> Unavailable:
    return Unavailable(f"error trying to reach service: {error}")


def _response_error(group: ExceptionGroup) -> Exception:
    """Return the first error in the group that maps to a response, or else the group."""
    for error in group.exceptions:
        if isinstance(error, ApiError | HttpError | Disconnected):
            return error
    return group
