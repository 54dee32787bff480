"""Low-level calls to Objects, the API server's gRPC service: deadlines, retries and ApiErrors.

This is the only place in the client that knows gRPC's status codes. Reads are retried within their
deadline while the server is unavailable. Writes are not: a broken call may or may not have taken
effect, so the caller must read again. Every call waits for a connection within its deadline, which
rides out a restart of the server.
"""

import asyncio
import copy
import math
import random
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing
from functools import partial
from time import monotonic, perf_counter
from typing import Final, Protocol

import grpc
import orjson

from pybernetes.component.rpc.connections import fail_over
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource
from pybernetes.primitives.backoff import delay_s
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects import v1_pb2_grpc as pb_grpc

from .gate import Gate
from .requests import Requests
from .tokens import Token

STATUS_METADATA_KEY: Final = "pybernetes-status-bin"
"""Trailing metadata with the whole meta/v1 Status of a failed call, as JSON."""

IMPERSONATE_KEY: Final = "impersonate-user"
"""The metadata key for impersonation; its value is the user to impersonate."""

RETRY_INITIAL_S = 0.05
RETRY_MAX_S = 1.0
"""The longest wait between retries, so that a restarted server is noticed soon."""

WATCH_MIN_S = 300
WATCH_MAX_S = 600
"""A watch is renewed after a random time in this range, so that servers can shed connections."""

WATCH_GRACE_S = 30
"""Extra time, beyond the requested timeout, for the server to end a watch."""

EVENTS_AT_ONCE = 500
"""A watch yields to the event loop after this many events, so that Leases are renewed in time."""

LIST_PAGE = 5_000
"""The page size of lists. The server ends a page early if it gets too large for a message."""

LISTS_MAX = 8
"""Maximum concurrent page requests.

More would delay other calls, and the server closes a connection with too much queued data.
"""

_UNREPORTED_RESOURCES = frozenset({"leases", "subjectaccessreviews", "tokenreviews"})
"""The resources whose writes are not reported to the `wrote` callback of `Calls`.

The callback serves to detect when a cluster has become idle, and these writes never stop.
"""

_UNFENCED_RESOURCES = _UNREPORTED_RESOURCES | {"events"}
"""The resources that a standby replica may write, whatever the Fence says."""


@dataclass(slots=True)
class Fence:
    """The `time.monotonic` deadline after which a client may not write; leader election sets it."""

    until_s: float = math.inf

    def left_s(self) -> float:
        """Return the time left for a write. Raises Unavailable if leadership has expired."""
        if (left_s := self.until_s - monotonic()) <= 0:
            raise errors.Unavailable("this replica does not hold the leader election Lease")
        return left_s


class _WriteRequest(Protocol):
    """A write request."""

    @property
    def ref(self) -> pb.ResourceRef:
        """The target of the write."""
        ...


Metadata = tuple[tuple[str, str], ...]

_ERROR_BY_CODE: dict[grpc.StatusCode, type[errors.ApiError]] = {
    grpc.StatusCode.UNAVAILABLE: errors.Unavailable,
    grpc.StatusCode.CANCELLED: errors.Unavailable,
    grpc.StatusCode.DEADLINE_EXCEEDED: errors.Timeout,
    grpc.StatusCode.OUT_OF_RANGE: errors.Gone,
    grpc.StatusCode.NOT_FOUND: errors.NotFound,
    grpc.StatusCode.ALREADY_EXISTS: errors.AlreadyExists,
    grpc.StatusCode.ABORTED: errors.Conflict,
    grpc.StatusCode.INVALID_ARGUMENT: errors.BadRequest,
    grpc.StatusCode.PERMISSION_DENIED: errors.Forbidden,
    grpc.StatusCode.UNAUTHENTICATED: errors.Unauthorized,
    grpc.StatusCode.RESOURCE_EXHAUSTED: errors.TooManyRequests,
    grpc.StatusCode.UNIMPLEMENTED: errors.MethodNotAllowed,
}


def api_error(error: grpc.aio.AioRpcError) -> errors.ApiError:
    """Return the server's error, or the ApiError that corresponds to the broken call."""
    for key, value in error.trailing_metadata() or ():
        if key == STATUS_METADATA_KEY:
            return errors.from_status(orjson.loads(value))
    text = error.details() or error.code().name
    if error.code() == grpc.StatusCode.RESOURCE_EXHAUSTED and "larger than max" in text:
        return errors.RequestEntityTooLarge(text)
    return _ERROR_BY_CODE.get(error.code(), errors.Internal)(text)


def _is_unavailable(error: errors.ApiError) -> bool:
    return isinstance(error, errors.Unavailable)


def _should_fail_over(error: errors.ApiError) -> bool:
    """Whether this API server cannot serve, so that new calls should go to another one."""
    return _is_unavailable(error) and error.message in (errors.NO_QUORUM, errors.STOPPING)


def _was_rejected_unprocessed(error: errors.ApiError) -> bool:
    """Whether the server rejected a request without acting on it, so that a retry is safe."""
    is_throttled = isinstance(error, errors.TooManyRequests) and error.message == errors.THROTTLED
    return is_throttled or _should_fail_over(error)


