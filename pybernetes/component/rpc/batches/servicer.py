"""The server's side: runs batched calls with the handlers and counters of plain ones."""

import asyncio
from collections.abc import AsyncIterator, Collection
from typing import Any, NoReturn

import grpc
from google.protobuf.message import DecodeError

from pybernetes.rpc.batches import v1_pb2 as pb
from pybernetes.rpc.batches import v1_pb2_grpc as pb_grpc
from pybernetes.tasks import TaskGroup
from pybernetes.transport.methods import Method
from pybernetes.transport.status import RpcStatus

from ..server import Context, RpcServer
from .outbox import Outbox

CALLS_MAX = 512
"""Calls of one stream whose results are not sent yet. Further calls wait."""


def serve_batches(rpc: RpcServer, method_names: Collection[str]) -> None:
    """Let clients batch these unary methods, which must be registered already."""
    methods = {method.name: method for method in rpc.methods() if method.name in method_names}
    servicer: Any = _Servicer(rpc, methods)  # the stubs know only streams that yield
    pb_grpc.add_BatchesServicer_to_server(servicer, rpc.server)
    rpc.add(pb.DESCRIPTOR.services_by_name["Batches"].full_name)


class _Servicer:
    def __init__(self, rpc: RpcServer, methods: dict[str, Method]) -> None:
        self._rpc = rpc
        self._methods = methods

    async def Exchange(self, request_iterator: AsyncIterator[pb.Calls], context: Context) -> None:
        """Serve one client, until it has half-closed the stream and has all results."""
        outbox = Outbox[pb.Result]()
        room = asyncio.Semaphore(CALLS_MAX)
        call_context = _CallContext(context)

        async def receive_calls() -> None:
            async for batch in request_iterator:
                for call in batch.calls:
                    await room.acquire()
                    tasks.create_task(self._run(call, call_context, outbox))

        async def send_results() -> None:
            while True:
                results = await outbox.take()
                await context.write(pb.Results(results=results))
                for _ in results:
                    room.release()

        await context.write(pb.Results())
        async with TaskGroup() as tasks:
            sender = tasks.create_task(send_results())
            await receive_calls()
            for _ in range(CALLS_MAX):  # all room is free once the last result is sent
                await room.acquire()
            sender.cancel()

    async def _run(self, call: pb.Call, context: "_CallContext", outbox: Outbox[pb.Result]) -> None:
        try:
            response = await _respond(self._method_of(call), call.request, context)
        except RpcStatus as status:
            failure = pb.Result(id=call.id, code=status.code.value[0], details=status.details)
            outbox.put(failure, len(status.details))
        else:
            outbox.put(pb.Result(id=call.id, response=response), len(response))

    def _method_of(self, call: pb.Call) -> Method:
        if self._rpc.health.is_draining:  # the end of the drain would leave its outcome unknown
            raise RpcStatus(grpc.StatusCode.UNAVAILABLE, "the server is shutting down")
        if call.method not in self._methods:
            supported = ", ".join(self._methods)
            raise RpcStatus(grpc.StatusCode.UNIMPLEMENTED, f"only {supported} can be batched")
        return self._methods[call.method]


async def _respond(method: Method, raw_request: bytes, context: "_CallContext") -> bytes:
    """Run and count one call. Raises RpcStatus."""
    try:
        request = method.parse(raw_request)
    except DecodeError as error:
        raise RpcStatus(grpc.StatusCode.INVALID_ARGUMENT, str(error)) from None
    method.started += 1
    code = grpc.StatusCode.CANCELLED
    try:
        response: bytes = method.format(await method.behaviour(request, context))
        code = grpc.StatusCode.OK
    except RpcStatus as status:
        code = status.code
        raise
    finally:
        method.ended(code)
    return response


class _CallContext:
    """The stream's context, in which `abort` ends only one call."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    async def abort(self, code: grpc.StatusCode, details: str = "") -> NoReturn:
        raise RpcStatus(code, details)
