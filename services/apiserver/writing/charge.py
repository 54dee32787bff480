"""The changes that must commit atomically with the write of an object.

Whoever fills it holds a lock until the write is over, so that writes with the same companions go
one after the other instead of refusing each other.
"""

import asyncio
from collections.abc import Callable, Mapping

from ..storage.etcd import KeyValue


class Charge:
    """The companions of one write."""

    __slots__ = ("_learn", "_lock", "is_outdated", "wanted")

    def __init__(self) -> None:
        self.wanted: dict[str, KeyValue] = {}
        """What each companion is to be, with the revision of the one that it replaces."""
        self.is_outdated = False
        """Others have written a companion: whoever filled this has to look again."""
        self._lock: asyncio.Lock | None = None
        self._learn: Callable[[KeyValue], None] | None = None

    async def begin(self, lock: asyncio.Lock, learn: Callable[[KeyValue], None]) -> None:
        """Wait for one's turn; `learn` will be told what becomes of the companions.

        One without a value is gone, and had that revision.
        """
        await lock.acquire()
        self._lock, self._learn = lock, learn

    def end(self) -> None:
        """Let others have their turn; what was wanted is wanted no more."""
        self.wanted = {}
        self.is_outdated = False
        if self._lock is not None:
            self._lock.release()
            self._lock = None

    def stored(self, revision: int) -> None:
        """Take that everything was written at a revision."""
        if self._learn is not None:
            for key, item in self.wanted.items():
                self._learn(KeyValue(key, item.value, revision))

    def refused(self, current: Mapping[str, KeyValue | None]) -> None:
        """Take what stood there instead."""
        for key, item in self.wanted.items():
            found = current.get(key)
            if (found.revision if found else 0) != item.revision:
                self.is_outdated = True
            if self._learn is not None:
                self._learn(found or KeyValue(key, b"", item.revision))
