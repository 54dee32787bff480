"""Event aggregation and spam filtering, so that one object cannot fill the store.

Source: client-go, tools/record/events_cache.go.
"""

from collections import OrderedDict
from collections.abc import Hashable
from dataclasses import field
from datetime import datetime, timedelta
from typing import Final

from pybernetes.primitives.dataclass import dataclass

MESSAGES_MAX: Final = 10
"""Aggregation starts with this many different messages for one object, event type and reason."""
AGGREGATION_INTERVAL: Final = timedelta(minutes=10)
BURST: Final = 25
"""The number of events that one object can have in a burst."""
REFILL_S: Final = 300.0
"""After a burst, one more event is allowed in each such interval."""
OBJECTS_MAX: Final = 4_096
"""The most keys that each class remembers; the least recently used is dropped first."""


@dataclass(slots=True)
class _SimilarEvents:
    """The different messages of one group of similar events, and the time of its last event."""

    last_seen_at: datetime
    messages: set[str] = field(default_factory=set)


class EventAggregator:
    """Detects frequent events that differ only in their message."""

    def __init__(self) -> None:
        self._entries: OrderedDict[Hashable, _SimilarEvents] = OrderedDict()

    def should_aggregate(self, key: Hashable, message: str, now: datetime) -> bool:
        """Record an event, and return whether to aggregate it with the others of its key.

        `key` identifies a group of similar events: their object, type and reason.
        """
        # Popping and reinserting makes the key the most recently used.
        group = self._entries.pop(key, None)
        if group is None or now - group.last_seen_at > AGGREGATION_INTERVAL:
            group = _SimilarEvents(now)
        self._entries[key] = group
        if len(self._entries) > OBJECTS_MAX:
            self._entries.popitem(last=False)
        group.last_seen_at = now
        # The first MESSAGES_MAX - 1 different messages, and their repeats, stay separate events.
        if message in group.messages or len(group.messages) < MESSAGES_MAX - 1:
            group.messages.add(message)
            return False
        return True

    def expire(self, now: datetime) -> None:
        """Drop the entries that no longer affect a result."""
        for key, group in [*self._entries.items()]:
            if now - group.last_seen_at > AGGREGATION_INTERVAL:
                del self._entries[key]


@dataclass(slots=True)
class _Bucket:
    """A token bucket that had `tokens` tokens at the time `updated_at`."""

    tokens: float
    updated_at: datetime

    def tokens_at(self, now: datetime) -> float:
        return min(BURST, self.tokens + (now - self.updated_at).total_seconds() / REFILL_S)


class SpamFilter:
    """A token bucket of events for each object."""

    def __init__(self) -> None:
        self._entries: OrderedDict[Hashable, _Bucket] = OrderedDict()

    def take_token(self, key: Hashable, now: datetime) -> bool:
        """Take a token for one event; return False if none is left."""
        bucket = self._entries.pop(key, None) or _Bucket(BURST, now)
        bucket.tokens = bucket.tokens_at(now)
        bucket.updated_at = now
        self._entries[key] = bucket
        if len(self._entries) > OBJECTS_MAX:
            self._entries.popitem(last=False)
        if bucket.tokens < 1:
            return False
        bucket.tokens -= 1
        return True

    def expire(self, now: datetime) -> None:
        """Drop the buckets that are full again."""
        for key, bucket in [*self._entries.items()]:
            if bucket.tokens_at(now) >= BURST:
                del self._entries[key]