def _payload_kind(metadata_only: bool) -> pb.Payload.ValueType:
    return pb.PAYLOAD_METADATA if metadata_only else pb.PAYLOAD_JSON


def ref(
    resource: Resource, namespace: str = "", name: str = "", subresource: str = ""
) -> pb.ResourceRef:
    """Return the ResourceRef of a collection or an object."""
    return pb.ResourceRef(
        group=resource.group,
        version=resource.version,
        resource=resource.plural,
        subresource=subresource,
        namespace=namespace if resource.namespaced else "",
        name=name,
    )


@dataclass(frozen=True, slots=True)
class RawList:
    """One consistent list: the objects as JSON, and the revision to watch from."""

    items: list[bytes]
    resource_version: str


@dataclass(frozen=True, slots=True)
class RawEvent:
    """One change: `ADDED`, `MODIFIED`, `DELETED` or `BOOKMARK`, and the object as JSON."""

    type: str
    object: bytes


class Calls:
    """The Objects service with deadlines, retries and ApiErrors."""

    def __init__(
        self,
        channel: grpc.aio.Channel,
        *,
        timeout_s: float,
        rng: random.Random,
        wrote: Callable[[], None],
        token: Token | None = None,
    ) -> None:
        """`wrote` is called after every write, except heartbeats and reviews."""
        self._channel = channel
        self._stub = pb_grpc.ObjectsStub(channel)
        self._on_write = wrote
        self._timeout_s = timeout_s
        self._rng = rng
        self._token = token
        self._impersonation: Metadata = ()
        self._list_slots = asyncio.Semaphore(LISTS_MAX)
        self.requests = Requests()
        self.fence = Fence()
        self.gate = Gate()

    def acting_as(self, user: str) -> Calls:
        """Return a copy that impersonates `user`."""
        other = copy.copy(self)
        other._impersonation = ((IMPERSONATE_KEY, user),)
        return other

    @property
    def _metadata(self) -> Metadata:
        if self._token is None:
            return self._impersonation
        return (("authorization", self._token.header()), *self._impersonation)

    async def get(self, target: pb.ResourceRef) -> bytes:
        """Return the object."""
        request = pb.GetRequest(ref=target)
        return (await self._read(self._stub.Get, request)).object

    async def list(self, target: pb.ResourceRef, selection: pb.Selection) -> RawList:
        """Return all selected objects at one resourceVersion."""
        items: list[bytes] = []
        async with aclosing(self.pages(target, selection, LIST_PAGE)) as pages:
            async for page in pages:
                items.extend(page.items)
        return RawList(items, page.resource_version)

    async def pages(
        self,
        target: pb.ResourceRef,
        selection: pb.Selection,
        limit: int,
        *,
        metadata_only: bool = False,
    ) -> AsyncGenerator[RawList]:
        """Yield the selected objects in pages of at most `limit`, at one resourceVersion."""
        continue_token = ""
        while True:
            request = pb.ListRequest(
                ref=target, selection=selection, limit=limit, payload=_payload_kind(metadata_only)
            )
            setattr(request, "continue", continue_token)  # the field's name is a Python keyword
            async with self._list_slots:
                reply = await self._read(self._stub.List, request)
            yield RawList(list(reply.items), reply.resource_version)
            continue_token = getattr(reply, "continue")
            if not continue_token:
                return

    async def watch(
        self,
        target: pb.ResourceRef,
        selection: pb.Selection,
        *,
        resource_version: str,
        bookmarks: bool,
        metadata_only: bool = False,
        on_open: Callable[[], None] | None = None,
    ) -> AsyncGenerator[RawEvent]:
        """Yield changes after `resource_version` until the server ends the stream.

        `on_open` is called when the response begins. If the watch is refused, its error follows.
        """
        await self.gate.wait_open()
        watch_timeout_s = self._rng.randint(WATCH_MIN_S, WATCH_MAX_S)
        request = pb.WatchRequest(
            ref=target,
            selection=selection,
            resource_version=resource_version,
            allow_bookmarks=bookmarks,
            allow_batches=True,
            timeout_seconds=watch_timeout_s,
            payload=_payload_kind(metadata_only),
        )
        call = self._stub.Watch(
            request,
            timeout=watch_timeout_s + WATCH_GRACE_S,
            metadata=self._metadata,
            wait_for_ready=True,
        )
        self.requests.watched()
        event_count = 0
        try:
            if on_open is not None:
                await call.initial_metadata()
                on_open()
            async for message in call:
                if self.gate.is_closed:
                    await self.gate.wait_open()
                # A message is one event, and may carry a batch of later ones in `following`.
                for event in (message, *message.following):
                    if event.type == "ERROR":
                        raise errors.from_status(orjson.loads(event.object))
                    yield RawEvent(event.type, event.object)
                    event_count += 1
                    if event_count % EVENTS_AT_ONCE == 0:
                        await asyncio.sleep(0)
        except grpc.aio.AioRpcError as error:
            raise self._convert_error_and_fail_over(error) from None
        finally:
            call.cancel()

    async def create(self, request: pb.CreateRequest) -> bytes:
        """Create and return the object as stored."""
        return (await self._write(self._stub.Create, request)).object

    async def update(self, request: pb.UpdateRequest) -> bytes:
        """Replace and return the object as stored."""
        return (await self._write(self._stub.Update, request)).object

    async def patch(self, request: pb.PatchRequest) -> bytes:
        """Patch and return the object as stored."""
        return (await self._write(self._stub.Patch, request)).object

    async def delete(self, request: pb.DeleteRequest) -> bytes:
        """Delete; return the object's final state, or a Status."""
        return (await self._write(self._stub.Delete, request)).object

    async def delete_collection(self, request: pb.DeleteCollectionRequest) -> None:
        """Delete all objects selected."""
        await self._write(self._stub.DeleteCollection, request)

    async def request_progress(self) -> str:
        """Request progress notifications on watches; return a revision that all will reach."""
        request = pb.RequestProgressRequest()
        reply = await self._read(self._stub.RequestProgress, request)
        return reply.resource_version

    async def ask(self, path: str) -> bytes:
        """Return an extension API server's response to a GET; never retried."""
        request = pb.AskRequest(path=path)
        return (await self._call_until_processed(self._stub.Ask, request, self._timeout_s)).object

    async def discover(self, non_empty_in: str = "") -> Sequence[pb.ApiResource]:
        """Return the resources that the server offers.

        If `non_empty_in` names a namespace, ask only for the resources that have objects in it.
        """
        request = pb.DiscoverRequest(non_empty_in=non_empty_in)
        reply = await self._read(self._stub.Discover, request)
        return reply.resources

    async def _write[WriteT: _WriteRequest, ReplyT](
        self, method: grpc.aio.UnaryUnaryMultiCallable[WriteT, ReplyT], request: WriteT
    ) -> ReplyT:
        """Make a write call within the Fence, retrying only if the server did not act on it."""

        async def attempt(timeout_s: float) -> ReplyT:
            if request.ref.resource not in _UNFENCED_RESOURCES:
                timeout_s = min(timeout_s, self.fence.left_s())
            try:
                return await self._call_once(method, request, timeout_s)
            finally:  # a failed call may still have been applied
                if request.ref.resource not in _UNREPORTED_RESOURCES:
                    self._on_write()

        return await self._retry(attempt, self._timeout_s, _was_rejected_unprocessed)

    async def _read[RequestT, ReplyT](
        self, method: grpc.aio.UnaryUnaryMultiCallable[RequestT, ReplyT], request: RequestT
    ) -> ReplyT:
        """Make a read call, retrying while the server is unavailable."""
        return await self._retry(
            partial(self._call_until_processed, method, request), self._timeout_s, _is_unavailable
        )

    async def _call_until_processed[RequestT, ReplyT](
        self,
        method: grpc.aio.UnaryUnaryMultiCallable[RequestT, ReplyT],
        request: RequestT,
        timeout_s: float,
    ) -> ReplyT:
        """Make a call, retrying only if the server rejected it without acting on it."""
        return await self._retry(
            partial(self._call_once, method, request), timeout_s, _was_rejected_unprocessed
        )

    def _convert_error_and_fail_over(self, error: grpc.aio.AioRpcError) -> errors.ApiError:
        """Convert a call's error; fail over if the server is stopping or has no quorum."""
        api_failure = api_error(error)
        if _should_fail_over(api_failure):
            fail_over(self._channel)
        return api_failure

    async def _retry[ReplyT](
        self,
        attempt: Callable[[float], Awaitable[ReplyT]],
        timeout_s: float,
        is_retriable: Callable[[errors.ApiError], bool],
    ) -> ReplyT:
        """Retry until success, a permanent error, or the deadline."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        tries = 0
        while True:
            try:
                return await attempt(timeout_s)
            except errors.ApiError as error:
                if not is_retriable(error):
                    raise
                wait_s = delay_s(tries, initial_s=RETRY_INITIAL_S, max_s=RETRY_MAX_S, rng=self._rng)
                if loop.time() + wait_s >= deadline:
                    raise
            tries += 1
            await asyncio.sleep(wait_s)
            timeout_s = max(0.0, deadline - loop.time())

    async def _call_once[RequestT, ReplyT](
        self,
        method: grpc.aio.UnaryUnaryMultiCallable[RequestT, ReplyT],
        request: RequestT,
        timeout_s: float,
    ) -> ReplyT:
        """Make one call, and record it in the request metrics."""
        started_s = perf_counter()
        if self.gate.is_closed:
            timeout_s = await self.gate.wait_open_within(timeout_s)
        try:
            response = await method(
                request, timeout=timeout_s, metadata=self._metadata, wait_for_ready=True
            )
        except grpc.aio.AioRpcError as error:
            # An error in an ordinary variable would form a reference cycle with this frame, and so
            # keep the request alive. `except ... as` avoids that, because it deletes its variable.
            try:
                raise self._convert_error_and_fail_over(error) from None
            except errors.ApiError as failure:
                self.requests.failed(request, failure.http_code, perf_counter() - started_s)
                raise
        self.requests.answered(request, perf_counter() - started_s)
        return response
