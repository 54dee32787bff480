"""The ResourceQuota updates that must commit atomically with the write of an object.

1. The ResourceQuota admission plugin calls `begin` and fills in `updates`.
2. The `Transactor` adds the updates to the object's etcd transaction, and then calls
   `report_commit` or `report_refusal`.
3. The `Registry`, which runs the whole write, calls `end`.

A lock is held from `begin` to `end`, so that writes to the same quotas take turns instead of
conflicting.
"""

import asyncio
from collections.abc import Callable, Mapping

from ..storage.etcd import KeyValue


class Charge:
    """The quota updates of one write."""

    __slots__ = ("_lock", "_on_result", "is_outdated", "updates")

    def __init__(self) -> None:
        self.updates: dict[str, KeyValue] = {}
        """By etcd key: each quota's new value, with the revision that it replaces."""
        self.is_outdated = False
        """A quota was written concurrently, so the charge must be recomputed."""
        self._lock: asyncio.Lock | None = None
        self._on_result: Callable[[KeyValue], None] | None = None

    async def begin(self, lock: asyncio.Lock, on_result: Callable[[KeyValue], None]) -> None:
        """Acquire the lock; `on_result` will receive each quota's state after the commit attempt.

        A deleted quota is reported with an empty value and its last revision.
        """
        await lock.acquire()
        self._lock = lock
        self._on_result = on_result

    def end(self) -> None:
        """Release the lock and discard the pending updates."""
        self.updates = {}
        self.is_outdated = False
        if self._lock is not None:
            self._lock.release()
            self._lock = None

    def report_commit(self, revision: int) -> None:
        """Report that the updates were committed at a revision."""
        if self._on_result is not None:
            for key, update in self.updates.items():
                self._on_result(KeyValue(key, update.value, revision))

    def report_refusal(self, current: Mapping[str, KeyValue | None]) -> None:
        """Report the quotas' current values after a failed transaction."""
        for key, update in self.updates.items():
            record = current.get(key)
            current_revision = record.revision if record else 0  # 0: the quota was deleted
            if current_revision != update.revision:
                self.is_outdated = True
            if self._on_result is not None:
                self._on_result(record or KeyValue(key, b"", update.revision))
