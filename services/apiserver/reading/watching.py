"""Watches: the selected changes of a resource, and bookmarks, as a stream of batches."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence

import orjson

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema.scheme import ResourceType

from ..core.watching.selection import Selection
from ..core.watching.watch_cache import Delivery
from ..core.writing import versions
from ..storage import paths
from ..storage.cache import Caches

BOOKMARK_INTERVAL_S = 60.0
"""An idle watch sends a bookmark at this interval."""

INITIAL_BATCH_SIZE = 250
"""Initial events sent per batch, yielding to other tasks in between."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchOptions:
    """The options of a watch request, other than its selectors."""

    resource_version: str = ""
    match: str = ""  # resourceVersionMatch
    continue_: str = ""
    bookmarks: bool = False
    send_initial_events: bool | None = None
    timeout_s: int = 0


@dataclass(frozen=True, slots=True)
class Bookmark:
    """A bookmark event: all changes up to its revision have been sent."""

    revision: int
    ends_initial: bool = False
    """Whether this bookmark marks the end of the initial events."""

    def tree(self, resource: Resource) -> Json:
        """Return the object of the BOOKMARK event."""
        metadata: Json = {"resourceVersion": str(self.revision)}
        if self.ends_initial:
            metadata["annotations"] = {well_known.INITIAL_EVENTS_END: "true"}
        return {"kind": resource.kind, "apiVersion": resource.api_version, "metadata": metadata}


WatchItem = Delivery | Bookmark
"""One event. A `Delivery` is an ADDED, MODIFIED or DELETED event with its cached object."""
Batch = list[WatchItem]


class EventCounter:
    """A counter of sent events."""

    __slots__ = ("count",)

    def __init__(self) -> None:
        self.count = 0


class Watch:
    """One watch: the initial state, then change events until its deadline.

    A caller either iterates over `batches`, or drives the watch itself with `initial_batches`,
    `listen`, `take` and `bookmark`, and then must close it.
    """

    def __init__(
        self,
        caches: Caches,
        served: ResourceType,
        selection: Selection,
        options: WatchOptions,
        after: int,
        *,
        sends_initial_events: bool,
        duration_s: float,
        event_counter: EventCounter,
    ) -> None:
        """Start watching for events after the revision `after`. Raises Gone if it is too old.

        With `sends_initial_events`, the current objects are first sent as ADDED events.
        """
        stored = versions.stored_as(served)
        self.resource = served.resource
        self.options = options
        self._caches = caches
        self._cache = caches.of(stored)
        self._start_revision = after
        self._client_revision = after
        """The last revision that the client is known to have."""
        self._event_counter = event_counter
        prefix = paths.collection(stored, selection.namespace)
        self._sends_initial_events = sends_initial_events
        self._initial_entries = (
            list(self._cache.select(prefix, selection)) if sends_initial_events else []
        )
        self._watcher = self._cache.watch(selection, after, _no_wake)
        loop = asyncio.get_running_loop()
        self.deadline = loop.time() + duration_s
        """The watch deadline, on the event loop's clock."""

    async def prepare(self) -> None:
        """Do nothing. `ConvertedWatch` overrides this to wait for the objects' conversion."""

    def initial_batches(self) -> Iterator[Batch]:
        """Yield the initial events in batches, then the initial-events-end bookmark."""
        entries = self._initial_entries
        self._initial_entries = []
        self._event_counter.count += len(entries)
        for start in range(0, len(entries), INITIAL_BATCH_SIZE):
            yield [
                Delivery("ADDED", entry) for entry in entries[start : start + INITIAL_BATCH_SIZE]
            ]
        if self._sends_initial_events and self.options.bookmarks:
            yield [Bookmark(self._start_revision, ends_initial=True)]

    def listen(self, wake: Callable[[], None]) -> None:
        """Call `wake` once now, and whenever events are pending."""
        self._watcher.wake = wake
        wake()

    def take(self) -> Sequence[WatchItem]:
        """Return the events since the last call."""
        events = self._watcher.take()
        self._event_counter.count += len(events)
        if self._watcher.needs_progress:  # a bookmark has been requested
            self._watcher.needs_progress = False
            if self._caches.revision > self._client_revision:
                return [*events, *self._next_bookmark()]
        return events

    @property
    def must_end(self) -> bool:
        """Whether the watch must be terminated, for example because it fell too far behind."""
        return self._watcher.is_cut

    def bookmark(self) -> Sequence[WatchItem]:
        """Return the pending events, followed by a bookmark."""
        return [*self.take(), *self._next_bookmark()]

    def _next_bookmark(self) -> Sequence[WatchItem]:
        """Return a bookmark at the caches' revision, or nothing if the client must not get one."""
        if not self.options.bookmarks or self.must_end:
            return ()
        is_cache_behind_client = self._caches.revision < self._start_revision
        if is_cache_behind_client:
            return ()
        self._client_revision = self._caches.revision
        return (Bookmark(self._client_revision),)

    def close(self) -> None:
        """Unregister the watch from the cache."""
        self._watcher.wake = _no_wake
        self._cache.unwatch(self._watcher)

    async def batches(self) -> AsyncGenerator[Sequence[WatchItem]]:
        """Yield all events in batches, at the consumer's pace; close the watch at the end."""
        loop = asyncio.get_running_loop()
        wake = asyncio.Event()
        try:
            for batch in self.initial_batches():
                yield batch
            self.listen(wake.set)
            sent_s = loop.time()
            while True:
                wake_at = min(self.deadline, sent_s + BOOKMARK_INTERVAL_S)
                try:
                    async with asyncio.timeout_at(wake_at):
                        await wake.wait()
                except TimeoutError:
                    yield self.bookmark()
                    sent_s = loop.time()
                    if loop.time() >= self.deadline:
                        return
                    continue
                wake.clear()
                items = self.take()
                yield items
                if items:  # an empty batch must not put off the bookmark, which clients expect
                    sent_s = loop.time()
                if self.must_end:
                    return
        finally:
            self.close()


def _no_wake() -> None:
    """The wake callback while the initial events are being sent, and after close."""


def raw_of(item: WatchItem, served: ResourceType) -> bytes:
    """Return the JSON of an event's object, in the served version."""
    if isinstance(item, Bookmark):
        return orjson.dumps(item.tree(served.resource))
    return versions.json_of(item.entry, served)


def type_of(item: WatchItem) -> str:
    """Return ADDED, MODIFIED, DELETED or BOOKMARK."""
    return "BOOKMARK" if isinstance(item, Bookmark) else item.type
