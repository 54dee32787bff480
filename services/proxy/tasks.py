"""Helpers that start the proxy's tasks on demand, and stop them for an upgrade."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Kind


class Writers:
    """The tasks that change listeners, files, objects or the kernel.

    In an upgrade, two proxies run at once. The old one stops these tasks, and only relays traffic.
    """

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


async def first_object[T: Kind](*informers: Informer[T]) -> None:
    """Return once one of the collections has an object."""
    appeared = asyncio.Event()
    for informer in informers:
        informer.add_handler(lambda old, new: appeared.set())
    await appeared.wait()
