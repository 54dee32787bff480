"""Tells when an operator has stopped making requests.

The fault proxy counts each request and each pending watch event as work, so that a test can wait
until the operator is idle.
"""

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager


class Activity:
    """Counts the work in progress, and remembers when the last piece of it ended."""

    def __init__(self) -> None:
        self._in_progress = 0
        self._is_free = asyncio.Event()
        self._is_free.set()
        self._ended_at = 0.0

    @contextmanager
    def busy(self, *, counts: bool = True) -> Iterator[None]:
        """Count a block as work in progress, unless `counts` is false."""
        if not counts:
            yield
            return
        self._in_progress += 1
        self._is_free.clear()
        try:
            yield
        finally:
            self._in_progress -= 1
            self._ended_at = time.monotonic()
            if not self._in_progress:
                self._is_free.set()

    async def wait_until_quiet(self, quiet_s: float) -> None:
        """Wait until there has been no work for `quiet_s` seconds.

        Idle time before this call does not count.
        """
        wait_s = quiet_s
        while wait_s > 0 or self._in_progress:
            await asyncio.sleep(wait_s)
            await self._is_free.wait()
            wait_s = self._ended_at + quiet_s - time.monotonic()
