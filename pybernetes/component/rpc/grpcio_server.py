"""A grpc.aio server, as an alternative to the project's own gRPC server in `transport/`.

Both servers have the same errors, client identities, limits and counters.

Clients connect to a relay in this process, which terminates TLS and forwards their bytes. grpc.aio
listens only on the relay's private socket; see `transport/relay.py` for the reasons.
"""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import aclosing
from functools import partial
from typing import TYPE_CHECKING, Any

import grpc

from pybernetes.tasks import leaves
from pybernetes.transport.anonymous import AnonymousConnections
from pybernetes.transport.limits import Limits
from pybernetes.transport.listener import Listener, listen, port_of
from pybernetes.transport.metadata import to_headers
from pybernetes.transport.methods import Method, Methods
from pybernetes.transport.peer import AuthContext, Peer, auth_context, peer_name, peer_of
from pybernetes.transport.relay import Relay, RelayedConnection
from pybernetes.transport.status import CODES, NO_CREDENTIALS

from .grpcio_options import server_options

if TYPE_CHECKING:
    from pybernetes.transport.server import Failure

_HANDLER_FACTORIES: dict[tuple[bool, bool], Any] = {
    (False, False): grpc.unary_unary_rpc_method_handler,
    (True, False): grpc.stream_unary_rpc_method_handler,
    (False, True): grpc.unary_stream_rpc_method_handler,
    (True, True): grpc.stream_stream_rpc_method_handler,
}
"""The factory for each kind of method, by (streams_requests, streams_responses)."""

Divert = Callable[[Peer], asyncio.Protocol | None]
"""Returns the protocol of another server for a new connection; None leaves it to grpc.aio."""


class GrpcioServer(grpc.GenericRpcHandler):
    """Serves a registry of methods with grpc.aio."""

    def __init__(
        self, methods: Methods, failure: "Failure", receive_max: int, send_max: int
    ) -> None:
        """`failure` maps a handler's exception to a gRPC status. Raises OSError."""
        self._methods = methods
        self._status_for_error = failure
        self._handlers: dict[Method, Any] = {}
        self._listeners: list[Listener] = []
        options = server_options(Limits(), receive_max=receive_max, send_max=send_max)
        self._server = grpc.aio.server(handlers=[self], options=options)
        self.relay = Relay(self._server.add_insecure_port)

    async def listen(
        self, address: str, tls: ssl.SSLContext | None, divert: Divert | None = None
    ) -> int:
        """Bind `host:port` or `unix:path`; return the port. Raises OSError."""
        anonymous = AnonymousConnections()  # limits the connections that have not authenticated
        # `is_trusted`: either TLS verifies each client, or this listener trusts everyone.
        relayed = partial(RelayedConnection, self.relay, anonymous, is_trusted=True)
        protocol: Callable[[], asyncio.Protocol] = relayed
        if divert is not None:
            protocol = partial(_NewConnection, divert, relayed)
        listener = await listen(address, protocol, tls, anonymous)
        self._listeners.append(listener)
        return port_of(listener)

    async def start(self) -> None:
        """Accept connections."""
        await self._server.start()
        for listener in self._listeners:
            await listener.start_serving()

    async def stop(self, grace: float) -> None:
        """Reject new calls, let those in flight finish for `grace` seconds, then cancel them."""
        for listener in self._listeners:
            listener.close()
        await self._server.stop(grace)
        await self.relay.close()
        for listener in self._listeners:
            await listener.wait_closed()

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        """Return grpc.aio's handler for a call; None if there is no such method."""
        method = self._methods.find(handler_call_details.method.encode())
        if method is None:
            return None
        if method not in self._handlers:
            factory = _HANDLER_FACTORIES[method.streams_requests, method.streams_responses]
            serve = partial(self._serve, method)
            # A unary request stays bytes until `_respond`, so that `_serve` sees parse errors.
            parse = method.parse if method.streams_requests else None
            self._handlers[method] = factory(serve, parse, method.format)
        return self._handlers[method]

    async def _serve(self, method: Method, request: Any, context: Any) -> Any:
        """Run and count one call."""
        method.started += 1
        is_cancelled = False
        try:
            peer = await self.relay.authenticate(
                context.peer(), method.name, lambda: to_headers(context.invocation_metadata())
            )
            if peer is None:
                return await context.abort(grpc.StatusCode.UNAUTHENTICATED, NO_CREDENTIALS)
            return await _respond(method, request, _RelayedContext(context, peer))
        except asyncio.CancelledError:
            is_cancelled = True
            raise
        except grpc.aio.AbortError:
            raise
        except Exception as error:
            # grpc.aio raises a BaseError for a write after the client has left or the server has
            # stopped. `leaves` flattens exception groups.
            is_cancelled = all(isinstance(leaf, grpc.aio.BaseError) for leaf in leaves(error))
            if is_cancelled:
                raise asyncio.CancelledError from error
            await context.abort(*self._status_for_error(error, method.name))
        finally:
            method.count_finished(
                grpc.StatusCode.CANCELLED if is_cancelled else _status_of(context)
            )


class _NewConnection(asyncio.Protocol):
    """Hands a connection to its server, once the TLS handshake has identified the client."""

    def __init__(self, divert: Divert, relayed: Callable[[], asyncio.Protocol]) -> None:
        self._divert = divert
        self._relayed = relayed

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        protocol = self._divert(peer_of(transport)) or self._relayed()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)


async def _respond(method: Method, request: Any, context: Any) -> Any:
    """Run a method; return its only response, or None once it has written a stream of them."""
    if not method.streams_requests:
        request = method.parse(request)
    responses = method.handler_function(request, context)
    if not hasattr(responses, "__aiter__"):
        return await responses
    async with aclosing(responses):  # closes the generator in this task, even if cancelled
        async for response in responses:
            await context.write(response)
    return None


def _status_of(context: Any) -> grpc.StatusCode | None:
    """Return a call's status. After `abort`, grpc.aio reports it as a number."""
    code = context.code()
    return CODES[code] if isinstance(code, int) else code


class _RelayedContext:
    """A call's context, with the client that is behind the relay."""

    def __init__(self, context: Any, peer: Peer) -> None:
        self._context = context
        self.tls_peer = peer

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    def auth_context(self) -> AuthContext:
        return auth_context(self.tls_peer)

    def peer(self) -> str:
        return peer_name(self.tls_peer)
