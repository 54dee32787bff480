"""MVCC: the revisioned key space behind the etcd v3 API. Pure and deterministic.

Every replica applies the same writes in the same order and must end with the same state, so nothing
here reads a clock, a random number, or the iteration order of a set.

A key's versions are a list, oldest first. The history log holds every version from the compacted
revision on, in order; `_base` holds the older versions that are still live at that revision.
Compaction only sets the compacted revision; `sweep` then frees old versions in short steps.

Each version is a `KeyValue` record, whose field `version` counts the writes since the key was
created, and whose `wire` is its encoded form. A deletion is stored as a *tombstone*: a record whose
`version` is 0. So `if record.version` means "if it is not a tombstone". A key is *live* if its
newest record is not a tombstone.
"""

from bisect import bisect_left
from collections.abc import Iterator
from operator import attrgetter

from sortedcontainers import SortedList

from .errors import Compacted, FutureRevision
from .key_value import KeyValue, key_value

FIRST_REVISION = 1
"""An empty store is at revision 1, as a new etcd is."""

LOWEST_KEY = b"\0"
"""The lowest possible key, since no key is empty."""

ALL_FROM = b"\0"
"""The range end that selects all keys from the start key on."""

_HISTORY_SLACK = 4_096
"""Swept entries tolerated at the front of the history log, to amortize their removal."""

_SWEPT = key_value(b"", b"", create_revision=0, mod_revision=0, version=0)
"""The placeholder for a swept entry of the history log."""


