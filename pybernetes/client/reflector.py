"""Reflector: a local copy of one collection, as a state machine without I/O.

    list ──▶ watch ──▶ watch …        the stream ended: resume from the last revision
      ▲        │
      └────────┘                      Gone, or an unexpected response: list again

`next_request` returns the request to make. The caller passes its result to `listed`, `event` or
`failed`, and gets the resulting changes.
Source: client-go tools/cache/reflector.go.
"""

from collections.abc import Sequence

from pybernetes.machinery import errors
from pybernetes.primitives.dataclass import dataclass

from .kinds import Key, Kind, key_of
from .objects import Event, Listed


@dataclass(frozen=True, slots=True)
class List:
    """The next request is a list of the whole collection."""


@dataclass(frozen=True, slots=True)
class Watch:
    """The next request is a watch from this revision."""

    resource_version: str


@dataclass(frozen=True, slots=True)
class Change[T: Kind]:
    """An object was added (`old` is None), updated, or deleted (`new` is None)."""

    old: T | None
    new: T | None


class Cursor:
    """The position in a collection's history, and the next request to make."""

    def __init__(self) -> None:
        self.failures = 0
        """Requests since the last response that made progress; determines the backoff."""
        self.revision = 0
        """The newest revision that was applied; never decreases, even if the server's does."""
        self._resume_version = ""
        """The resourceVersion to watch from; "" if the next request must be a list."""

    def next_request(self) -> List | Watch:
        """Return the next request to make."""
        return Watch(self._resume_version) if self._resume_version else List()

    def advance(self, resource_version: str) -> None:
        """Record that a full list or an event has been applied."""
        self.failures = 0
        self._resume_version = resource_version
        self.revision = max(self.revision, int(resource_version or 0))

    def failed(self, error: errors.ApiError | None) -> None:
        """Process a failed request; None means that the stream ended normally.

        The watch resumes after a normal end, a timeout or an unavailable server. After any other
        error the revision may no longer be valid, and a new list is always correct.
        """
        self.failures += 1
        can_resume = error is None or isinstance(error, errors.Unavailable | errors.Timeout)
        if not can_resume:
            self._resume_version = ""


class Reflector[T: Kind](Cursor):
    """A cursor with the cached state of the collection."""

    def __init__(self) -> None:
        super().__init__()
        self.items: dict[Key, T] = {}

    def listed(self, response: Listed[T]) -> list[Change[T]]:
        """Process a full list; cached objects that it lacks have been deleted."""
        by_key = {key_of(item): item for item in response.items}
        deleted = [key for key in self.items if key not in by_key]
        changes: list[Change[T]] = [Change(self.items.pop(key), None) for key in deleted]
        for item in by_key.values():
            changes.extend(self._put(item))
        self.advance(response.resource_version)
        return changes

    def event(self, event: Event[T]) -> Sequence[Change[T]]:
        """Process one watch event."""
        match event.type:
            case "ADDED" | "MODIFIED":
                changes = self._put(event.object)
            case "DELETED":
                old = self.items.pop(key_of(event.object), None)
                changes = [] if old is None else [Change(old, None)]
            case "BOOKMARK":
                changes = []
            case unknown:
                raise errors.Internal(f"unknown watch event type {unknown!r}")
        self.advance(event.object.metadata.resource_version)
        return changes

    def _put(self, new: T) -> list[Change[T]]:
        key = key_of(new)
        old = self.items.get(key)
        self.items[key] = new
        if old is None:
            return [Change(None, new)]
        if old.metadata.uid != new.metadata.uid:  # deleted and recreated between two lists
            return [Change(old, None), Change(None, new)]
        if old.metadata.resource_version == new.metadata.resource_version:
            return []
        return [Change(old, new)]
