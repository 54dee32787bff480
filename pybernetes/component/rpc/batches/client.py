"""The client of the Batches service: a channel whose small unary calls share a stream.

A call uses the stream if that is open and has room. Otherwise it is made as a plain gRPC call. So
no call waits for the stream or for another call, and a server without the service needs no special
case. When the stream breaks, its calls fail as they would on a broken connection: they may have
taken effect. Only a call that the server says it has not run is made again, as a plain one.

A stream stays on one connection, but the channel moves on when it fails over or gets a new
certificate. The old stream then finishes its calls, and the next call opens a new one.
"""

import asyncio
import contextvars
import itertools
import math
from collections.abc import Awaitable, Callable, Collection
from contextlib import AbstractAsyncContextManager
from enum import Enum
from typing import Any

import grpc

from pybernetes.rpc.batches import v1_pb2 as pb
from pybernetes.rpc.batches import v1_pb2_grpc as pb_grpc
from pybernetes.transport.metadata import Pairs
from pybernetes.transport.status import CODES, DEADLINE_EXCEEDED

from ..connections import connection_of
from . import CALLS_MAX
from .messages import error_result, headers_of, pairs_of
from .outbox import Outbox

REQUEST_BYTES_MAX = 16 << 10
"""A larger request is a plain call. It would gain little, and delay the small ones behind it."""

REOPEN_S = 1.0
"""The pause after a stream has ended, before another opens on the same connection."""

UNSUPPORTED_S = 600.0
"""The pause if the server lacks the service; it may be upgraded."""


class BatchingChannel(AbstractAsyncContextManager["BatchingChannel"]):
    """Wraps a channel, and batches the calls of some of its unary methods.

    Such a call needs a `timeout`, and can only be awaited. Closing this channel closes the other.
    """

    def __init__(self, channel: grpc.aio.Channel, method_names: Collection[str]) -> None:
        self._channel = channel
        self._method_names = method_names
        self._stream: _Stream | None = None
        """The newest stream, whether it is open or not."""
        self._stream_tasks: set[asyncio.Task[None]] = set()
        self._is_closed = False
        self._context = contextvars.copy_context()
        """For the streams' tasks, which would otherwise keep the context of one call alive."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._channel, name)

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self, grace: float | None = None) -> None:
        """Close the channel. Batched calls fail at once; the others have `grace` seconds."""
        self._is_closed = True
        for task in self._stream_tasks:
            task.cancel()
        try:
            if self._stream_tasks:
                await asyncio.wait(self._stream_tasks)
        finally:
            await self._channel.close(grace)

    def unary_unary(
        self,
        method: str,
        request_serializer: Callable[[Any], bytes] = bytes,
        response_deserializer: Callable[[bytes], Any] = bytes,
        **options: Any,
    ) -> Callable[..., Awaitable[Any]]:
        """Return a function that calls a method, as a generated stub expects it."""
        if method not in self._method_names:
            return self._channel.unary_unary(
                method, request_serializer, response_deserializer, **options
            )
        call_plainly: Any = self._channel.unary_unary(method, **options)

        async def call(
            message: Any, *, timeout: float, metadata: Pairs = (), wait_for_ready: bool = False
        ) -> Any:
            request = request_serializer(message)
            if len(request) <= REQUEST_BYTES_MAX and (stream := self._usable_stream()):
                loop = asyncio.get_running_loop()
                deadline_s = loop.time() + timeout
                result = await stream.call(method, request, metadata, timeout)
                if not result.was_refused:
                    return response_deserializer(_response_of(result))
                timeout = max(0.0, deadline_s - loop.time())
            response = await call_plainly(
                request, timeout=timeout, metadata=metadata, wait_for_ready=wait_for_ready
            )
            return response_deserializer(response)

        return call

    def _usable_stream(self) -> _Stream | None:
        """Return a stream that can take a call now. Without one, start to open it if it is due."""
        connection = connection_of(self._channel)
        stream = self._stream
        if stream is not None:
            if stream.connection is connection and not stream.is_due_to_reopen:
                return stream if stream.has_room else None
            stream.retire()
            self._stream = None
        if connection is not None and not self._is_closed:
            self._context.run(self._open_stream, connection)
        return None

    def _open_stream(self, connection: object) -> None:
        self._stream = _Stream(self._channel, connection)
        task = asyncio.get_running_loop().create_task(self._stream.run(), name="batches")
        self._stream_tasks.add(task)
        task.add_done_callback(self._on_stream_done)

    def _on_stream_done(self, task: asyncio.Task[None]) -> None:
        """Forget a stream's task, and raise its exception so that the event loop logs it."""
        self._stream_tasks.discard(task)
        if not task.cancelled():
            task.result()


class _State(Enum):
    """The states of a stream. It only moves down this list, and may skip some."""

    OPENING = "waits for the server's first message"
    OPEN = "takes calls"
    REFUSING = "takes no calls, because the server refuses them or a write has failed"
    RETIRED = "takes no calls, and ends after its last one"
    ENDED = "has failed the calls that were left"


