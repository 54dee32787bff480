"""Lets requests wait, with a deadline, until their member learns of a new Raft leader."""

import asyncio

from pybernetes.component.clock import Clock


class LeaderChanges:
    """The requests that wait for a new leader; `len()` counts them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._waiters: dict[asyncio.Future[bool], None] = {}  # used as an ordered set

    def __len__(self) -> int:
        return len(self._waiters)

    async def wait(self, deadline_s: float) -> bool:
        """Wait for a new leader; return False if the deadline passes first."""
        loop = asyncio.get_running_loop()
        change: asyncio.Future[bool] = loop.create_future()
        self._waiters[change] = None
        remaining_s = deadline_s - self._clock.monotonic_s()
        timer = loop.call_later(max(0.0, remaining_s), _resolve, change, False)
        try:
            return await change
        finally:
            timer.cancel()
            del self._waiters[change]

    def announce(self) -> None:
        """Wake all waiters: there is a new leader."""
        for change in self._waiters:
            _resolve(change, True)


def _resolve(change: asyncio.Future[bool], has_changed: bool) -> None:
    if not change.done():
        change.set_result(has_changed)
