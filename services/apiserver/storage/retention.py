"""Expires old watch history and list snapshots on a timer, so that an idle server frees them."""

import asyncio
from collections import deque
from collections.abc import Callable, Collection

from .cache import Caches
from .unreadable import GroupResource

HISTORY_S = 300.0
"""The period for which history is kept if the store is never compacted.

With compaction, the caller passes the compaction interval as the period instead.
"""

STEPS = 5
"""History expires in this many steps per period."""


async def expire_regularly(
    caches: Caches,
    period_s: float,
    forget_lists: Callable[[int], None],
    *forget_metrics: Callable[[Collection[GroupResource]], None],
) -> None:
    """Drop watch history and list snapshots that are older than the period, until cancelled.

    `forget_lists` is called with the revision of one period ago. Each of `forget_metrics` is called
    with the resources whose CRDs were deleted before that revision.
    """
    revisions = deque([0] * STEPS)  # the revision at each step of the last period, oldest first
    while True:
        await asyncio.sleep(period_s / STEPS)
        revisions.append(caches.revision)
        expired = revisions.popleft()
        forget_lists(expired)
        if deleted := caches.expire_history(expired):
            for forget in forget_metrics:
                forget(deleted)
