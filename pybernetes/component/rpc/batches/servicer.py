"""The server of the Batches service.

Each call runs in its own task, with the handler, the errors and the counters of a plain gRPC call.

A stream is *open* until its client half-closes it or the server starts to shut down. It then
finishes the calls that run, and refuses any others. At a shutdown, its last message says so.
"""

import asyncio
import math
from collections import Counter
from collections.abc import AsyncIterator, Collection
from functools import partial
from typing import Any, cast

import grpc

from pybernetes.rpc.batches import v1_pb2 as pb
from pybernetes.rpc.batches import v1_pb2_grpc as pb_grpc
from pybernetes.transport.methods import Method
from pybernetes.transport.status import CODES, DEADLINE_EXCEEDED, RpcStatus

from ..server import Context, RpcServer, failure
from . import CALLS_MAX
from .context import CallContext, Origin
from .messages import error_result, headers_of
from .outbox import Outbox

UNSENT_BYTES_MAX = 64 << 20
"""The limit on one stream's unsent results.

A full outbox starts no further call, but those that run still finish. Beyond this limit, an error
takes the place of each large response.
"""

STREAMS_MAX = 8
"""The limit on one connection's streams, which thus hold no more than its plain calls could."""

LINGER_S = 1.0
"""How long a client gets to read the last message and end the stream itself.

If grpc.aio writes to a stream that the server has ended, it discards the unread messages.
"""

SMALL_RESPONSE_BYTES = 1 << 10
"""A response up to this size is always sent, as an error would save nothing."""


def serve_batches(rpc: RpcServer, method_names: Collection[str]) -> None:
    """Let clients batch these unary methods, which must be registered already."""
    methods = {method.name: method for method in rpc.methods() if method.name in method_names}
    # `Any`, because the type stubs expect a handler that yields, and ours calls `context.write`.
    servicer: Any = _Servicer(rpc, methods)
    pb_grpc.add_BatchesServicer_to_server(servicer, rpc.server)
    rpc.add(pb.DESCRIPTOR.services_by_name["Batches"].full_name)


class _Servicer:
    def __init__(self, rpc: RpcServer, methods: dict[str, Method]) -> None:
        self._rpc = rpc
        self._methods = methods
        self._streams_by_peer: Counter[str] = Counter()

    async def Exchange(self, batches: AsyncIterator[pb.Calls], context: Context) -> None:
        peer = context.peer()
        if self._streams_by_peer[peer] >= STREAMS_MAX:
            details = f"a connection may have at most {STREAMS_MAX} streams of batches"
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, details)
        self._streams_by_peer[peer] += 1
        try:
            await _Exchange(self._rpc, self._methods, context).serve(batches)
        finally:
            self._streams_by_peer[peer] -= 1
            if not self._streams_by_peer[peer]:
                del self._streams_by_peer[peer]


