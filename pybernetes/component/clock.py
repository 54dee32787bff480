"""The Clock interface: the only source of time, so that tests can replace it."""

import time
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from typing import Protocol


class Clock(Protocol):
    """A source of wall-clock and monotonic time."""

    def now(self) -> datetime:
        """Return the wall-clock time as a timezone-aware UTC datetime."""
        ...

    def monotonic_s(self) -> float:
        """Return monotonic seconds since an arbitrary start."""
        ...


class SystemClock:
    """The system clock."""

    def now(self) -> datetime:
        return datetime.now(UTC)

    def monotonic_s(self) -> float:
        return time.monotonic()


_cluster_clock: ContextVar[Clock | None] = ContextVar("cluster clock", default=None)


def cluster_clock() -> Clock:
    """Return the clock of the cluster's objects: the system clock, unless a test has set another.

    Certificates and tokens always use `SystemClock`, as the programs that hold them do.
    """
    return _cluster_clock.get() or SystemClock()


def use_cluster_clock(clock: Clock) -> None:
    """Set the cluster's clock for the current task and the tasks that it starts."""
    _cluster_clock.set(clock)


class FakeClock:
    """A clock that moves only through `advance`."""

    def __init__(self, start: datetime = datetime(2026, 1, 1, tzinfo=UTC)) -> None:
        self._start = start
        self._elapsed_s = 0.0

    def now(self) -> datetime:
        return self._start + timedelta(seconds=self._elapsed_s)

    def monotonic_s(self) -> float:
        return self._elapsed_s

    def advance(self, seconds: float) -> None:
        """Move both clocks forward."""
        self._elapsed_s += seconds
