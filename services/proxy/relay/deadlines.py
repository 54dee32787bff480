"""A timer for many sides, each of which is due a fixed time after it was added."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from .sides import Side

WAKE_UPS_MAX: Final = 20
"""The most wake-ups per delay. Many deadlines need not be precise, and each costs CPU time."""

CallLater = Callable[[float, Callable[[], None]], asyncio.TimerHandle]
"""Schedules work that may close sides."""


class Deadlines:
    """Calls `on_due` for each added side after `delay_s`, even if the side has closed since."""

    def __init__(
        self, delay_s: float, on_due: Callable[[Side], None], call_later: CallLater
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._delay_s = delay_s
        self._on_due = on_due
        self._call_later = call_later
        self._queue: deque[tuple[float, Side]] = deque()  # the earliest first
        self._is_scheduled = False

    def add(self, side: Side) -> None:
        """Start a side's delay."""
        self._queue.append((self._loop.time() + self._delay_s, side))
        if not self._is_scheduled:
            self._is_scheduled = True
            self._call_later(self._delay_s, self._handle_due)

    def _handle_due(self) -> None:
        now_s = self._loop.time()
        queue = self._queue
        while queue and queue[0][0] <= now_s:
            _, side = queue.popleft()
            self._on_due(side)
        self._is_scheduled = bool(queue)
        if queue:
            wait_s = max(queue[0][0] - now_s, self._delay_s / WAKE_UPS_MAX)
            self._call_later(wait_s, self._handle_due)
