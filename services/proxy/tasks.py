"""The tasks that change listeners, files, objects or the kernel's rules and routes."""

import asyncio
from collections.abc import Coroutine
from typing import Any


class Writers:
    """Writer tasks, which stop before the next proxy starts its own while connections drain."""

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
