"""The kubelet API server: authenticates, authorizes and routes each request.

Unlike the kubelet's, this API is never served without TLS, since any local process, even a browser,
could then call it.

Source: kubelet, pkg/kubelet/server/server.go.
"""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from time import perf_counter
from typing import Final

from pybernetes.client.callers import Access, Callers
from pybernetes.component.clock import Clock
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.tls import TlsFiles, lenient_ssl_context
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Unauthorized
from pybernetes.transport.http.front import Front, require_client_certificate
from pybernetes.transport.http.reply import Reply
from pybernetes.transport.http.request import Request

from ..core.http.authorization import VERBS, subresources
from .requests import Requests
from .responses import RequestError, Response, text_response

Route = Callable[[Request, Reply, list[str]], Awaitable[Response | None]]
"""Handles a request, given the path segments after the first.

It returns the response, or None if it has sent one itself through the `Reply`.
"""

NOT_FOUND: Final = text_response("404: Page Not Found", 404)

log = get_logger("http")


class KubeletServer:
    """Serves HTTPS and gRPC on one port."""

    def __init__(
        self,
        node_name: str,
        rpc: RpcServer,
        tls: TlsFiles,
        callers: Callers,
        routes: Mapping[str, Route],
        requests: Requests,
        tasks: asyncio.TaskGroup,
        clock: Clock,
    ) -> None:
        """`routes` is keyed by the first path segment.

        `callers` authenticates and authorizes clients, and `requests` collects the request metrics.
        """
        self._node_name = node_name
        self._rpc = rpc
        self._callers = callers
        self._routes = routes
        self._request_metrics = requests
        # The front owns the port, and passes gRPC connections on to `rpc`. Its TLS context is
        # lenient: an invalid client certificate leaves the client unauthenticated, but connected.
        self._front = Front(
            self._serve,
            tasks,
            clock,
            context=lenient_ssl_context(tls),
            grpc=require_client_certificate(rpc.accept),
        )

    async def start(self, sockets: Sequence[socket.socket] = ()) -> None:
        """Serve on `sockets`, or else bind. Raises OSError if the address cannot be bound."""
        await self._front.start(self._rpc.listen, sockets)
        await self._rpc.start(binds=False)
        log.info("serving HTTPS and gRPC", listen=self._rpc.listen)

    async def drain(self, grace_s: float) -> None:
        """Let in-flight requests finish for `grace_s` seconds, then cancel them."""
        await self._front.drain(grace_s)
        await self._rpc.drain(grace_s)

    async def _serve(self, request: Request, reply: Reply) -> None:
        started_s = perf_counter()
        self._request_metrics.begin(request)
        try:
            response = await self._dispatch(request, reply)
            if response is not None:
                headers = [("Content-Type", response.content_type), *response.headers]
                await reply.respond(response.status, headers, response.body)
        finally:
            self._request_metrics.end(request, perf_counter() - started_s)

    async def _dispatch(self, request: Request, reply: Reply) -> Response | None:
        """Return the response, or None if the handler has already sent it."""
        try:
            await self._authorize(request)
            first, *segments = request.path.strip("/").split("/")
            route = self._routes.get(first)
            return NOT_FOUND if route is None else await route(request, reply, segments)
        except RequestError as error:
            return text_response(error.text, error.status)
        except ApiError as error:
            if reply.is_started:
                raise
            return text_response(error.message, error.http_code)

    async def _authorize(self, request: Request) -> None:
        """Authenticate and authorize a request. Raises RequestError.

        A path may have several subresources of the Node; access to any one of them is enough.
        """
        try:
            user = await self._callers.identify(request)
        except Unauthorized as error:
            log.info("authentication failed", path=request.path, why=error.message)
            raise RequestError(401, "Unauthorized") from None
        verb = VERBS.get(request.method, "")
        alternatives = subresources(request.path)
        for subresource in alternatives:
            access = Access(verb, resource="nodes", subresource=subresource, name=self._node_name)
            try:
                if await self._callers.may(user, access):
                    return
            except ApiError as error:
                log.warning("authorization check failed", why=error.message)
                attributes = (
                    f"user={user.name}, verb={verb}, resource=nodes, subresource={subresource}"
                )
                raise RequestError(500, f"Authorization error ({attributes})") from None
        refused = " ".join(alternatives)
        attributes = f"user={user.name}, verb={verb}, resource=nodes, subresource(s)=[{refused}]"
        raise RequestError(403, f"Forbidden ({attributes})\n")
