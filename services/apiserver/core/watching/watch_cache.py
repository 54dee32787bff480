"""The watch cache of one resource: current objects and recent events, for lists and watches.

Pure: a single writer applies the store's changes in order, and everything else reads.

A watch is *cut* to end it at once, or *finished* to end it after its pending events. A *progress
notification* tells a watch's client the current revision, without an event.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/storage/cacher.
"""

from collections.abc import Callable, Iterable, Iterator

from pybernetes.machinery.errors import Gone

from .entry import Entry
from .history import Budget, Event, History
from .segments import Ordered, Segment, Segments
from .selection import Selection
from .watchers import Watchers

PENDING_EVENTS_MAX = 10_000
PENDING_BYTES_MAX = 8 << 20
"""A watcher that exceeds either limit is terminated, and must resume or relist."""


def json_line(event_type: str, object_json: bytes) -> bytes:
    """Return an event's line in a JSON watch stream."""
    return b'{"type":"%b","object":%b}\n' % (event_type.encode(), object_json)


class Delivery:
    """An event as watchers receive it: ADDED, MODIFIED or DELETED.

    The type depends on a watcher's selectors. Watchers that get the same type share one `Delivery`.
    """

    __slots__ = ("_forms", "_frame", "entry", "previous", "type")

    def __init__(self, type: str, entry: Entry, previous: Entry | None = None) -> None:
        self.type = type
        self.entry = entry
        self.previous = previous
        """The old object of a MODIFIED event."""
        self._frame: bytes | None = None
        self._forms: dict[str, bytes] | None = None

    @property
    def frame(self) -> bytes:
        """The event's line in a JSON watch stream, cached."""
        if self._frame is None:
            self._frame = json_line(self.type, self.entry.raw)
        return self._frame

    def form(self, name: str, make: Callable[[Delivery], bytes]) -> bytes:
        """Return the event in another encoding, built once and shared by all watchers."""
        forms = self._forms
        if forms is None:
            forms = self._forms = {}
        encoded = forms.get(name)
        if encoded is None:
            encoded = forms[name] = make(self)
        return encoded


def _event_type_for(event: Event, selection: Selection) -> str:
    """Return an event's type for a selection, or "" if the event does not concern it.

    An update that moves an object into or out of the selection is ADDED or DELETED.
    """
    is_selected = event.entry is not None and selection.matches(event.entry)
    was_selected = event.previous is not None and selection.matches(event.previous)
    if is_selected:
        return "MODIFIED" if was_selected else "ADDED"
    return "DELETED" if was_selected else ""


def _build_delivery(event: Event, event_type: str) -> Delivery:
    if event_type == "DELETED":
        assert event.previous is not None
        # The event carries the old object, with the resourceVersion of this change.
        return Delivery(event_type, event.previous.at(event.revision))
    assert event.entry is not None
    return Delivery(event_type, event.entry, event.previous if event_type == "MODIFIED" else None)


class Watcher:
    """One watch and its queue of unsent events."""

    __slots__ = (
        "_is_finished",
        "_pending_bytes",
        "after",
        "is_cut",
        "needs_progress",
        "pending",
        "selection",
        "wake",
    )

    def __init__(self, selection: Selection, after: int, wake: Callable[[], None]) -> None:
        self.selection = selection
        self.after = after
        """Only events after this revision are delivered."""
        self.pending: list[Delivery] = []
        self.is_cut = False
        """The watch must end: it fell too far behind, or the cache was refilled."""
        self.needs_progress = False
        """A progress notification was requested; it is sent after the pending events."""
        self._pending_bytes = 0
        self._is_finished = False
        self.wake = wake
        """Callback that wakes the sender when events are pending or the watch state changes."""

    def offer(self, delivery: Delivery, revision: int) -> None:
        """Queue an event and wake the sender; terminate the watch if its queue is full."""
        if self.is_cut or revision <= self.after:
            return
        self._pending_bytes += len(delivery.entry.raw)
        if len(self.pending) >= PENDING_EVENTS_MAX or self._pending_bytes > PENDING_BYTES_MAX:
            self.cut()
            return
        self.pending.append(delivery)
        self.wake()

    def take(self) -> list[Delivery]:
        """Return and clear the pending events."""
        deliveries = self.pending
        self.pending = []
        self._pending_bytes = 0
        if self._is_finished and not self.is_cut:
            self.cut()
        return deliveries

    def finish(self) -> None:
        """End this watch once everything pending has been taken."""
        self._is_finished = True
        if self.pending:
            self.wake()
        else:
            self.cut()

    def request_progress(self) -> None:
        """Request a progress notification for this watch."""
        self.needs_progress = True
        self.wake()

    def cut(self) -> None:
        """Terminate the watch and drop its pending events."""
        self.is_cut = True
        self.pending = []
        self.wake()


class Clock:
    """The current revision, shared by all caches that are fed by the same watch on the store."""

    __slots__ = ("revision",)

    def __init__(self) -> None:
        self.revision = 0