class Mvcc:
    """All keys, their versions, and the history of writes."""

    def __init__(self) -> None:
        self.revision = FIRST_REVISION
        self.compact_revision = 0
        self.size_bytes = 0
        # The writes since this instance was created, for metrics.
        self.puts = 0
        self.deletes = 0
        self._versions: dict[bytes, list[KeyValue]] = {}
        self._keys: SortedList = SortedList()
        self._deleted_keys: SortedList = SortedList()  # keys whose newest version is a tombstone
        self._base: dict[bytes, KeyValue] = {}
        self._history: list[KeyValue] = []
        self._swept_count = 0  # entries at the front of _history that are in _base already
        self._hold_count = 0  # snapshots that are being read; `sweep` waits until there are none

    # Writing. One revision may hold many writes: `begin`, then any number of them.

    def begin(self) -> int:
        """Start the next revision; the writes that follow all share it."""
        self.revision += 1
        return self.revision

    def put(self, key: bytes, value: bytes, lease: int = 0) -> KeyValue:
        """Write a key at the current revision."""
        revision = self.revision
        versions = self._versions.get(key)
        if versions is None:
            record = key_value(key, value, revision, revision, version=1, lease=lease)
            self._versions[key] = [record]
            self._keys.add(key)
        else:
            newest = versions[-1]
            if newest.version:
                record = key_value(
                    key, value, newest.create_revision, revision, newest.version + 1, lease
                )
            else:
                record = key_value(key, value, revision, revision, version=1, lease=lease)
                self._deleted_keys.remove(key)
            versions.append(record)
        self._history.append(record)
        self.size_bytes += len(record.wire)
        self.puts += 1
        return record

    def delete(self, key: bytes) -> KeyValue:
        """Write a tombstone for a live key and return the deleted version."""
        versions = self._versions[key]
        deleted_version = versions[-1]
        assert deleted_version.version, key
        tombstone = key_value(key, b"", create_revision=0, mod_revision=self.revision, version=0)
        versions.append(tombstone)
        self._deleted_keys.add(key)
        self._history.append(tombstone)
        self.size_bytes += len(tombstone.wire)
        self.deletes += 1
        return deleted_version

    # Reading.

    def get(self, key: bytes) -> KeyValue | None:
        """Return the newest version of a live key."""
        versions = self._versions.get(key)
        return versions[-1] if versions and versions[-1].version else None

    def at(self, key: bytes, revision: int) -> KeyValue | None:
        """Return a key's version as of a revision; None if it did not exist then."""
        for record in reversed(self._versions.get(key, ())):
            if record.mod_revision <= revision:
                return record if record.version else None
        return None

    def check(self, revision: int) -> None:
        """Raise unless a revision can be read: Compacted or FutureRevision."""
        if revision > self.revision:
            raise FutureRevision
        if 0 < revision < self.compact_revision:
            raise Compacted

    def live_records(self, key: bytes, end: bytes, revision: int = 0) -> Iterator[KeyValue]:
        """Yield the live keys of a range as of a revision (0: current), in order.

        Do not write while iterating. An empty `end` selects one key; ALL_FROM every key from `key`
        on.
        """
        is_current = revision <= 0 or revision == self.revision
        if not end:
            record = self.get(key) if is_current else self.at(key, revision)
            return iter(()) if record is None else iter((record,))
        keys = self._keys.irange(key, _upper_bound(end), inclusive=(True, False))
        if is_current:
            versions = self._versions
            newest = (versions[other_key][-1] for other_key in keys)
            return (record for record in newest if record.version)
        past = (self.at(other_key, revision) for other_key in keys)
        return (record for record in past if record is not None)

    def count(self, key: bytes, end: bytes, revision: int = 0) -> int:
        """Count the live keys of a range at a revision (0: current).

        For a past revision this scans the range or the later writes, whichever is shorter.
        """
        if not end:
            return sum(1 for _ in self.live_records(key, end, revision))
        upper_bound = _upper_bound(end)
        if upper_bound is not None and upper_bound <= key:
            return 0
        count_with_deleted = _count_between(self._keys, key, upper_bound)
        count = count_with_deleted - _count_between(self._deleted_keys, key, upper_bound)
        is_past_revision = 0 < revision < self.revision
        if not is_past_revision:
            return count
        first_later = self._history_position(revision + 1)
        if count_with_deleted < len(self._history) - first_later:
            return sum(1 for _ in self.live_records(key, end, revision))
        # Start from the current count, and undo the later writes: subtract each creation (version
        # 1), and add back each deletion (version 0).
        for record in self._history[first_later:]:
            if record.version <= 1 and covers(key, end, record.key):
                count += -1 if record.version else 1
        return count

    def events(self, start: int) -> Iterator[KeyValue]:
        """Yield every write from a revision on, in order; raise Compacted if it is compacted."""
        if start < self.compact_revision:
            raise Compacted
        return self.since(start)

    def since(self, start: int) -> Iterator[KeyValue]:
        """Yield every retained write from a revision on, in order."""
        history = self._history
        return map(history.__getitem__, range(self._history_position(start), len(history)))

    def before(self, record: KeyValue) -> KeyValue | None:
        """Return the version that a write replaced; None if there was none or it was compacted."""
        return self.at(record.key, record.mod_revision - 1)

    def _history_position(self, revision: int) -> int:
        """Return the position in the history log of the first write at or after a revision."""
        return bisect_left(
            self._history, revision, lo=self._swept_count, key=attrgetter("mod_revision")
        )

    def leased(self) -> Iterator[tuple[bytes, int]]:
        """Yield (key, lease ID) for every live key that is attached to a lease."""
        for key, versions in self._versions.items():
            if versions[-1].lease and versions[-1].version:
                yield key, versions[-1].lease

    @property
    def keys(self) -> int:
        """The number of keys, including tombstones."""
        return len(self._versions)

    # Compaction.

    def compact(self, revision: int) -> None:
        """Mark versions superseded before a revision as compacted; `sweep` frees them."""
        if revision <= self.compact_revision:
            raise Compacted
        if revision > self.revision:
            raise FutureRevision
        self.compact_revision = revision

    def sweep(self, limit: int) -> bool:
        """Free up to `limit` compacted writes; return whether more can be freed at once.

        While a reader holds the history, none can, although `is_compacting` stays true.
        """
        if self._hold_count:
            return False
        history = self._history
        compacted = self.compact_revision
        position = self._swept_count
        stop = min(self._swept_count + limit, len(history))
        while position < stop and history[position].mod_revision < compacted:
            self._move_to_base(history[position])
            history[position] = _SWEPT  # frees the value now; the slot is removed later
            position += 1
        self._swept_count = position
        # Deleting from the front shifts the whole list, so wait until most of it is swept.
        if position > _HISTORY_SLACK and position * 2 > len(history):
            del history[:position]
            self._swept_count = 0
        return self.has_garbage

    @property
    def is_compacting(self) -> bool:
        """Whether compacted writes remain to be swept."""
        position = self._swept_count
        history = self._history
        return position < len(history) and history[position].mod_revision < self.compact_revision

    @property
    def has_garbage(self) -> bool:
        """Whether `sweep` would free anything now: writes remain, and no snapshot holds them."""
        return self.is_compacting and not self._hold_count

    def _move_to_base(self, record: KeyValue) -> None:
        """Move a swept write from the history into the base."""
        versions = self._versions[record.key]
        if versions[0] is not record:  # free the base version that this write has replaced
            self.size_bytes -= len(versions.pop(0).wire)
        if record.version:
            self._base[record.key] = record
            return
        # A tombstone is freed too, and with it the key, unless that was written again.
        self.size_bytes -= len(versions.pop(0).wire)
        self._base.pop(record.key, None)
        if not versions:
            del self._versions[record.key]
            self._keys.remove(record.key)
            self._deleted_keys.remove(record.key)

    # Snapshots.

    def hold(self) -> tuple[Iterator[KeyValue], Iterator[KeyValue]]:
        """Pin the current state: return iterators over the base and the history, to read in slices.

        Writes may continue; sweeping pauses until `release`.
        """
        self._hold_count += 1
        history = self._history
        end = len(history)
        base = iter(self._base.values())
        unswept = (history[position] for position in range(self._swept_count, end))
        return base, unswept

    def release(self) -> None:
        """End a `hold`."""
        self._hold_count -= 1

    @classmethod
    def restore(
        cls,
        revision: int,
        compact_revision: int,
        base: Iterator[KeyValue],
        history: Iterator[KeyValue],
    ) -> Mvcc:
        """Rebuild a key space from the base and history that `hold` returned."""
        mvcc = cls()
        for record in base:
            mvcc._base[record.key] = record
            mvcc._versions[record.key] = [record]
            mvcc.size_bytes += len(record.wire)
        for record in history:
            mvcc._history.append(record)
            mvcc._versions.setdefault(record.key, []).append(record)
            mvcc.size_bytes += len(record.wire)
        mvcc._keys = SortedList(mvcc._versions)
        mvcc._deleted_keys = SortedList(
            key for key, versions in mvcc._versions.items() if not versions[-1].version
        )
        mvcc.revision = revision
        mvcc.compact_revision = compact_revision
        return mvcc


def covers(start: bytes, end: bytes, key: bytes) -> bool:
    """Return whether an etcd key range contains a key."""
    if not end:
        return key == start
    return key >= start and (end == ALL_FROM or key < end)


def _upper_bound(end: bytes) -> bytes | None:
    return None if end == ALL_FROM else end


def _count_between(keys: SortedList, first: bytes, end: bytes | None) -> int:
    """Return how many keys of a sorted list lie in a range."""
    end_index = len(keys) if end is None else keys.bisect_left(end)
    return int(end_index - keys.bisect_left(first))
