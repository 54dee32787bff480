"""When the proxy's tasks run: from the first object that needs them, until a handover."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from pybernetes.client.informer import Informer
from pybernetes.client.kinds import T


class Writers:
    """Tasks that change listeners, files, objects or the kernel; they stop before a handover."""

    def __init__(self, tasks: asyncio.TaskGroup) -> None:
        self._tasks = tasks
        self._started: list[asyncio.Task[None]] = []

    def start(self, coroutine: Coroutine[Any, Any, None], name: str) -> None:
        """Run a task until `stop`."""
        self._started.append(self._tasks.create_task(coroutine, name=name))

    def stop(self) -> None:
        """Cancel all tasks."""
        for task in self._started:
            task.cancel()


async def first_object(*informers: Informer[T]) -> None:
    """Return once one of the collections has an object."""
    appeared = asyncio.Event()
    for informer in informers:
        informer.add_handler(lambda old, new: appeared.set())
    await appeared.wait()
