"""Collects the calls, or the results, that go into the next message of a Batches stream."""

import asyncio
from collections import deque

BATCH_BYTES = 1 << 20
"""A batch ends with the item that reaches this size."""

ENOUGH_ITEMS = 32
"""Gathering stops at this many items: the other side could be working on them."""

FULL_BYTES = 4 * BATCH_BYTES
"""An outbox that holds this much is full: the other side reads more slowly than this one writes."""

ITEM_OVERHEAD_BYTES = 256
"""What an item costs besides its payload, so that empty ones fill an outbox too."""


class Outbox[Item]:
    """A queue from which one sender takes everything that is waiting.

    Its owner starts no new call while it `is_full`. `put` itself never refuses, since a call that
    has started still needs its result or its cancellation.
    """

    def __init__(self) -> None:
        self._waiting: deque[tuple[Item, int]] = deque()
        self.size_bytes = 0
        self._has_items = asyncio.Event()
        self._was_taken_from = asyncio.Event()

    @property
    def is_full(self) -> bool:
        """Whether new calls must wait, or go another way."""
        return self.size_bytes >= FULL_BYTES

    async def wait_for_room(self) -> None:
        """Return once the outbox is not full."""
        while self.is_full:
            self._was_taken_from.clear()
            await self._was_taken_from.wait()

    def put(self, item: Item, size_bytes: int) -> None:
        """Queue an item."""
        self._waiting.append((item, size_bytes))
        self.size_bytes += size_bytes + ITEM_OVERHEAD_BYTES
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
        self.size_bytes -= batch_bytes + len(batch) * ITEM_OVERHEAD_BYTES
        self._was_taken_from.set()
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
