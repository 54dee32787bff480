"""Concurrency for the explorer: tasks whose errors are not grouped, and the share of the cores."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from pybernetes.transport.tasks import TaskGroup

from .scenario import JOBS_MAX

RUNS_PER_CORE = 2
"""A run spends about half of its time making sure that nothing more happens."""
LIVE_PER_CORE = 12
"""The limit for all runs, including those that wait."""
SLOWDOWN_MAX = 10.0
RUN_BYTES = 400 << 20
"""The memory to allow for a cluster and an operator."""


@asynccontextmanager
async def task_group() -> AsyncIterator[asyncio.TaskGroup]:
    """Like `asyncio.TaskGroup`, but raise the first error itself."""
    try:
        async with TaskGroup() as tasks:
            yield tasks
    except ExceptionGroup as errors:
        first = errors.exceptions[0]
        raise first from first.__cause__


@asynccontextmanager
async def in_background(work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    """Run a coroutine for the duration of a block."""
    async with task_group() as tasks:
        task = tasks.create_task(work)
        yield
        task.cancel()


class Slots:
    """Limits the runs that work, and those that exist. With `jobs=1` only one exists at a time."""

    def __init__(self, jobs: int | None, on_change: Callable[[], None]) -> None:
        cores = len(os.sched_getaffinity(0))
        working = jobs or min(cores * RUNS_PER_CORE, JOBS_MAX)
        live = min(max(working, cores * LIVE_PER_CORE), JOBS_MAX, _free_bytes() // RUN_BYTES)
        self.is_exclusive = jobs == 1
        self._working = asyncio.Semaphore(working)
        self.live = asyncio.Semaphore(max(1, live))
        """Held during the first run of a plan."""
        self.waiting = 0
        self._on_change = on_change
        self._holders: set[object] = set()

    @asynccontextmanager
    async def working(self, run: object) -> AsyncIterator[None]:
        """Hold a slot for a block."""
        await self._acquire(run)
        try:
            yield
        finally:
            self._release(run)

    @asynccontextmanager
    async def lent(self, run: object) -> AsyncIterator[None]:
        """Let another run have this one's slot while it waits."""
        if not self.is_exclusive:
            self._release(run)
        self.waiting += 1
        self._on_change()
        try:
            yield
        finally:
            self.waiting -= 1
        await self._acquire(run)

    async def _acquire(self, run: object) -> None:
        if run not in self._holders:
            await self._working.acquire()
            self._holders.add(run)

    def _release(self, run: object) -> None:
        if run in self._holders:
            self._holders.remove(run)
            self._working.release()


def slowdown() -> float:
    """Return the factor by which the machine's load stretches a timeout."""
    return min(max(1.0, os.getloadavg()[0] / len(os.sched_getaffinity(0))), SLOWDOWN_MAX)


def _free_bytes() -> int:
    lines = Path("/proc/meminfo").read_text().splitlines()
    free = next(int(each.split()[1]) << 10 for each in lines if each.startswith("MemAvailable"))
    limit = Path("/sys/fs/cgroup/memory.max")
    text = limit.read_text().strip() if limit.exists() else ""
    return min(free, int(text)) if text.isdecimal() else free
