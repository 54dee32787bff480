"""Collects the calls, or the results, that go into the next message of a Batches stream.

Such a stream carries many unary gRPC calls in each message, which costs less than one call each.
"""

import asyncio
from collections import deque
from typing import Generic, TypeVar

BATCH_BYTES = 1 << 20
"""A batch ends with the item that reaches this size."""

ENOUGH_ITEMS = 32
"""Gathering stops at this many items: the other side could be working on them."""

Item = TypeVar("Item")


class Outbox(Generic[Item]):
    """A queue from which one sender takes everything that is waiting."""

    def __init__(self) -> None:
        self._waiting: deque[tuple[Item, int]] = deque()
        self._has_items = asyncio.Event()

    def put(self, item: Item, size_bytes: int) -> None:
        """Queue an item."""
        self._waiting.append((item, size_bytes))
        self._has_items.set()

    async def take(self) -> list[Item]:
        """Wait for an item, and return the next batch."""
        await self._has_items.wait()
        await self._gather()
        batch = []
        batch_bytes = 0
        while self._waiting and batch_bytes < BATCH_BYTES:
            item, size_bytes = self._waiting.popleft()
            batch.append(item)
            batch_bytes += size_bytes
        if not self._waiting:
            self._has_items.clear()
        return batch

    async def _gather(self) -> None:
        """Let work that is ready run first, for as long as it adds items.

        A request that has reached a socket takes two iterations of the event loop to get here: one
        reads it, and the next runs its task. In an idle process, they take microseconds.
        """
        previous_count = 0
        while previous_count < len(self._waiting) < ENOUGH_ITEMS:
            previous_count = len(self._waiting)
            await asyncio.sleep(0)
            await asyncio.sleep(0)
