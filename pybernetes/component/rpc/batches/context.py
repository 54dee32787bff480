"""The context that a handler gets for a batched call."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, NoReturn

import grpc

from pybernetes.rpc.batches import v1_pb2 as pb
from pybernetes.transport.limits import HEADER_OVERHEAD_BYTES, Limits
from pybernetes.transport.metadata import Pairs, from_headers, to_headers
from pybernetes.transport.peer import AuthContext, Peer, auth_context, peer_name
from pybernetes.transport.status import RpcStatus

from .messages import pairs_of

_LIMITS = Limits()


class Origin:
    """What all calls of a stream share: its connection and its metadata."""

    def __init__(self, stream_context: Any) -> None:
        # The user who opened the stream is not passed on. Each call is authenticated again,
        # because a token can expire or be revoked while the stream is open.
        self.peer: Peer = replace(stream_context.tls_peer, user=None)
        self.headers = to_headers(stream_context.invocation_metadata())
        self.header_bytes = _size_of(self.headers)


class CallContext:
    """The part of `grpc.aio.ServicerContext` that a batched method may use.

    It also has `tls_peer` and `raw_headers`, as the context of a plain call does.
    """

    __slots__ = ("initial_metadata", "raw_headers", "tls_peer")

    def __init__(self, origin: Origin, metadata: Sequence[pb.Header]) -> None:
        """Raises RpcStatus for metadata that a plain call could not carry."""
        self.tls_peer = origin.peer
        self.raw_headers = _with_own_headers(origin, metadata) if metadata else origin.headers
        self.initial_metadata: Pairs = ()

    def invocation_metadata(self) -> tuple[tuple[str, Any], ...]:
        """Return the stream's metadata, followed by the call's own."""
        return from_headers(self.raw_headers)

    def auth_context(self) -> AuthContext:
        """Return the caller's TLS authentication properties."""
        return auth_context(self.tls_peer)

    def peer(self) -> str:
        """Return the caller's address."""
        return peer_name(self.tls_peer)

    async def send_initial_metadata(self, initial_metadata: Pairs) -> None:
        """Keep the response's headers, which are sent with the result."""
        self.initial_metadata = initial_metadata

    async def abort(self, code: grpc.StatusCode, details: str = "") -> NoReturn:
        """End this call, and no other, with a status."""
        raise RpcStatus(code, details)


def _with_own_headers(origin: Origin, metadata: Sequence[pb.Header]) -> list[tuple[bytes, bytes]]:
    """Return the stream's headers, followed by a call's own. Raises RpcStatus."""
    if len(origin.headers) + len(metadata) > _LIMITS.headers_max:
        raise RpcStatus(
            grpc.StatusCode.RESOURCE_EXHAUSTED,
            f"the metadata has more than {_LIMITS.headers_max} entries",
        )
    try:
        own_headers = to_headers(pairs_of(metadata))
    except ValueError as error:
        raise RpcStatus(grpc.StatusCode.INVALID_ARGUMENT, str(error)) from None
    if origin.header_bytes + _size_of(own_headers) > _LIMITS.header_bytes_max:
        raise RpcStatus(
            grpc.StatusCode.RESOURCE_EXHAUSTED,
            f"the metadata has more than {_LIMITS.header_bytes_max} bytes",
        )
    return origin.headers + own_headers


def _size_of(headers: Sequence[tuple[bytes, bytes]]) -> int:
    return sum([len(name) + len(value) + HEADER_OVERHEAD_BYTES for name, value in headers])
