"""Concurrency for the explorer: tasks whose errors are not grouped, and the share of the cores."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

from pybernetes.linux.machine import meminfo, usable_cpus
from pybernetes.tasks import TaskGroup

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
        cores = usable_cpus()
        working = jobs or min(cores * RUNS_PER_CORE, JOBS_MAX)
        live = min(max(working, cores * LIVE_PER_CORE), JOBS_MAX, _free_bytes() // RUN_BYTES)
        self.is_exclusive = jobs == 1
        self._free = working
        self._freed = asyncio.Event()
        self._queue = asyncio.Lock()
        self.live = asyncio.Semaphore(max(1, live))
        """Held during the first run of a plan."""
        self.waiting = 0
        self._on_change = on_change

    @asynccontextmanager
    async def working(self) -> AsyncIterator[None]:
        """Hold a slot for a block."""
        async with self._queue:
            while self._free <= 0:
                self._freed.clear()
                await self._freed.wait()
        self._free -= 1
        try:
            yield
        finally:
            self._free += 1
            self._freed.set()

    @contextmanager
    def lent(self) -> Iterator[None]:
        """Let another run start while this one waits; afterwards, new runs wait for both."""
        self._free += not self.is_exclusive
        self._freed.set()
        self.waiting += 1
        self._on_change()
        try:
            yield
        finally:
            self.waiting -= 1
            self._free -= not self.is_exclusive


def slowdown() -> float:
    """Return the factor by which the machine's load stretches a timeout."""
    return min(max(1.0, os.getloadavg()[0] / usable_cpus()), SLOWDOWN_MAX)


def _free_bytes() -> int:
    lines = meminfo().splitlines()
    free = next(int(each.split()[1]) << 10 for each in lines if each.startswith("MemAvailable"))
    limit = Path("/sys/fs/cgroup/memory.max")
    text = limit.read_text().strip() if limit.exists() else ""
    return min(free, int(text)) if text.isdecimal() else free
