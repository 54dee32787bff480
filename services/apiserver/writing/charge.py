"""The quota updates that must commit atomically with the write of an object.

The plugin that adds them holds a lock until the write ends, so that writes to the same quotas are
serialized instead of conflicting.
"""

import asyncio
from collections.abc import Callable, Mapping

from ..storage.etcd import KeyValue


class Charge:
    """The quota updates of one write."""

    __slots__ = ("_learn", "_lock", "is_outdated", "wanted")

    def __init__(self) -> None:
        self.wanted: dict[str, KeyValue] = {}
        """The new value of each quota, with the revision that it replaces."""
        self.is_outdated = False
        """A quota was written concurrently, so the charge must be recomputed."""
        self._lock: asyncio.Lock | None = None
        self._learn: Callable[[KeyValue], None] | None = None

    async def begin(self, lock: asyncio.Lock, learn: Callable[[KeyValue], None]) -> None:
        """Acquire the lock; `on_result` will receive each quota's state after the commit attempt.

        A deleted quota is reported with an empty value and its last revision.
        """
        await lock.acquire()
        self._lock, self._learn = lock, learn

    def end(self) -> None:
        """Release the lock and discard the pending updates."""
        self.wanted = {}
        self.is_outdated = False
        if self._lock is not None:
            self._lock.release()
            self._lock = None

    def stored(self, revision: int) -> None:
        """Report that the updates were committed at a revision."""
        if self._learn is not None:
            for key, item in self.wanted.items():
                self._learn(KeyValue(key, item.value, revision))

    def refused(self, current: Mapping[str, KeyValue | None]) -> None:
        """Report the quotas' current values after a failed transaction."""
        for key, item in self.wanted.items():
            found = current.get(key)
            if (found.revision if found else 0) != item.revision:
                self.is_outdated = True
            if self._learn is not None:
                self._learn(found or KeyValue(key, b"", item.revision))
