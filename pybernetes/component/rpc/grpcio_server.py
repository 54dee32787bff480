"""A grpc.aio server that matches the built-in one in errors and relayed client identity."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

import grpc

from pybernetes.formats.certificates import certificates_in
from pybernetes.transport.ca_bundles import ca_bundle
from pybernetes.transport.metadata import to_headers
from pybernetes.transport.peer import AuthContext, Peer, auth_context, peer_name
from pybernetes.transport.relay import Relay
from pybernetes.transport.revocations import Revocations
from pybernetes.transport.status import NO_CREDENTIALS

from ..tls import TlsFiles, key_pair

if TYPE_CHECKING:
    from pybernetes.transport.server import Failure

OPTIONS = (
    ("grpc.so_reuseport", 0),
    ("grpc.server_handshake_timeout_ms", 10_000),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.min_ping_interval_without_data_ms", 1_000),
    ("grpc.http2.max_ping_strikes", 0),
)

REVOKED = "the CA of the client certificate was removed"

Continuation = Callable[
    [grpc.HandlerCallDetails], "Awaitable[grpc.RpcMethodHandler[Any, Any] | None]"
]


class GrpcioServer(grpc.aio.ServerInterceptor):
    """Holds the server, and intercepts its calls."""

    def __init__(self, failure: "Failure", receive_max: int, send_max: int) -> None:
        """`failure` maps a handler's exception to a gRPC status."""
        self._failure = failure
        self._relay: Relay | None = None
        self._revocations: Revocations | None = None
        self._streams: dict[asyncio.Timeout, Any] = {}
        """The contexts of open streams, keyed by the timeout that cancels them."""
        options = (
            *OPTIONS,
            ("grpc.max_receive_message_length", receive_max),
            ("grpc.max_send_message_length", send_max),
        )
        self.server = grpc.aio.server(interceptors=[self], options=options)

    def relay(self) -> Relay:
        """Return the relay for connections from a TLS front end; call before the server starts."""
        if self._relay is None:
            self._relay = Relay()
            self.server.add_insecure_port(self._relay.address)
        return self._relay

    def follow_ca(self, tls: TlsFiles) -> None:
        """End the calls of clients whose CA is removed: grpc.aio cannot close a connection."""
        own_key_pair = key_pair(tls.cert, tls.key)
        self._revocations = Revocations(ca_bundle(tls.ca), own_key_pair, self._end_revoked_streams)

    async def stop(self, grace: float) -> None:
        """Reject new calls, let those in flight finish for `grace` seconds, then cancel them."""
        if self._revocations is not None:
            self._revocations.close()
        await self.server.stop(grace)
        if self._relay is not None:
            await self._relay.close()

    async def intercept_service(
        self, continuation: Continuation, handler_call_details: grpc.HandlerCallDetails
    ) -> Any:
        """Wrap the method's handler with client identification and error mapping."""
        handler = await continuation(handler_call_details)
        if handler is None:
            return None
        method = str(handler_call_details.method)
        wrapped: Any
        if handler.unary_unary:
            wrapped = grpc.unary_unary_rpc_method_handler
            behaviour = self._guard_unary(method, handler.unary_unary)
        elif handler.stream_unary:
            wrapped = grpc.stream_unary_rpc_method_handler
            behaviour = self._guard_unary(method, handler.stream_unary)
        elif handler.unary_stream:
            wrapped = grpc.unary_stream_rpc_method_handler
            behaviour = self._guard_stream(method, handler.unary_stream)
        else:
            wrapped = grpc.stream_stream_rpc_method_handler
            behaviour = self._guard_stream(method, handler.stream_stream)
        return wrapped(behaviour, handler.request_deserializer, handler.response_serializer)

    def _guard_unary(self, method: str, behaviour: Any) -> Any:
        async def guarded(request: Any, context: Any) -> Any:
            try:
                return await behaviour(request, await self._identified(context, method))
            except (grpc.RpcError, grpc.aio.AbortError):
                raise
            except Exception as error:
                await context.abort(*self._failure(error, method))

        return guarded

    def _guard_stream(self, method: str, behaviour: Any) -> Any:
        async def guarded(request: Any, context: Any) -> None:
            revocation = asyncio.timeout(None)
            try:
                async with revocation:
                    self._streams[revocation] = context
                    responses = behaviour(request, await self._identified(context, method))
                    if hasattr(responses, "__aiter__"):
                        async with aclosing(responses):  # in this task, also if it is cancelled
                            async for response in responses:
                                await context.write(response)
                    else:
                        await responses
            except (grpc.RpcError, grpc.aio.AbortError):
                raise
            except Exception as error:
                self._streams.pop(revocation, None)  # it cannot be rescheduled any more
                if revocation.expired():  # like a closed connection: the client may reconnect
                    await context.abort(grpc.StatusCode.UNAVAILABLE, REVOKED)
                await context.abort(*self._failure(error, method))
            finally:
                self._streams.pop(revocation, None)

        return guarded

    def _end_revoked_streams(self) -> None:
        for revocation, context in list(self._streams.items()):
            if self._is_revoked(context):
                del self._streams[revocation]
                revocation.reschedule(asyncio.get_running_loop().time())

    def _is_revoked(self, context: Any) -> bool:
        if self._revocations is None or not self._revocations.any:
            return False
        auth = context.auth_context()
        pem = b"".join([*auth.get("x509_pem_cert", ()), *auth.get("x509_pem_cert_chain", ())])
        chain = [ssl.PEM_cert_to_DER_cert(each.decode()) for each in certificates_in(pem)]
        return bool(chain) and self._revocations.refuses(list(dict.fromkeys(chain)))

    async def _identified(self, context: Any, method: str) -> Any:
        """Return a context with the real client's identity; abort unauthenticated calls."""
        if self._relay is None or (name := context.peer()).startswith(("ipv4:", "ipv6:")):
            if self._is_revoked(context):
                return await context.abort(grpc.StatusCode.UNAUTHENTICATED, REVOKED)
            return context  # a direct connection, not a relayed one
        peer = self._relay.peer(name)
        if peer is None:
            return await context.abort(grpc.StatusCode.UNAUTHENTICATED, NO_CREDENTIALS)
        if peer.certificate is None and (check := self._relay.check) is not None:
            peer = await check(peer, method, to_headers(context.invocation_metadata()))
            if peer is None:
                return await context.abort(grpc.StatusCode.UNAUTHENTICATED, NO_CREDENTIALS)
        return _RelayedContext(context, peer)


class _RelayedContext:
    """The context of a call whose TLS was terminated by the front end."""

    def __init__(self, context: Any, peer: Peer) -> None:
        self._context = context
        self.tls_peer = peer

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    def auth_context(self) -> AuthContext:
        return auth_context(self.tls_peer)

    def peer(self) -> str:
        return peer_name(self.tls_peer)