class _Stream:
    """One gRPC stream of batches, and the calls on it that still wait for their results."""

    def __init__(self, channel: grpc.aio.Channel, connection: object) -> None:
        self.connection = connection
        self._loop = asyncio.get_running_loop()
        self._opened_s = self._loop.time()
        self._exchange: Any = pb_grpc.BatchesStub(channel).Exchange()
        self._state = _State.OPENING
        self._reopens_s = math.inf
        """When another stream may open on this connection; set when this one ends."""
        self._ids = itertools.count(1)
        self._outbox = Outbox[pb.Call]()
        self._result_futures: dict[int, asyncio.Future[pb.Result]] = {}
        self._server_time_s = 0.0
        """The server's clock when it sent its last message."""
        self._clock_offset_s = 0.0
        """An estimate of the server's clock minus ours."""

    @property
    def has_room(self) -> bool:
        """Whether the server would start another call without waiting for earlier ones."""
        has_free_slot = len(self._result_futures) < CALLS_MAX
        return self._state is _State.OPEN and has_free_slot and not self._outbox.is_full

    @property
    def is_due_to_reopen(self) -> bool:
        """Whether the stream has ended, and the pause after it is over."""
        return self._state is _State.ENDED and self._loop.time() >= self._reopens_s

    def retire(self) -> None:
        """End the stream as soon as its calls have their results or have timed out."""
        if self._state is not _State.ENDED:
            self._state = _State.RETIRED
            self._end_if_unused()

    def _stop_taking_calls(self) -> None:
        if self._state is _State.OPEN:
            self._state = _State.REFUSING

    def _end_if_unused(self) -> None:
        if self._state is _State.RETIRED and not self._result_futures:
            self._exchange.cancel()

    async def call(
        self, method: str, request: bytes, metadata: Pairs, timeout_s: float
    ) -> pb.Result:
        """Make one call, and return its result."""
        started_s = self._loop.time()
        call_id = next(self._ids)
        call = pb.Call(
            id=call_id,
            method=method,
            request=request,
            deadline_s=started_s + timeout_s + self._clock_offset_s,
            timeout_s=timeout_s,
            metadata=headers_of(metadata) if metadata else None,
        )
        future: asyncio.Future[pb.Result] = self._loop.create_future()
        self._result_futures[call_id] = future
        self._outbox.put(call, len(request))
        try:
            async with asyncio.timeout(timeout_s):
                result = await future
        except TimeoutError:
            return error_result(call_id, grpc.StatusCode.DEADLINE_EXCEEDED, DEADLINE_EXCEEDED)
        finally:
            del self._result_futures[call_id]
            if future.cancelled():  # by the timeout or the caller; tell the server to stop
                self._outbox.put(pb.Call(id=call_id, is_cancellation=True), size_bytes=0)
            self._end_if_unused()
        self._correct_clock_offset(started_s)
        return result

    def _correct_clock_offset(self, call_started_s: float) -> None:
        """Move the estimate no further than a result proves it wrong, since a call may be slow.

        The server has read its clock for that result between the start of the call and now.
        """
        lowest_s = self._server_time_s - self._loop.time()
        highest_s = self._server_time_s - call_started_s
        self._clock_offset_s = max(lowest_s, min(self._clock_offset_s, highest_s))

    async def run(self) -> None:
        """Send calls and deliver results, until the stream ends."""
        details = "the stream of batches has ended"
        pause_s = REOPEN_S
        async with asyncio.TaskGroup() as tasks:
            sender = tasks.create_task(self._send_calls())
            try:
                await self._receive_results()
            except grpc.aio.AioRpcError as error:
                details = error.details() or details
                if error.code() is grpc.StatusCode.UNIMPLEMENTED:
                    pause_s = UNSUPPORTED_S
            finally:
                sender.cancel()
                self._exchange.cancel()
                self._state = _State.ENDED
                self._reopens_s = self._loop.time() + pause_s
                # The calls fail with UNAVAILABLE, whatever status ended the stream. A caller could
                # mistake another status for the server's answer to its own request.
                for call_id in self._result_futures:
                    self._deliver(error_result(call_id, grpc.StatusCode.UNAVAILABLE, details))

    async def _send_calls(self) -> None:
        try:
            while True:
                await self._exchange.write(pb.Calls(calls=await self._outbox.take()))
        except grpc.aio.AioRpcError, asyncio.InvalidStateError:
            self._stop_taking_calls()  # reading fails too, which ends the stream

    async def _receive_results(self) -> None:
        greeting = await self._exchange.read()  # the server's first message tells its time
        if greeting is grpc.aio.EOF:
            return
        self._clock_offset_s = greeting.now_s - self._opened_s
        if self._state is _State.OPENING:
            self._state = _State.OPEN
        while (batch := await self._exchange.read()) is not grpc.aio.EOF:
            self._server_time_s = batch.now_s
            for result in batch.results:
                if result.was_refused:
                    self._stop_taking_calls()
                self._deliver(result)
            if batch.is_last:
                for call_id in self._result_futures:
                    self._deliver(pb.Result(id=call_id, was_refused=True))
                return

    def _deliver(self, result: pb.Result) -> None:
        future = self._result_futures.get(result.id)
        if future is not None and not future.done():  # otherwise its caller has given up
            future.set_result(result)


def _response_of(result: pb.Result) -> bytes:
    """Return a result's response. Raises AioRpcError, as a plain call does."""
    if result.code:
        raise grpc.aio.AioRpcError(
            CODES[result.code],
            grpc.aio.Metadata(*pairs_of(result.initial_metadata)),
            grpc.aio.Metadata(*pairs_of(result.trailing_metadata)),
            result.details,
        )
    return result.response
