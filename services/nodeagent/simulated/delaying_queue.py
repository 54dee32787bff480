"""A delaying queue of scheduled transitions: one heap for all pods."""

import asyncio
import heapq
from collections.abc import Callable

from pybernetes.component import timers


class DelayingQueue:
    """Calls `due` with each key when its delay expires, once per `add`."""

    def __init__(self, due: Callable[[str], None]) -> None:
        self._due = due
        self._heap: list[tuple[float, str]] = []
        self._head_changed = asyncio.Event()

    def add(self, key: str, delay_s: float) -> None:
        """Schedule `key` after `delay_s` seconds."""
        at_s = timers.source().time() + delay_s
        if not self._heap or at_s < self._heap[0][0]:
            self._head_changed.set()
        heapq.heappush(self._heap, (at_s, key))

    async def run(self) -> None:
        """Deliver due keys until cancelled."""
        source = timers.source()
        while True:
            self._head_changed.clear()
            while self._heap and self._heap[0][0] <= source.time():
                self._due(heapq.heappop(self._heap)[1])
            try:
                async with timers.timeout(self._heap[0][0] - source.time() if self._heap else None):
                    await self._head_changed.wait()
            except TimeoutError:
                continue
