"""In-process calls of our own gRPC service, without a connection.

Whoever carries streams between a client and a node agent takes these in place of a stub's.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from functools import partial
from typing import Any, Final, cast

import grpc

from pybernetes.component.rpc_server import failure
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc

from ..servicers.node import NodeAgent

QUEUED_MAX: Final = 16
"""Messages that wait on either side, before whoever sends waits, too."""

_END: Final = object()

Method = Callable[[AsyncIterator[Any], None], AsyncIterator[Any]]


def local_agent(agent: NodeAgent, tasks: asyncio.TaskGroup) -> "pb_grpc.NodeAgentAsyncStub":
    """Return the streaming calls of an agent, as its stub has them; they run in `tasks`."""
    return cast("pb_grpc.NodeAgentAsyncStub", _Local(agent, tasks))


class _Local:
    def __init__(self, agent: NodeAgent, tasks: asyncio.TaskGroup) -> None:
        self.Exec = partial(LocalCall, agent.Exec, tasks)
        self.Attach = partial(LocalCall, agent.Attach, tasks)
        self.Forward = partial(LocalCall, agent.Forward, tasks)


class LocalCall:
    """One call, messages both ways."""

    def __init__(self, method: Method, tasks: asyncio.TaskGroup, *, timeout: float) -> None:
        self._inputs: asyncio.Queue[Any] = asyncio.Queue(QUEUED_MAX)
        self._outputs: asyncio.Queue[Any] = asyncio.Queue(QUEUED_MAX)
        self._error: grpc.aio.AioRpcError | None = None
        self._is_read = False
        self._task = tasks.create_task(self._run(method, timeout), name="local-call")

    async def write(self, message: Any) -> None:
        """Send; return once it may be far behind no more. Raises InvalidStateError at its end."""
        if not self._task.done():
            await self._inputs.put(message)
        if self._task.done():
            raise asyncio.InvalidStateError("the call has ended")

    async def read(self) -> Any:
        """Return the next answer, EOF after the last. Raises AioRpcError when it has failed."""
        found = _END if self._is_read else await self._outputs.get()
        if found is not _END:
            return found
        self._is_read = True
        if self._error is not None:
            raise self._error
        return grpc.aio.EOF

    def cancel(self) -> None:
        """End it."""
        self._task.cancel()

    async def code(self) -> grpc.StatusCode:
        """Return how it has ended."""
        return grpc.StatusCode.OK if self._error is None else self._error.code()

    async def details(self) -> str:
        """Return why it has failed."""
        return "" if self._error is None else self._error.details() or ""

    async def _run(self, method: Method, timeout_s: float) -> None:
        answers = cast("AsyncGenerator[Any, None]", method(self._received(), None))
        try:
            async with asyncio.timeout(timeout_s), aclosing(answers):
                async for answer in answers:
                    await self._outputs.put(answer)
        except Exception as error:
            code, text, trailer = failure(error, "local call")
            nothing = grpc.aio.Metadata()
            self._error = grpc.aio.AioRpcError(code, nothing, grpc.aio.Metadata(*trailer), text)
        finally:
            while not self._inputs.empty():  # whoever waits to send more need not
                self._inputs.get_nowait()
        await self._outputs.put(_END)

    async def _received(self) -> AsyncIterator[Any]:
        while True:
            yield await self._inputs.get()
