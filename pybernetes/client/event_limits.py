"""Event aggregation and spam filtering, so that one object cannot fill the store.

Source: client-go, tools/record/events_cache.go.
"""

from collections import OrderedDict
from collections.abc import Hashable
from dataclasses import field
from datetime import datetime, timedelta
from typing import Final

from pybernetes.machinery.dataclass import dataclass

MESSAGES_MAX: Final = 10
"""After this many different messages with one reason, further events are aggregated into one."""
SIMILAR_FOR: Final = timedelta(minutes=10)
BURST: Final = 25
"""The number of events that one object can have in a burst."""
REFILL_S: Final = 300.0
"""After a burst, one more event is allowed in each such interval."""
OBJECTS_MAX: Final = 4_096


@dataclass(slots=True)
class _Messages:
    texts: set[str] = field(default_factory=set)
    last: datetime | None = None


class Similar:
    """Detects frequent events that differ only in their message."""

    def __init__(self) -> None:
        self._known: OrderedDict[Hashable, _Messages] = OrderedDict()

    def is_too_much(self, key: Hashable, message: str, now: datetime) -> bool:
        """Whether an event should be aggregated with similar ones."""
        seen = self._known.pop(key, None)
        if seen is None or seen.last is None or now - seen.last > SIMILAR_FOR:
            seen = _Messages()
        self._known[key] = seen
        if len(self._known) > OBJECTS_MAX:
            self._known.popitem(last=False)
        seen.last = now
        if message in seen.texts or len(seen.texts) < MESSAGES_MAX - 1:
            seen.texts.add(message)
            return False
        return True


@dataclass(slots=True)
class _Bucket:
    left: float
    since: datetime


class Budget:
    """A token bucket of events for each object."""

    def __init__(self) -> None:
        self._known: OrderedDict[Hashable, _Bucket] = OrderedDict()

    def takes(self, key: Hashable, now: datetime) -> bool:
        """Take a token for one event, if one is left."""
        bucket = self._known.pop(key, None) or _Bucket(BURST, now)
        refilled = (now - bucket.since).total_seconds() / REFILL_S
        bucket.left, bucket.since = min(BURST, bucket.left + refilled), now
        self._known[key] = bucket
        if len(self._known) > OBJECTS_MAX:
            self._known.popitem(last=False)
        if bucket.left < 1:
            return False
        bucket.left -= 1
        return True
