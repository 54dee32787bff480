"""An event loop in a background thread, for tests that block or run their own loop."""

import asyncio
import threading
from collections.abc import Coroutine
from concurrent.futures import Future
from contextvars import Context
from typing import Any, TypeVar

import uvloop

from pybernetes.transport.log import Nowhere, write_to

T = TypeVar("T")

CLOSE_S = 2.0
"""uvloop waits for ever for what a service that crashed has left half open; we do not."""


class Background:
    """The thread in which clusters of this process and all clients live."""

    def __init__(self) -> None:
        self._loop = uvloop.new_event_loop()
        self._thread = threading.Thread(target=self._run, name="pybernetes", daemon=True)
        self._thread.start()

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Do something there and wait for it."""
        future = self.submit(work)
        try:
            return future.result()
        finally:
            future.cancel()  # when we were interrupted

    async def arun(self, work: Coroutine[Any, Any, T]) -> T:
        """Do something there, while the caller's own event loop goes on."""
        return await asyncio.wrap_future(self.submit(work))

    def submit(self, work: Coroutine[Any, Any, T]) -> "Future[T]":
        """Begin something there."""
        context = Context()  # what the test has in its own is not our business
        context.run(write_to, Nowhere())
        return context.run(asyncio.run_coroutine_threadsafe, work, self._loop)

    def close(self) -> None:
        """End the thread; what was begun has ended."""
        self.run(self._loop.shutdown_asyncgens())
        self.run(_shutdown_executor(self._loop))
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(CLOSE_S)

    def _run(self) -> None:
        asyncio.set_event_loop(self._loop)
        self._loop.run_forever()
        self._loop.close()


def _shutdown_executor(loop: asyncio.AbstractEventLoop) -> Coroutine[Any, Any, None]:
    return loop.shutdown_default_executor()
