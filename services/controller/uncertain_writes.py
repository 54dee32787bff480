"""Writes that failed, but may have been stored: for example, the connection broke.

A failed write returns no resourceVersion for which `shell` could wait. So `request_progress` asks
the API server for its current revision, and for a bookmark on every watch. Once the caches have
reached that revision, the write is *settled*: if it was stored, they show it. See
docs/adr/0008-read-your-writes.md.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Hashable, Sequence
from http import HTTPStatus

from pybernetes.client.writes import Cache
from pybernetes.component.clock import Clock
from pybernetes.machinery import errors
from pybernetes.primitives.dataclass import dataclass

BOOKMARK_RETRY_S = 1.0
"""How soon a bookmark is requested again.

A broken watch loses the requested bookmark, and the next periodic one takes a minute.
"""


def is_outcome_unknown(error: errors.ApiError) -> bool:
    """Whether a write that failed with this error may have been stored."""
    return error.http_code >= HTTPStatus.INTERNAL_SERVER_ERROR


@dataclass(slots=True)
class _Write:
    caches: Sequence[Cache]
    revision: int | None = None
    """The revision that the caches must reach; None until the API server has returned it."""

    def is_settled(self) -> bool:
        if self.revision is None:
            return False
        return all(cache.is_dropped or cache.revision >= self.revision for cache in self.caches)


class UncertainWrites[K: Hashable]:
    """The keys whose last reconcile ended in a write with an unknown outcome."""

    def __init__(self, request_progress: Callable[[], Awaitable[str]], clock: Clock) -> None:
        self._request_progress = request_progress
        self._clock = clock
        self._writes: dict[K, _Write] = {}
        self._requested_s = -math.inf
        self._requesting = asyncio.Lock()

    def record(self, key: K, caches: Sequence[Cache]) -> None:
        """Record a failed write, which `caches` will receive if it was stored."""
        if caches:
            self._writes[key] = _Write(caches)

    async def settled(self, key: K) -> bool:
        """Whether the caches show the outcome of the key's write, if any. Raises ApiError."""
        write = self._writes.get(key)
        if write is None:
            return True
        async with self._requesting:  # the request of another key may cover this write
            is_retry_due = self._clock.monotonic_s() - self._requested_s >= BOOKMARK_RETRY_S
            if write.revision is None or (is_retry_due and not write.is_settled()):
                await self._request_bookmarks()
        if not write.is_settled():
            return False
        del self._writes[key]
        return True

    async def _request_bookmarks(self) -> None:
        """Ask for a bookmark on all watches, and note the revision that the caches must reach.

        One request serves all keys, because it wakes every watch of the API server.
        """
        # A write that fails during the request may be newer than the response.
        earlier_writes = [write for write in self._writes.values() if write.revision is None]
        self._requested_s = self._clock.monotonic_s()
        revision = int(await self._request_progress())
        for write in earlier_writes:
            write.revision = revision
