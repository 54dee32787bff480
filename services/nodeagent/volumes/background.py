"""Runs the volume operations that no pod waits for: expanding a mounted volume, and unstaging.

Source: Kubernetes pkg/volume/util/nestedpendingoperations.
"""

import asyncio
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, Final

from pybernetes.component.workqueue import WorkQueue
from pybernetes.primitives.backoff import doubled_s

RETRY_INITIAL_S: Final = 0.5
RETRY_MAX_S: Final = 122.0


async def work_on[Key: Hashable](
    queue: WorkQueue[Key], work: Callable[[Key], Coroutine[Any, Any, None]]
) -> None:
    """Run `work` for each queued volume until cancelled, each in a task of its own."""
    try:
        async with asyncio.TaskGroup() as tasks:
            while True:
                tasks.create_task(work(await queue.get()))
    finally:
        queue.drop_timers()


def backoff_s(failures: int) -> float:
    """Return how long to wait after an operation has failed this many times in a row."""
    return doubled_s(failures - 1, initial_s=RETRY_INITIAL_S, max_s=RETRY_MAX_S)
