"""Timers that follow the cluster's clock, and the clock that a test can move forward.

Use these for the delays that Kubernetes objects define, such as deadlines and back-off. Use
asyncio's own timers for timeouts and heartbeats, which must stay in real time. Without a
`MovableClock`, the two are the same.
"""

import asyncio
from bisect import bisect_right
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from contextvars import copy_context
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Protocol

from .clock import SystemClock, cluster_clock


class Timer(Protocol):
    """A scheduled call."""

    def cancel(self) -> None:
        """Cancel the call, unless it has been made."""
        ...


class MovableClock(SystemClock):
    """The system clock plus an offset, which `advance` increases.

    The offset applies to `now`, `time` and `call_at`. The inherited monotonic time ignores it.
    """

    def __init__(self, offset: timedelta = timedelta()) -> None:
        self._jump_times: list[datetime] = []
        self._offsets = [offset]
        """The initial offset, then the offset after each system time in `_jump_times`."""
        self._timers: dict[_MovableTimer, None] = {}
        """The pending timers, as an ordered set. Each timer adds and removes itself."""

    @property
    def offset(self) -> timedelta:
        """How far this clock is ahead of the system clock."""
        return self._offsets[-1]

    def now(self) -> datetime:
        return super().now() + self.offset

    def shown_at(self, system_time: datetime) -> datetime:
        """Return what this clock showed at a time of the system clock."""
        earlier_jumps = bisect_right(self._jump_times, system_time)
        return system_time + self._offsets[earlier_jumps]

    def advance(self, duration: timedelta) -> None:
        """Jump forward. The timers that are then due fire in the loop's next iteration."""
        self._jump_times.append(super().now())
        self._offsets.append(self.offset + duration)
        for timer in sorted(self._timers, key=lambda timer: timer.due_s):
            timer.schedule()

    def time(self) -> float:
        """Like the event loop's `time`, plus the offset."""
        return asyncio.get_running_loop().time() + self.offset.total_seconds()

    def call_at(self, when: float, callback: Callable[..., object], *args: Any) -> Timer:
        """Like the event loop's `call_at`, but `when` is on the scale of `self.time()`."""
        return _MovableTimer(self, self._timers, when, partial(callback, *args))


class _MovableTimer:
    """A timer of the event loop that its clock reschedules after each jump."""

    def __init__(
        self,
        clock: MovableClock,
        pending: dict[_MovableTimer, None],
        due_s: float,
        callback: Callable[[], object],
    ) -> None:
        self.due_s = due_s
        self._clock = clock
        self._pending = pending
        self._callback = callback
        self._context = copy_context()
        self._handle: asyncio.Handle | None = None
        self.schedule()

    def schedule(self) -> None:
        """Start or restart the event loop's timer, with the delay that remains until `due_s`."""
        self.cancel()
        self._pending[self] = None
        delay_s = max(0.0, self.due_s - self._clock.time())
        loop = asyncio.get_running_loop()
        self._handle = loop.call_later(delay_s, self._fire, context=self._context)

    def cancel(self) -> None:
        if self._handle is not None:
            self._handle.cancel()
            self._handle = None
            del self._pending[self]

    def _fire(self) -> None:
        self._handle = None
        del self._pending[self]
        self._callback()


def source() -> asyncio.AbstractEventLoop | MovableClock:
    """Return the provider of `time` and `call_at` in the cluster's time."""
    clock = cluster_clock()
    return clock if isinstance(clock, MovableClock) else asyncio.get_running_loop()


def timeout(delay_s: float | None) -> AbstractAsyncContextManager[object]:
    """Like `asyncio.timeout`, in the cluster's time."""
    clock = cluster_clock()
    if delay_s is None or not isinstance(clock, MovableClock):
        return asyncio.timeout(delay_s)
    return _movable_timeout(clock, delay_s)


@asynccontextmanager
async def _movable_timeout(clock: MovableClock, delay_s: float) -> AsyncIterator[None]:
    async with asyncio.timeout(None) as scope:
        # Rescheduling the timeout to time 0 makes it expire at once.
        timer = clock.call_at(clock.time() + delay_s, scope.reschedule, 0)
        try:
            yield
        finally:
            timer.cancel()


async def sleep(delay_s: float) -> None:
    """Like `asyncio.sleep`, in the cluster's time."""
    clock = cluster_clock()
    if not isinstance(clock, MovableClock):
        return await asyncio.sleep(delay_s)
    is_due = asyncio.Event()
    timer = clock.call_at(clock.time() + delay_s, is_due.set)
    try:
        await is_due.wait()
    finally:
        timer.cancel()
