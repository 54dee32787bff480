"""An event loop in a background thread, for tests that block or run their own loop."""

import asyncio
import threading
from collections.abc import Coroutine
from concurrent.futures import Future
from contextvars import Context
from typing import Any

from pybernetes.cluster.errors import ClusterError
from pybernetes.logs import NullOutput, write_to
from pybernetes.transport.event_loop import EventLoop

CLOSE_S = 2.0
"""The close timeout: uvloop would wait forever for the open handles of a crashed service."""


class Background:
    """The thread that runs the in-process clusters and all clients."""

    def __init__(self) -> None:
        self._loop = EventLoop()
        self._thread = threading.Thread(target=self._run, name="pybernetes", daemon=True)
        self._thread.start()

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the thread and wait for its result."""
        future = self.submit(work)
        try:
            return future.result()
        finally:
            future.cancel()  # in case the caller was interrupted

    async def arun[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the thread without blocking the caller's event loop."""
        return await asyncio.wrap_future(self.submit(work))

    def submit[T](self, work: Coroutine[Any, Any, T]) -> Future[T]:
        """Start a coroutine on the thread."""
        context = Context()  # do not inherit the test's context variables
        context.run(write_to, NullOutput())  # our logs stay out of the test's output
        return context.run(asyncio.run_coroutine_threadsafe, work, self._loop)

    def close(self) -> None:
        """Stop the thread. All submitted coroutines must have finished."""
        self.run(self._loop.shutdown_asyncgens())
        self.run(self._loop.shutdown_default_executor())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(CLOSE_S)

    def _run(self) -> None:
        asyncio.set_event_loop(self._loop)
        self._loop.run_forever()
        self._loop.close()


async def run_while_alive[T](work: Coroutine[Any, Any, T], life: asyncio.Task[None]) -> T:
    """Await `work`; cancel it and raise if `life`, an in-process cluster's task, ends first."""
    task = asyncio.get_running_loop().create_task(work)
    try:
        await asyncio.wait((task, life), return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            return task.result()
    finally:
        if not task.done():
            task.cancel()
            await asyncio.wait((task,))
    life.result()  # raises the error with which the cluster has crashed
    raise ClusterError("this cluster has been closed")
