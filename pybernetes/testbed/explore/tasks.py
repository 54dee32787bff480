"""Concurrency helpers of the explorer, which runs many copies of a cluster and an operator."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

from pybernetes.linux.machine import meminfo, usable_cpus

from .scenario import JOBS_MAX

RUNS_PER_CORE = 2
"""How many runs work on each core. Half of a run is spent waiting for the operator to go idle."""
LIVE_PER_CORE = 12
"""How many runs may exist for each core, including those that only wait."""
SLOWDOWN_MAX = 10.0
RUN_BYTES = 400 << 20
"""The memory to allow for a cluster and an operator."""


@asynccontextmanager
async def task_group() -> AsyncIterator[asyncio.TaskGroup]:
    """Like `asyncio.TaskGroup`, but raise the first error itself."""
    try:
        async with asyncio.TaskGroup() as tasks:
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
    """Limits how many runs work at a time, and how many exist.

    A run that only waits for its operator to retry lends its slot to another. With `jobs=1` nothing
    is lent, so only one run exists at a time. `on_change` is called when a run begins to wait.
    """

    def __init__(self, jobs: int | None, on_change: Callable[[], None]) -> None:
        cores = usable_cpus()
        working_max = jobs or min(cores * RUNS_PER_CORE, JOBS_MAX)
        live_max = min(
            max(working_max, cores * LIVE_PER_CORE), JOBS_MAX, _free_bytes() // RUN_BYTES
        )
        self.is_exclusive = jobs == 1
        self._free = working_max
        """The number of free slots; negative after runs have taken back lent slots."""
        self._freed = asyncio.Event()
        self._queue = asyncio.Lock()
        """Makes runs take their slots in the order of arrival."""
        self.live = asyncio.Semaphore(max(1, live_max))
        """Limits the runs that exist. It is held during the first run of each fault plan."""
        self.waiting = 0
        """The number of runs that are inside `lend`."""
        self._on_change = on_change

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[None]:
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
    def lend(self) -> Iterator[None]:
        """Lend this run's slot for a block. It is taken back at once, even if it is in use."""
        lent_count = 0 if self.is_exclusive else 1
        self._free += lent_count
        self._freed.set()
        self.waiting += 1
        self._on_change()
        try:
            yield
        finally:
            self.waiting -= 1
            self._free -= lent_count


def slowdown() -> float:
    """Return the factor by which the machine's load stretches a timeout."""
    return min(max(1.0, os.getloadavg()[0] / usable_cpus()), SLOWDOWN_MAX)


def _free_bytes() -> int:
    """Return the available memory, capped by the limit of this cgroup."""
    sizes_kib = meminfo()
    free = sizes_kib.get("MemAvailable", sizes_kib["MemTotal"]) * 1024
    limit = Path("/sys/fs/cgroup/memory.max")
    text = limit.read_text().strip() if limit.exists() else ""
    return min(free, int(text)) if text.isdecimal() else free
