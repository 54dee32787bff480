"""Simulated processes in one virtual-time event loop, each with its own clock.

A process's code runs in its contextvars context. Its timers follow its clock, which may run fast or
slow. A frozen process runs nothing, as after SIGSTOP. Killing a process cancels its tasks and drops
its pending callbacks.
"""

import asyncio
import contextvars
import heapq
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar
from datetime import UTC, datetime, timedelta
from typing import Any

from .loop import SimLoop

LATE_S = 1e-6
"""Added to timers so that rounding never makes them fire early."""

_EPOCH = datetime(2026, 1, 1, tzinfo=UTC)

_NO_PROCESS = Context()
_current: ContextVar[Process | None] = ContextVar("process", default=None)


class Process:
    """A simulated process, which also implements Clock."""

    def __init__(self, loop: ProcessLoop, host: str, *, started_s: float = 0.0) -> None:
        self.host = host
        self.is_frozen = False
        self.has_exited = False
        self._loop = loop
        self._rate = 1.0
        self._since_s = loop.now_s()
        self._then_s = started_s
        self._held: list[asyncio.Handle] = []
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self.context: Context = contextvars.copy_context()
        self.context.run(_current.set, self)

    # Clock.

    def monotonic_s(self) -> float:
        """Return the process's monotonic time."""
        return self._then_s + (self._loop.now_s() - self._since_s) * self._rate

    def now(self) -> datetime:
        """Return the process's wall-clock time."""
        return _EPOCH + timedelta(seconds=self.monotonic_s())

    def true_s(self, local_s: float) -> float:
        """Convert a time on the process's clock to loop time."""
        return self._since_s + (local_s - self._then_s) / self._rate

    def run_clock_at(self, rate: float) -> None:
        """Change the rate of the process's clock."""
        self._then_s, self._since_s = self.monotonic_s(), self._loop.now_s()
        self._rate = rate

    # Lifecycle.

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task in this process."""
        assert not self.has_exited
        return self._loop.create_task(work, context=self.context.copy())

    def own(self, task: asyncio.Task[Any]) -> None:
        """Register a task, so that `kill` cancels it."""
        self._tasks[task] = None
        task.add_done_callback(self._forget, context=_NO_PROCESS)

    def call_soon(self, callback: Callable[..., object], *args: object) -> None:
        """Schedule a callback in this process, unless it has exited."""
        if not self.has_exited:
            self._loop.call_soon(callback, *args, context=self.context)

    def freeze(self) -> None:
        """Pause the process."""
        self.is_frozen = True

    def thaw(self) -> None:
        """Resume the process and run all deferred callbacks."""
        self.is_frozen = False
        held = self._held
        self._held = []
        self._loop.resume(held)

    async def kill(self) -> None:
        """Cancel all tasks. Their cleanup code runs, so disk and network must be cut off first."""
        self.thaw()
        while self._tasks:
            tasks = list(self._tasks)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            await asyncio.sleep(0)  # let `_forget` run
        self.has_exited = True

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._tasks.pop(task, None)
        if not task.cancelled():
            task.exception()  # mark as retrieved; a caller that awaits the task has seen it

    def hold(self, handle: asyncio.Handle) -> bool:
        """Return whether a callback must not run now, deferring it if the process is frozen."""
        if self.is_frozen and not self.has_exited:
            self._held.append(handle)
        return self.is_frozen or self.has_exited


def current_process() -> Process | None:
    """Return the running simulated process, or None."""
    return _current.get()


class _ProcessHandle(asyncio.Handle):
    """A callback of a process."""

    def _run(self) -> None:
        if not _is_held(self):
            super()._run()


class _ProcessTimer(asyncio.TimerHandle):
    """A timer of a process."""

    def _run(self) -> None:
        if not _is_held(self):
            super()._run()


def _is_held(handle: Any) -> bool:
    process: Process | None = handle._context.get(_current)
    return process is not None and process.hold(handle)


class ProcessLoop(SimLoop):
    """The event loop shared by all simulated processes."""

    def now_s(self) -> float:
        """Return the loop's own time, without clock skew."""
        return super().time()

    def time(self) -> float:
        """Return the time on the running process's clock."""
        process = _current.get()
        return self.now_s() if process is None else process.monotonic_s()

    def call_soon(
        self, callback: Callable[..., object], *args: object, context: Context | None = None
    ) -> asyncio.Handle:
        """Schedule a callback, which does not run while its process is frozen or dead."""
        handle = _ProcessHandle(callback, args, self, context)
        self._ready: Any
        self._ready.append(handle)
        return handle

    def call_at(
        self,
        when: float,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Schedule a callback at a time on its process's clock."""
        process = _current.get() if context is None else context.get(_current)
        when_s = when if process is None else process.true_s(when) + LATE_S
        timer = _ProcessTimer(when_s, callback, args, self, context)
        self._scheduled: Any
        heapq.heappush(self._scheduled, timer)
        timer._scheduled = True  # type: ignore[attr-defined]
        return timer

    def call_later(
        self,
        delay: float,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Schedule a callback after a delay on its process's clock."""
        process = _current.get() if context is None else context.get(_current)
        now_s = self.now_s() if process is None else process.monotonic_s()
        return self.call_at(now_s + delay, callback, *args, context=context)

    def create_task[T](  # type: ignore[override]
        self,
        coro: Coroutine[Any, Any, T],
        *,
        name: object = None,
        context: Context | None = None,
    ) -> asyncio.Task[T]:
        """Create a task, which is cancelled when its process is killed."""
        task = super().create_task(coro, name=name, context=context)
        process = _current.get() if context is None else context.get(_current)
        if process is not None:
            process.own(task)
        return task

    def call_true_at(self, when_s: float, callback: Callable[[], object]) -> asyncio.TimerHandle:
        """Schedule a callback at a loop time, outside any process."""
        return self.call_at(when_s, callback, context=_NO_PROCESS)

    def resume(self, handles: list[asyncio.Handle]) -> None:
        """Schedule deferred callbacks."""
        self._ready.extend(handles)
