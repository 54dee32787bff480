"""The server of the Batches service, which carries many small unary calls on one gRPC stream.

Each call runs in its own task, with the same handler and counters as a plain gRPC call.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection
from typing import Any, NoReturn, cast

import grpc

from pybernetes.rpc.batches import v1_pb2 as pb
from pybernetes.rpc.batches import v1_pb2_grpc as pb_grpc
from pybernetes.tasks import TaskGroup
from pybernetes.transport.methods import Method
from pybernetes.transport.status import RpcStatus

from ..server import Context, RpcServer, failure
from .outbox import Outbox

CALLS_MAX = 512
"""The limit on one stream's calls whose results are not sent yet. Further calls wait."""

UNSENT_BYTES_MAX = 64 << 20
"""The limit on one stream's unsent results.

A full outbox starts no further call, but those that run still finish. Beyond this limit, an error
takes the place of each large response.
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

    async def Exchange(self, batches: AsyncIterator[pb.Calls], context: Context) -> None:
        await _Exchange(self._method_of, context).serve(batches)

    def _method_of(self, call: pb.Call) -> Method:
        # A call that the shutdown cuts off would have an unknown outcome, so refuse new ones.
        if self._rpc.health.is_draining:
            raise RpcStatus(grpc.StatusCode.UNAVAILABLE, "the server is shutting down")
        if call.method not in self._methods:
            supported = ", ".join(self._methods)
            raise RpcStatus(grpc.StatusCode.UNIMPLEMENTED, f"only {supported} can be batched")
        return self._methods[call.method]


class _Exchange:
    """Serves one client's stream.

    Each call holds one of CALLS_MAX slots until its result is sent, or until it is cancelled.
    """

    def __init__(self, method_of: Callable[[pb.Call], Method], context: Context) -> None:
        self._method_of = method_of
        self._stream_context = context
        self._call_context = _CallContext(context)
        self._now_s = asyncio.get_running_loop().time
        self._outbox = Outbox[pb.Result]()
        self._slots = asyncio.Semaphore(CALLS_MAX)
        self._task_by_call_id: dict[int, asyncio.Task[None]] = {}

    async def serve(self, batches: AsyncIterator[pb.Calls]) -> None:
        """Serve until the client has half-closed the stream and has all results."""
        # This empty message tells the client that the stream is open. It carries the server's
        # clock, against which the client states its deadlines.
        await self._stream_context.write(pb.Results(now_s=self._now_s()))
        async with TaskGroup() as tasks:
            sender = tasks.create_task(self._send_results())
            async for batch in batches:
                for call in batch.calls:
                    if call.is_cancellation:
                        self._cancel(call.id)
                    else:
                        await self._slots.acquire()
                        await self._outbox.wait_for_room()
                        self._task_by_call_id[call.id] = tasks.create_task(
                            self._run_and_queue_result(call)
                        )
            for _ in range(CALLS_MAX):  # all slots are free once the last result is sent
                await self._slots.acquire()
            sender.cancel()

    def _cancel(self, call_id: int) -> None:
        if task := self._task_by_call_id.pop(call_id, None):
            task.cancel()
            self._slots.release()

    async def _send_results(self) -> None:
        while True:
            results = await self._outbox.take()
            await self._stream_context.write(pb.Results(results=results, now_s=self._now_s()))
            for _ in results:
                self._slots.release()

    async def _run_and_queue_result(self, call: pb.Call) -> None:
        try:
            response = await self._call_handler_and_count(self._method_of(call), call)
            self._require_room_for(response)
        except RpcStatus as status:
            code_number, _code_name = status.code.value
            result = pb.Result(id=call.id, code=code_number, details=status.details)
            self._outbox.put(result, size_bytes=len(status.details))
        else:
            self._outbox.put(pb.Result(id=call.id, response=response), size_bytes=len(response))
        self._task_by_call_id.pop(call.id, None)

    def _require_room_for(self, response: bytes) -> None:
        """Raise UNAVAILABLE, which means that the call may have taken effect, at the limit."""
        if self._outbox.size_bytes >= UNSENT_BYTES_MAX and len(response) > SMALL_RESPONSE_BYTES:
            unread_mib = UNSENT_BYTES_MAX >> 20
            raise RpcStatus(
                grpc.StatusCode.UNAVAILABLE,
                f"the response was dropped: {unread_mib} MiB of earlier ones are unread",
            )

    async def _call_handler_and_count(self, method: Method, call: pb.Call) -> bytes:
        method.started += 1
        code = grpc.StatusCode.CANCELLED
        try:
            response = await self._call_handler(method, call)
            code = grpc.StatusCode.OK
        except RpcStatus as status:
            code = status.code
            raise
        finally:
            method.count_finished(code)
        return response

    async def _call_handler(self, method: Method, call: pb.Call) -> bytes:
        """Run a call's handler. Raises RpcStatus."""
        try:
            deadline_s = call.deadline_s if call.deadline_s > 0 else None  # 0 means not set
            # `timeout_at` alone would let the handler of an expired call start.
            if deadline_s is not None and deadline_s <= self._now_s():
                raise TimeoutError
            async with asyncio.timeout_at(deadline_s):
                response = await method.handler_function(
                    method.parse(call.request), self._call_context
                )
            return cast("bytes", method.format(response))
        except TimeoutError:
            raise RpcStatus(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded") from None
        except RpcStatus:
            raise
        except Exception as error:
            code, details, _metadata = failure(error, method.name)
            raise RpcStatus(code, details) from None


class _CallContext:
    """The stream's context, in which `abort` ends only one call."""

    def __init__(self, context: Context) -> None:
        self._stream_context = context

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream_context, name)

    async def abort(self, code: grpc.StatusCode, details: str = "") -> NoReturn:
        raise RpcStatus(code, details)
