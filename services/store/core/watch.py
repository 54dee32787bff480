"""Matches writes to watchers. It does no I/O: `keyspace/watching.py` sends the events.

A watcher is *synced* when it has received every event so far; new writes are then matched once for
all watchers of a range. An unsynced watcher reads the history in slices until it catches up. A
synced watcher whose stream is full becomes unsynced, so no events are queued for it.
"""

from collections.abc import Iterable
from dataclasses import field

from sortedcontainers import SortedList

from pybernetes.primitives.dataclass import dataclass

from .errors import Compacted
from .key_value import KeyValue
from .mvcc import ALL_FROM, Mvcc, covers

SCAN_RECORDS = 2_000
"""History records scanned per slice; takes a millisecond or two at most."""

SLICE_BYTES = 1 << 20
"""A slice ends with the revision that reaches this size."""


@dataclass(slots=True, eq=False)
class Watcher:
    """One client's watch on a key range."""

    id: int
    key: bytes
    end: bytes
    """The exclusive end of the range; empty for a single key, and ALL_FROM for no limit."""
    next_revision: int
    """The first revision not yet delivered."""
    start_revision: int = 0
    """The first revision that the client asked for; 0 means from now on."""
    want_puts: bool = True
    want_deletes: bool = True
    with_previous: bool = False
    wants_progress: bool = False
    may_fragment: bool = False

    is_unfiltered: bool = field(init=False)
    """No filters and no prev_kv, so it can share encoded events with its range's other watchers."""

    def __post_init__(self) -> None:
        """Precompute `is_unfiltered`, which is read for every write."""
        self.is_unfiltered = self.want_puts and self.want_deletes and not self.with_previous

    def has_started(self, revision: int) -> bool:
        """Return whether a member at `revision` has reached the watcher's start.

        Until then the watcher gets no progress. A client resumes after the revision of the last
        progress response, so a lagging member would make it repeat old events.
        """
        return revision >= self.start_revision

    def wants(self, record: KeyValue) -> bool:
        """Return whether a write in the watcher's range should be delivered to it."""
        # A record with version 0 is a deletion.
        is_enabled = self.want_puts if record.version else self.want_deletes
        return is_enabled and record.mod_revision >= self.next_revision


@dataclass(slots=True, eq=False)
class Group:
    """The synced watchers of one range."""

    key: bytes
    end: bytes
    watchers: dict[Watcher, None] = field(default_factory=dict)


class Watchers:
    """All synced watchers, by range.

    The boundaries of all ranges divide the key space into segments. The watchers of a segment are
    looked up once and cached until a range is added or removed.
    """

    def __init__(self) -> None:
        self._single_key_groups: dict[bytes, Group] = {}
        self._range_groups: dict[tuple[bytes, bytes], Group] = {}  # by start and end
        self._boundaries: SortedList = SortedList()
        self._groups_by_segment: dict[int, tuple[Group, ...]] = {}
        """The groups that cover each segment, by the number of boundaries up to its start."""

    def join(self, watcher: Watcher) -> None:
        """Add a watcher to the synced set."""
        if not watcher.end:
            group = self._single_key_groups.setdefault(watcher.key, Group(watcher.key, b""))
        else:
            key_range = (watcher.key, watcher.end)
            existing = self._range_groups.get(key_range)
            if existing is None:
                existing = self._range_groups[key_range] = Group(*key_range)
                self._boundaries.update(_boundaries_of(*key_range))
                self._groups_by_segment.clear()
            group = existing
        group.watchers[watcher] = None

    def leave(self, watcher: Watcher) -> None:
        """Remove a watcher from the synced set, if present."""
        key_range = (watcher.key, watcher.end)
        group = (
            self._range_groups.get(key_range)
            if watcher.end
            else self._single_key_groups.get(watcher.key)
        )
        if group is None or watcher not in group.watchers:
            return
        del group.watchers[watcher]
        if group.watchers:
            return
        if not watcher.end:
            del self._single_key_groups[watcher.key]
            return
        del self._range_groups[key_range]
        for boundary in _boundaries_of(*key_range):
            self._boundaries.remove(boundary)
        self._groups_by_segment.clear()

    def drain(self) -> list[Watcher]:
        """Remove and return all watchers, which must then be treated as unsynced."""
        groups = (*self._single_key_groups.values(), *self._range_groups.values())
        self._single_key_groups = {}
        self._range_groups = {}
        self._groups_by_segment = {}
        self._boundaries.clear()
        return [watcher for group in groups for watcher in group.watchers]

    def match(self, records: Iterable[KeyValue]) -> list[tuple[Group, list[KeyValue]]]:
        """Return each group of watchers that matches new writes, with those writes."""
        if not self._single_key_groups and not self._range_groups:
            return []
        by_group: dict[Group, list[KeyValue]] = {}
        for record in records:
            key = record.key
            segment = self._boundaries.bisect_right(key)
            groups = self._groups_by_segment.get(segment)
            if groups is None:
                groups = self._groups_by_segment[segment] = tuple(
                    group
                    for (start, end), group in self._range_groups.items()
                    if covers(start, end, key)
                )
            exact = self._single_key_groups.get(key)
            if exact is not None:
                groups = (exact, *groups)
            for group in groups:
                by_group.setdefault(group, []).append(record)
        return list(by_group.items())


def _boundaries_of(start: bytes, end: bytes) -> tuple[bytes, ...]:
    return (start,) if end == ALL_FROM else (start, end)


def catch_up(mvcc: Mvcc, watcher: Watcher) -> list[KeyValue]:
    """Read one slice of history for an unsynced watcher and advance it, by whole revisions.

    The watcher has caught up when its next revision exceeds the store's. Raises Compacted if its
    next revision has been compacted.
    """
    if watcher.next_revision > mvcc.revision:
        return []
    if watcher.next_revision < mvcc.compact_revision:
        raise Compacted
    events: list[KeyValue] = []
    last_revision = 0
    size_bytes = 0
    for scanned, record in enumerate(mvcc.events(watcher.next_revision)):
        is_slice_full = scanned >= SCAN_RECORDS or size_bytes >= SLICE_BYTES
        if is_slice_full and record.mod_revision != last_revision:
            watcher.next_revision = record.mod_revision
            return events
        last_revision = record.mod_revision
        if covers(watcher.key, watcher.end, record.key) and watcher.wants(record):
            events.append(record)
            size_bytes += len(record.wire)
    watcher.next_revision = mvcc.revision + 1
    return events
