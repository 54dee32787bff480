"""When one probe runs: at the ticks of its period, and when a pod sync asks for it.

All times are those of `timers.source()`. Source: kubelet, pkg/kubelet/prober/worker.go (`run`).
"""

import asyncio
from contextlib import suppress

from pybernetes.component import timers

from ..core.pods.probes import RELIST_S, first_tick_s

ROUNDING_S = 1e-6
"""Two sums of floats that are this close stand for the same time."""


class Ticker:
    """Ticks at `origin_s` and after each period. Ticks before `not_before_s` are skipped."""

    def __init__(self, *, origin_s: float, period_s: float, not_before_s: float) -> None:
        self._period_s = period_s
        self._not_before_s = not_before_s - ROUNDING_S
        self._due_s = first_tick_s(origin_s, period_s, earliest_s=self._not_before_s)
        self._last_trigger_s: float | None = None
        self._trigger_due_s: float | None = None
        self._triggered = asyncio.Event()

    def trigger(self, *, container_start_s: float) -> None:
        """Ask for an extra tick, from which the period then counts.

        A kubelet asks in each sync of the pod, and syncs at most once per relist. A new container
        causes two syncs, so the first request gives two ticks.

        Kubernetes: `manualTriggerCh`.
        """
        if self._trigger_due_s is None:
            last_sync_s = (
                container_start_s if self._last_trigger_s is None else self._last_trigger_s
            )
            next_sync_s = last_sync_s + RELIST_S
            self._trigger_due_s = max(next_sync_s, timers.source().time())
            self._triggered.set()

    def cancel_trigger(self) -> None:
        """Drop the extra tick that is pending, if there is one."""
        if self._trigger_due_s is not None:
            self._trigger_due_s = None
            self._triggered.set()

    def skip_past_ticks(self) -> None:
        """Drop the ticks that came while the probe was not allowed to run."""
        now_s = timers.source().time()
        self._due_s = first_tick_s(self._due_s, self._period_s, earliest_s=now_s)

    async def wait(self) -> None:
        """Wait for the next tick. One that came during a slow probe ends the wait at once."""
        while await self._next_tick_s() < self._not_before_s:
            pass

    async def _next_tick_s(self) -> float:
        """Wait for a tick, and return the time at which it was due."""
        while not await self._sleep_until(self._next_due_s()):
            pass
        tick_s = self._next_due_s()
        if tick_s == self._trigger_due_s:
            is_first = self._last_trigger_s is None
            self._trigger_due_s = tick_s + RELIST_S if is_first else None
            self._last_trigger_s = tick_s
        now_s = timers.source().time()
        self._due_s = first_tick_s(tick_s + self._period_s, self._period_s, earliest_s=now_s)
        return tick_s

    def _next_due_s(self) -> float:
        if self._trigger_due_s is None:
            return self._due_s
        return min(self._due_s, self._trigger_due_s)

    async def _sleep_until(self, due_s: float) -> bool:
        """Return True at `due_s`, or False as soon as a trigger may have changed that time."""
        self._triggered.clear()
        with suppress(TimeoutError):
            async with timers.timeout(due_s - timers.source().time()):
                await self._triggered.wait()
                return False
        return True
