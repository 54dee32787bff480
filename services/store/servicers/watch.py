"""etcd's Watch service (etcdserverpb.Watch).

Each gRPC call opens a `Stream` on the `Hub`, passes the client's requests to that stream, and sends
the responses that it produces.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc

from pybernetes.rpc.etcd import rpc_pb2 as pb

from ..core.command import Range
from ..core.errors import NoLeader, StoreError
from ..core.mvcc import LOWEST_KEY
from ..keyspace.authorized_store import AuthorizedStore, Tokens
from ..keyspace.watching import Hub, Stream
from .errors import CODES, Context, abort

FULL_NAME = "etcdserverpb.Watch"

_REQUIRE_LEADER = ("hasleader", "true")
"""Metadata with which a client requests that its stream fail when there is no leader."""


class _LeaderLost(Exception):
    """Ends a stream that requires a leader."""


class Watch:
    """The Watch service. Its responses are pre-encoded bytes, so it is registered by hand."""

    def __init__(self, hub: Hub, tokens: Tokens) -> None:
        self._hub = hub
        self._tokens = tokens

    def register(self, server: grpc.aio.Server) -> None:
        """Add the service to a server."""
        handler: Any = grpc.stream_stream_rpc_method_handler(
            self.watch,
            request_deserializer=pb.WatchRequest.FromString,
            response_serializer=bytes,
        )
        handlers = {"Watch": handler}
        generic = grpc.method_handlers_generic_handler(FULL_NAME, handlers)
        server.add_generic_rpc_handlers((generic,))
        server.add_registered_method_handlers(FULL_NAME, handlers)

    async def watch(self, requests: AsyncIterator[pb.WatchRequest], context: Context) -> None:
        """Serve one client until it ends the stream."""
        # Our own gRPC transport has `write_now`, which lets the hub send without the loop below.
        stream = self._hub.open(getattr(context, "write_now", _no_write_now))
        has_leader = True
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._handle_requests(stream, requests, context))
                if _REQUIRE_LEADER in (context.invocation_metadata() or ()):
                    tasks.create_task(self._raise_on_leader_loss())
                while True:
                    await context.write(await stream.next())
        except* _LeaderLost:
            has_leader = False
        finally:
            self._hub.close(stream)
        if not has_leader:
            await abort(context, NoLeader())

    async def _raise_on_leader_loss(self) -> None:
        await self._hub.store.node.wait_for_leader_loss()
        raise _LeaderLost

    async def _handle_requests(
        self, stream: Stream, requests: AsyncIterator[pb.WatchRequest], context: Context
    ) -> None:
        """Handle the client's requests; its watches continue after it half-closes the stream."""
        async for request in requests:
            match request.WhichOneof("request_union"):
                case "create_request":
                    create = request.create_request
                    reason = await self._denial_reason(create, context)
                    if reason:
                        stream.refuse(reason)
                    else:
                        stream.create(create)
                case "cancel_request":
                    stream.cancel(request.cancel_request.watch_id)
                case "progress_request":
                    stream.request_progress()

    async def _denial_reason(self, create: pb.WatchCreateRequest, context: Context) -> str:
        """Return etcd's cancel reason if the caller may not watch the range, or else ""."""
        if not self._tokens.auth.is_enabled:
            return ""
        try:
            auth_info = await self._tokens.identify(context)
            key = create.key or LOWEST_KEY
            AuthorizedStore(self._hub.store, auth_info).check(Range(key, create.range_end))
        except StoreError as error:
            code = CODES[type(error)].name.title().replace("_", "")  # as Go: PermissionDenied
            return f"rpc error: code = {code} desc = {error.text}"
        return ""


def _no_write_now(message: bytes) -> bool:
    """Stand in for `write_now`, our own transport's synchronous send; False means "not sent"."""
    return False
