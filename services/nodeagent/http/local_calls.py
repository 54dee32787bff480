"""In-process calls of the agent's gRPC service, without a connection.

The streaming handlers use them in place of a gRPC stub.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from functools import partial
from typing import Any, Final, cast

import grpc

from pybernetes.component.rpc.server import failure
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc

from ..servicers.node import NodeAgent

QUEUED_MAX: Final = 16
"""Messages buffered in each direction before the sender blocks."""

_END: Final = object()
"""Put in a queue to mark the end of its stream."""

Method = Callable[[AsyncIterator[Any], None], AsyncIterator[Any]]
"""A streaming gRPC handler. It takes the requests and a context, which is None here."""


def local_agent(agent: NodeAgent, tasks: asyncio.TaskGroup) -> pb_grpc.NodeAgentAsyncStub:
    """Return a stub for an agent's streaming methods; the calls run in `tasks`."""
    return cast("pb_grpc.NodeAgentAsyncStub", _LocalStub(agent, tasks))


class _LocalStub:
    def __init__(self, agent: NodeAgent, tasks: asyncio.TaskGroup) -> None:
        self.Exec = partial(LocalCall, agent.Exec, tasks)
        self.Attach = partial(LocalCall, agent.Attach, tasks)
        self.Forward = partial(LocalCall, agent.Forward, tasks)


class LocalCall:
    """A bidirectional streaming call: the part of `grpc.aio.StreamStreamCall` that we use."""

    def __init__(self, method: Method, tasks: asyncio.TaskGroup, *, timeout: float) -> None:
        self._inputs: asyncio.Queue[Any] = asyncio.Queue(QUEUED_MAX)
        self._outputs: asyncio.Queue[Any] = asyncio.Queue(QUEUED_MAX)
        self._error: grpc.aio.AioRpcError | None = None
        self._has_read_all = False
        self._task = tasks.create_task(self._run(method, timeout), name="local-call")

    async def write(self, message: Any) -> None:
        """Send a message, waiting while the queue is full.

        Raises InvalidStateError if the call has ended, before or during the wait.
        """
        if not self._task.done():
            await self._inputs.put(message)
        if self._task.done():
            raise asyncio.InvalidStateError("the call has ended")

    async def done_writing(self) -> None:
        """End the stream of requests."""
        if not self._task.done():
            await self._inputs.put(_END)

    async def read(self) -> Any:
        """Return the next response, or EOF after the last. Raises AioRpcError on failure."""
        output = _END if self._has_read_all else await self._outputs.get()
        if output is not _END:
            return output
        self._has_read_all = True
        if self._error is not None:
            raise self._error
        return grpc.aio.EOF

    def cancel(self) -> None:
        self._task.cancel()

    async def code(self) -> grpc.StatusCode:
        """Return the call's status code."""
        return grpc.StatusCode.OK if self._error is None else self._error.code()

    async def details(self) -> str:
        """Return the call's error message."""
        return "" if self._error is None else self._error.details() or ""

    async def _run(self, method: Method, timeout_s: float) -> None:
        responses = cast("AsyncGenerator[Any]", method(self._requests(), None))
        try:
            async with asyncio.timeout(timeout_s), aclosing(responses):
                async for response in responses:
                    await self._outputs.put(response)
        except Exception as error:
            # Convert the exception to the status that a real gRPC server would have sent.
            code, text, trailer = failure(error, "local call")
            initial_metadata = grpc.aio.Metadata()
            self._error = grpc.aio.AioRpcError(
                code, initial_metadata, grpc.aio.Metadata(*trailer), text
            )
        finally:
            while not self._inputs.empty():  # unblock waiting writers
                self._inputs.get_nowait()
        await self._outputs.put(_END)

    async def _requests(self) -> AsyncIterator[Any]:
        while (message := await self._inputs.get()) is not _END:
            yield message