class WatchCache:
    """The objects of one resource as of `revision`, and a history of recent events."""

    def __init__(
        self, clock: Clock | None = None, floor: int = 0, budget: Budget | None = None
    ) -> None:
        """Start empty; `floor` is the revision since which the resource has been empty."""
        self._clock = clock or Clock()
        self.history = History(budget or Budget(), floor)
        self._last_progress_revision = 0
        self._objects = Segments()
        self._watchers: Watchers[Watcher] = Watchers()
        self._listeners: list[Callable[[], None]] = []

    @property
    def revision(self) -> int:
        """The revision up to which all changes have been applied."""
        return self._clock.revision

    @revision.setter
    def revision(self, revision: int) -> None:
        self._clock.revision = revision

    @property
    def is_unused(self) -> bool:
        """Whether the cache has no objects, watchers or listeners."""
        return not (len(self._objects) or self._listeners or any(self._watchers))

    def __len__(self) -> int:
        return len(self._objects)

    def __contains__(self, key: object) -> bool:
        return isinstance(key, str) and self._objects.get(key) is not None

    def refill(self, entries: Iterable[Entry], revision: int) -> None:
        """Replace the contents at a revision, clear the history and terminate all watches."""
        self._objects = Segments(entries)
        self.history.shrink_to(0)
        self.history.floor = revision
        self.revision = revision
        self.cut_all()
        for listener in self._listeners:
            listener()

    def apply(self, key: str, entry: Entry | None, revision: int) -> None:
        """Apply one change (None for a deletion) and notify the watchers."""
        previous = self._objects.remove(key) if entry is None else self._objects.put(entry)
        if entry is None and previous is None:
            return
        assert previous is None or previous.revision < revision, f"{key} goes back to {revision}"
        for listener in self._listeners:
            listener()
        event = Event(revision, entry, previous)
        self.history.add(event)
        delivery_by_type: dict[str, Delivery] = {}
        for group in self._watchers.candidates(entry, previous):
            if event_type := _event_type_for(event, group.selection):
                delivery = delivery_by_type.get(event_type)
                if delivery is None:
                    delivery = delivery_by_type[event_type] = _build_delivery(event, event_type)
                for watcher in list(group.watchers.values()):
                    watcher.offer(delivery, revision)

    def expire(self, revision: int) -> None:
        """Terminate all watches; resuming from before `revision` then gets Gone and must relist."""
        self.history.drop_through(revision)
        self.cut_all()

    def replace(self, key: str, entry: Entry | None) -> None:
        """Replace an object without an event. Watchers see the change only after `expire`."""
        if entry is None:
            self._objects.remove(key)
        else:
            self._objects.put(entry)
        for listener in self._listeners:
            listener()

    def forget_encodings(self, *, of_objects: bool) -> None:
        """Drop the cached encodings of lists, after a CRD has changed.

        With `of_objects`, drop those of the single objects too.
        """
        entries = self.select("", Selection())
        self._objects = Segments(map(Entry.bare, entries) if of_objects else entries)

    def last_change_of(self, matches: Callable[[Entry], object]) -> int:
        """Return the latest revision in the history whose old or new object matches, or 0."""
        for event in self.history.newest_first():
            if any(entry and matches(entry) for entry in (event.entry, event.previous)):
                return event.revision
        return 0

    def listen(self, listener: Callable[[], None]) -> None:
        """Register a permanent callback that is called whenever any object changes."""
        self._listeners.append(listener)

    def get(self, key: str) -> Entry | None:
        return self._objects.get(key)

    def snapshot(self) -> Ordered:
        """Return an immutable snapshot of the objects."""
        return self._objects.snapshot()

    def segments(self, prefix: str) -> Iterator[Segment]:
        """Yield the segments under a prefix, in key order."""
        return self._objects.below(prefix)

    def select(self, prefix: str, selection: Selection) -> Iterator[Entry]:
        """Yield the selected objects under a prefix, in key order."""
        return selected(self._objects, prefix, selection)

    def watch(self, selection: Selection, after: int, wake: Callable[[], None]) -> Watcher:
        """Start a watch after a revision. Raises Gone if the revision is too old.

        The caller ends it with `unwatch`.
        """
        if after < self.history.floor:
            raise Gone(f"too old resource version: {after} ({self.history.floor})")
        watcher = Watcher(selection, after, wake)
        watcher.needs_progress = after < self._last_progress_revision
        for event in self.history.since(after):
            if not watcher.is_cut and (event_type := _event_type_for(event, selection)):
                watcher.offer(
                    _build_delivery(self._copy_for_replay(event), event_type), event.revision
                )
        if watcher.is_cut:  # the missed events alone have overflowed its queue
            raise Gone(f"too old resource version: {after} ({self.revision})")
        self._watchers.add(watcher)
        return watcher

    def request_progress(self) -> None:
        """Request a progress notification for every watch.

        A watch that starts later, from an older revision, gets one too.
        """
        self._last_progress_revision = self.revision
        for watcher in self._watchers:
            watcher.request_progress()

    def cut_all(self) -> None:
        """Terminate all watches immediately, as on shutdown."""
        for watcher in self._watchers:
            watcher.cut()

    def finish_all(self) -> None:
        """End all watches once their pending events are sent; no more events will follow."""
        for watcher in self._watchers:
            watcher.finish()

    def unwatch(self, watcher: Watcher) -> None:
        """Unregister a watcher."""
        self._watchers.remove(watcher)

    def _copy_for_replay(self, recorded: Event) -> Event:
        """Copy an event, so that the encodings that a watch adds do not stay in the history."""
        event = recorded.bare()
        current = event.entry and self._objects.get(event.entry.key)
        if current is not None and current.revision == event.revision:
            event.entry = current  # this is still the current object, so reuse its encodings
        return event


def selected(
    objects: Ordered, prefix: str, selection: Selection, after: str = ""
) -> Iterator[Entry]:
    """Yield the selected objects under a prefix in key order, past the key `after`."""
    # A selection by name needs only one lookup, unless the prefix spans several namespaces.
    if selection.name:
        named = objects.at(prefix + selection.name)
        if named is not None and named.key > after and selection.matches(named):
            yield named
        if named is not None or prefix.endswith(f"/{selection.namespace}/"):
            return  # otherwise, other namespaces may have objects of that name
    selects_all = selection.selects_all
    for segment in objects.below(prefix, after):
        for entry in segment.entries:
            if selects_all or selection.matches(entry):
                yield entry
