"""Expires old watch history and list snapshots on a timer, so that an idle server frees them."""

import asyncio
from collections import deque
from collections.abc import Callable, Collection

from .cache import Caches, Owner

HISTORY_S = 300.0
"""How long history is kept if the store is not compacted; otherwise the compaction interval."""

STEPS = 5
"""History expires in this many steps per period."""


async def expire_regularly(
    caches: Caches,
    period_s: float,
    forget_lists: Callable[[int], None],
    *forget_metrics: Callable[[Collection[Owner]], None],
) -> None:
    """Drop watch history and list snapshots that are older than the period, until cancelled.

    `forget_metrics` are called with the resources of CRDs that were deleted before that.
    """
    revisions = deque([0] * STEPS)
    while True:
        await asyncio.sleep(period_s / STEPS)
        revisions.append(caches.revision)
        expired = revisions.popleft()
        forget_lists(expired)
        if deleted := caches.expire_history(expired):
            for forget in forget_metrics:
                forget(deleted)
