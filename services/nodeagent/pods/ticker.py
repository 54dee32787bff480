"""When one probe runs: at the ticks of its period, and when a pod sync asks for it.

All times are those of `timers.source()`. Source: kubelet, pkg/kubelet/prober/worker.go (`run`).
"""

import asyncio
import math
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
        self.due_s = first_tick_s(origin_s, period_s, earliest_s=self._not_before_s)
        """The time of the next periodic tick."""
        self._extra_ticks_s: list[float] = []
        """The times of the pending extra ticks, in order."""
        self._last_extra_tick_s = -math.inf
        self._is_container_new = True
        self._rescheduled = asyncio.Event()

    def trigger(self, *, container_start_s: float) -> None:
        """Ask for an extra tick, from which the period then counts.

        A kubelet asks in each sync of the pod, and syncs at most once per relist.

        Kubernetes: `manualTriggerCh`.
        """
        if self._extra_ticks_s:
            return
        last_sync_s = max(container_start_s, self._last_extra_tick_s)
        next_sync_s = max(last_sync_s + RELIST_S, timers.source().time())
        self._extra_ticks_s.append(next_sync_s)
        if self._is_container_new:  # a new container causes two syncs
            self._extra_ticks_s.append(next_sync_s + RELIST_S)
        self._rescheduled.set()

    def cancel_trigger(self) -> None:
        """Drop the pending extra ticks."""
        if self._extra_ticks_s:
            self._extra_ticks_s.clear()
            self._rescheduled.set()

    def skip_ticks_before(self, time_s: float) -> None:
        """Drop the periodic ticks of a time in which the probe is not allowed to run."""
        self.due_s = first_tick_s(self.due_s, self._period_s, earliest_s=time_s)

    async def wait(self) -> None:
        """Wait for the next tick. One that came during a slow probe ends the wait at once."""
        while True:
            self._rescheduled.clear()
            tick_s = min([self.due_s, *self._extra_ticks_s])
            with suppress(TimeoutError):
                async with timers.timeout(tick_s - timers.source().time()):
                    await self._rescheduled.wait()
            if self._rescheduled.is_set():
                continue
            self._advance_past(tick_s)
            if tick_s >= self._not_before_s:
                return

    def _advance_past(self, tick_s: float) -> None:
        """Consume the tick at `tick_s`, and count the period from it."""
        if self._extra_ticks_s and self._extra_ticks_s[0] <= tick_s:
            self._last_extra_tick_s = self._extra_ticks_s.pop(0)
            self._is_container_new = False
        self.due_s = tick_s + self._period_s
        self.skip_ticks_before(timers.source().time())
