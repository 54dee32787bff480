"""Keeps the recent changes of each resource, so that a watch can resume from a past revision.

A history has every event after a revision called its *floor*. Dropping an event raises the floor,
so a watch from an older revision gets 410 Gone instead of silently missing events. Events are
dropped, oldest first, when one history or all of them together are too large, and when they expire.
"""

from collections import deque
from collections.abc import Iterator
from itertools import takewhile
from typing import Final

from .entry import Entry

EVENTS_MAX: Final = 4_096
"""The number of events that a watch can resume across; an older watch must relist."""

BYTES_MAX: Final = 32 << 20
"""Enough for EVENTS_MAX pods; larger objects get a shorter history."""

TOTAL_BYTES_MAX: Final = 64 << 20
"""The limit for all resources together."""

EVENT_BYTES: Final = 1 << 10
"""The memory of an event, besides its old object's JSON."""

LASTING_EVENTS_MAX: Final = 100
LASTING_BYTES_MAX: Final = 256 << 10
"""Events within both of these limits do not expire. kube-apiserver also keeps at least 100."""


class Event:
    """One change. `entry` is None for a deletion, and `previous` is None for a creation."""

    __slots__ = ("entry", "previous", "revision")

    def __init__(self, revision: int, entry: Entry | None, previous: Entry | None) -> None:
        self.revision = revision
        self.entry = entry
        self.previous = previous

    @property
    def size(self) -> int:
        """The memory charged for this event, which includes only the old object.

        The new object is either still in the cache, or charged to a later event as its old object.
        """
        return EVENT_BYTES + (len(self.previous.raw) if self.previous else 0)

    def bare(self) -> Event:
        """Return a copy without the objects' cached labels, fields and encodings."""
        entry = self.entry
        previous = self.previous
        return Event(self.revision, entry and entry.bare(), previous and previous.bare())


class Budget:
    """The memory that the histories of one API server share."""

    def __init__(self) -> None:
        self.bytes = 0
        self.added_bytes = 0
        """The size of all events so far, including dropped ones."""
        self.histories: dict[History, None] = {}
        """The histories that have events. The dictionary serves as an ordered set."""

    def enforce(self) -> None:
        """Shorten the largest histories, so that a busy resource does not evict a quiet one."""
        while self.bytes > TOTAL_BYTES_MAX:
            largest = max(self.histories, key=lambda history: history.bytes)
            # Drop an eighth at a time, to avoid searching all histories again for each event.
            largest.shrink_to(largest.bytes * 7 // 8)


class History:
    """The events of one resource after the revision `floor`."""

    def __init__(self, budget: Budget, floor: int) -> None:
        self.floor = floor
        self.bytes = 0
        self._budget = budget
        self._events: deque[Event] = deque()

    @property
    def newest(self) -> int:
        """The revision since which the resource is known to be unchanged."""
        return self._events[-1].revision if self._events else self.floor

    def add(self, event: Event) -> None:
        """Record an event, without the encodings that watchers and lists add to its objects."""
        assert not self._events or self.newest <= event.revision, "`since` needs revision order"
        size = event.size
        budget = self._budget
        self._events.append(event.bare())
        self.bytes += size
        budget.bytes += size
        budget.added_bytes += size
        budget.histories[self] = None
        while len(self._events) > EVENTS_MAX or self.bytes > BYTES_MAX:
            self._drop_oldest()
        budget.enforce()

    def newest_first(self) -> Iterator[Event]:
        return reversed(self._events)

    def since(self, revision: int) -> list[Event]:
        """Return the events after a revision, oldest first."""
        newer = takewhile(lambda event: event.revision > revision, self.newest_first())
        return list(newer)[::-1]

    def shrink_to(self, bytes_max: int) -> None:
        while self.bytes > bytes_max:
            self._drop_oldest()

    def drop_through(self, revision: int) -> None:
        """Raise the floor to a revision."""
        while self._events and self._events[0].revision <= revision:
            self._drop_oldest()
        self.floor = max(self.floor, revision)

    def expire(self, revision: int) -> None:
        """Drop the events up to a revision, but stop once the rest fit the LASTING limits."""
        events = self._events
        while len(events) > LASTING_EVENTS_MAX or self.bytes > LASTING_BYTES_MAX:
            if events[0].revision > revision:
                break
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        event = self._events.popleft()
        self.floor = max(self.floor, event.revision)
        size = event.size
        self.bytes -= size
        self._budget.bytes -= size
        if not self._events:
            assert not self.bytes, f"an empty history is charged {self.bytes} bytes"
            del self._budget.histories[self]
