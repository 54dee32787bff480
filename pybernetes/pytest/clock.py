"""`pyb.clock`: reads the time of a dedicated cluster, and moves it forward."""

from collections.abc import Coroutine
from datetime import datetime, timedelta
from typing import Any, Protocol

from pybernetes.component.timers import MovableClock
from pybernetes.machinery import durations

from .namespace import SETTLE_S

Duration = float | str | timedelta

OFFSET_MAX = timedelta(days=36_500)
"""How far a clock can be ahead: about 100 years. Go's durations overflow at 292 years."""
IN_TEST_PROCESS = (
    "a dedicated cluster in the test's process, whose pods are fake or run the host's programs:"
    ' pass runtime="fake" or images="never" to pytest.mark.pybernetes, or to pyb_factory'
)


class _Cluster(Protocol):
    def run(self, work: Coroutine[Any, Any, None]) -> None: ...

    async def arun(self, work: Coroutine[Any, Any, None]) -> None: ...

    async def settled(self, timeout_s: float, *, ignore_blocked: bool) -> None: ...


def parse(duration: Duration, offset: timedelta) -> timedelta:
    """Return the length of a jump for a clock that is `offset` ahead. Raises ValueError."""
    invalid = f"clock.advance: Invalid value: {duration!r}"
    if isinstance(duration, timedelta):
        seconds = duration.total_seconds()
    elif isinstance(duration, str):
        try:
            seconds = durations.parse(duration) / 1e9
        except ValueError:
            raise ValueError(f'{invalid}: must be a duration such as "90s" or "48h"') from None
    elif isinstance(duration, int | float):
        seconds = duration
    else:
        raise ValueError(f'{invalid}: must be seconds, a timedelta or a string such as "10m"')
    if not seconds >= 0:  # also NaN
        raise ValueError(f"{invalid}: must be zero or more; the clock cannot go back")
    if seconds > (OFFSET_MAX - offset).total_seconds():
        raise ValueError(f"{invalid}: the clock can be at most {OFFSET_MAX.days} days ahead")
    return timedelta(seconds=seconds)


class Clock:
    """The time of a dedicated cluster: `pyb.clock`."""

    def __init__(self, cluster: _Cluster, clock: object) -> None:
        __tracebackhide__ = True
        if not isinstance(clock, MovableClock):
            raise ValueError(f"clock: needs {IN_TEST_PROCESS}")
        self.cluster = cluster
        self._clock = clock

    def now(self) -> datetime:
        """Return the cluster's time in UTC. It keeps running between jumps."""
        return self._clock.now()

    async def advanced(self, duration: Duration, timeout_s: float) -> None:
        """The coroutine behind `advance`; await it only through `Cluster.run` or `arun`."""
        jump = parse(duration, self._clock.offset)
        await self.cluster.settled(timeout_s, ignore_blocked=True)
        self._clock.advance(jump)
        await self.cluster.settled(timeout_s, ignore_blocked=True)

    def advance(self, duration: Duration, *, timeout_s: float = SETTLE_S) -> None:
        """Move the cluster's time forward in one jump, and wait for what became due.

        `duration` is seconds, a timedelta or a string such as `"10m"`. The cluster settles before
        and after the jump, except for pods that cannot start and writes that keep failing. The
        clocks and timers of the test, of an operator and of containers do not move.
        """
        __tracebackhide__ = True
        self.cluster.run(self.advanced(duration, timeout_s))


class AsyncClock:
    """`pyb.aio.clock`: like `Clock`, but `advance` is a coroutine."""

    def __init__(self, blocking: Clock) -> None:
        self._blocking = blocking

    def now(self) -> datetime:
        """Return the cluster's time, like `Clock.now`."""
        return self._blocking.now()

    async def advance(self, duration: Duration, *, timeout_s: float = SETTLE_S) -> None:
        """Move the cluster's time forward, like `Clock.advance`."""
        __tracebackhide__ = True
        await self._blocking.cluster.arun(self._blocking.advanced(duration, timeout_s))