class _Exchange:
    """Serves one client's stream."""

    def __init__(self, rpc: RpcServer, methods: dict[str, Method], context: Context) -> None:
        self._rpc = rpc
        self._methods = methods
        self._stream_context = context
        self._origin = Origin(context)
        self._now_s = asyncio.get_running_loop().time
        self._outbox = Outbox[pb.Result]()
        self._running: dict[int, asyncio.Task[None]] = {}
        """The calls without a result, by ID."""
        self._cancelled: set[asyncio.Task[None]] = set()
        """The calls that the client has cancelled, until their tasks have ended."""
        self._unsent_count = 0
        """The results in the outbox, and those that are being written."""
        self._has_fewer_calls = asyncio.Event()

    async def serve(self, batches: AsyncIterator[pb.Calls]) -> None:
        """Serve until the stream is no longer open, and all results are sent."""
        # This empty message tells the client that the stream is open. It carries the server's
        # clock, against which the client states its deadlines.
        await self._stream_context.write(pb.Results(now_s=self._now_s()))
        async with asyncio.TaskGroup() as tasks:
            sender = tasks.create_task(self._send_results())
            receiver = tasks.create_task(self._receive_calls(batches, tasks))
            shutdown = tasks.create_task(self._rpc.health.draining.wait())
            await asyncio.wait([receiver, shutdown], return_when=asyncio.FIRST_COMPLETED)
            await self._wait_for_fewer_calls_than(1)
            sender.cancel()
            shutdown.cancel()
            if not receiver.done():
                await self._stream_context.write(pb.Results(now_s=self._now_s(), is_last=True))
                await asyncio.wait([receiver], timeout=LINGER_S)
                receiver.cancel()

    async def _wait_for_fewer_calls_than(self, limit: int) -> None:
        """Wait until fewer calls than `limit` run or have an unsent result."""
        while len(self._running) + self._unsent_count >= limit:
            self._has_fewer_calls.clear()
            await self._has_fewer_calls.wait()

    async def _receive_calls(
        self, batches: AsyncIterator[pb.Calls], tasks: asyncio.TaskGroup
    ) -> None:
        async for batch in batches:
            arrived_s = self._now_s()
            for call in batch.calls:
                if call.is_cancellation:
                    self._cancel(call.id)
                    continue
                await self._wait_for_fewer_calls_than(CALLS_MAX)
                await self._outbox.wait_for_room()
                if error := self._error_before_start(call):
                    self._queue(error)
                else:
                    running = self._run(call, _deadline_of(call, arrived_s))
                    self._running[call.id] = tasks.create_task(running)

    def _error_before_start(self, call: pb.Call) -> pb.Result | None:
        """Return the result of a call that must not start."""
        # A call that the shutdown cuts off would have an unknown outcome, so refuse new ones.
        if self._rpc.health.draining.is_set():
            result = error_result(
                call.id, grpc.StatusCode.UNAVAILABLE, "the server is shutting down"
            )
            result.was_refused = True
            return result
        if call.method not in self._methods:
            details = f"only {', '.join(self._methods)} can be batched"
            return error_result(call.id, grpc.StatusCode.UNIMPLEMENTED, details)
        if call.id in self._running:
            return error_result(
                call.id, grpc.StatusCode.INVALID_ARGUMENT, "a running call has this ID"
            )
        return None

    def _cancel(self, call_id: int) -> None:
        task = self._running.get(call_id)
        # A second cancellation could interrupt the handler's clean-up, such as its audit entry.
        if task is not None and task not in self._cancelled:
            self._cancelled.add(task)
            # The call counts until its task has ended, or cancellations would evade CALLS_MAX.
            task.add_done_callback(partial(self._on_cancelled, call_id))
            task.cancel()

    def _on_cancelled(self, call_id: int, task: asyncio.Task[None]) -> None:
        self._cancelled.remove(task)
        if self._running.get(call_id) is task:  # otherwise it has finished after all
            del self._running[call_id]
            self._has_fewer_calls.set()

    def _queue(self, result: pb.Result) -> None:
        self._unsent_count += 1
        self._outbox.put(result, len(result.response) + len(result.details))

    async def _send_results(self) -> None:
        while True:
            results = await self._outbox.take()
            await self._stream_context.write(pb.Results(results=results, now_s=self._now_s()))
            self._unsent_count -= len(results)
            self._has_fewer_calls.set()

    async def _run(self, call: pb.Call, deadline_s: float | None) -> None:
        """Run and count a call, and queue its result."""
        method = self._methods[call.method]
        method.started += 1
        code = grpc.StatusCode.CANCELLED
        try:
            result = await self._result_of(method, call, deadline_s)
            if self._outbox.size_bytes >= UNSENT_BYTES_MAX:
                result = _without_large_response(call, result)
            code = CODES[result.code]
        except asyncio.CancelledError:
            if self._running[call.id].cancelling():
                raise
            result = error_result(call.id, code, "CANCELLED")  # the handler has raised it itself
        except Exception as error:  # from `on_error`; it must not end the other calls
            code, details, trailers = failure(error, method.name)
            result = error_result(call.id, code, details, trailers)
        finally:
            method.count_finished(code)
        del self._running[call.id]
        self._queue(result)

    async def _result_of(
        self, method: Method, call: pb.Call, deadline_s: float | None
    ) -> pb.Result:
        """Run a call's handler, and return its response or its error."""
        try:
            context = CallContext(self._origin, call.metadata)
        except RpcStatus as status:
            return error_result(call.id, status.code, status.details)
        try:
            response = await self._call_handler(method, call, context, deadline_s)
        except RpcStatus as status:
            result = error_result(call.id, status.code, status.details)
        except Exception as error:
            result = error_result(call.id, *self._rpc.on_error(error, method.name))
        else:
            result = pb.Result(id=call.id, response=response)
        if context.initial_metadata:
            result.initial_metadata.extend(headers_of(context.initial_metadata))
        return result

    async def _call_handler(
        self, method: Method, call: pb.Call, context: CallContext, deadline_s: float | None
    ) -> bytes:
        """Return the encoded response. Raises RpcStatus, or the handler's exception."""
        # `timeout_at` alone would let the handler of an expired call start.
        if deadline_s is None or deadline_s > self._now_s():
            try:
                async with asyncio.timeout_at(deadline_s) as timeout:
                    response = await method.handler_function(method.parse(call.request), context)
                return cast("bytes", method.format(response))
            except TimeoutError:
                if not timeout.expired():  # the handler's own
                    raise
        raise RpcStatus(grpc.StatusCode.DEADLINE_EXCEEDED, DEADLINE_EXCEEDED)


def _deadline_of(call: pb.Call, arrived_s: float) -> float | None:
    """Return the earlier of a call's two time limits; None if it has neither."""
    deadline_s = math.inf
    if call.deadline_s > 0:
        deadline_s = call.deadline_s
    if call.timeout_s > 0:
        deadline_s = min(deadline_s, arrived_s + call.timeout_s)
    return None if deadline_s == math.inf else deadline_s


def _without_large_response(call: pb.Call, result: pb.Result) -> pb.Result:
    """Replace a large response with UNAVAILABLE, which means that the call may have had effect."""
    if len(result.response) <= SMALL_RESPONSE_BYTES:
        return result
    details = f"the response was dropped: {UNSENT_BYTES_MAX >> 20} MiB of earlier ones are unread"
    return error_result(call.id, grpc.StatusCode.UNAVAILABLE, details)
