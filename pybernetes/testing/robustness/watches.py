"""The robustness test's check of etcd's watch guarantees.

A watch must be ordered, unique, reliable, atomic, resumable and bookmarkable. The watches on all
keys (full-range watches) also provide the reference: their combined events are the `Record`, from
which all checks know the store's content at each revision (the `World`).
"""

from collections.abc import Iterable, Iterator
from dataclasses import field
from itertools import groupby

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb

from ..etcd_model import FIRST_REVISION, Event, World, covers
from .history import WatchLog
from .revisions import Ordered

Filter = pb.WatchCreateRequest.FilterType
_FILTERED_TYPES = {Filter.NOPUT: Event.PUT, Filter.NODELETE: Event.DELETE}


@dataclass(slots=True)
class Record:
    """The events received by full-range watches, by revision; it grows during the run."""

    events: dict[int, tuple[Event, ...]] = field(default_factory=dict)
    first_seen_s: dict[int, float] = field(default_factory=dict)
    complete_to: int = 1
    """The highest revision up to which no revision is missing."""

    violations: list[str] = field(default_factory=list)

    def add(self, at_s: float, response: pb.WatchResponse, watcher: str) -> None:
        """Add a response of a full-range watch."""
        for revision, events in by_revision(response.events):
            stripped_events = tuple(_without_previous(event) for event in events)
            existing = self.events.setdefault(revision, stripped_events)
            self.first_seen_s.setdefault(revision, at_s)
            if existing != stripped_events:
                self.violations.append(
                    f"watches disagree about revision {revision}: {watcher} saw"
                    f" {_format_events(stripped_events)}, another {_format_events(existing)}"
                )
        while self.complete_to + 1 in self.events:
            self.complete_to += 1


def is_full_range(request: pb.WatchCreateRequest) -> bool:
    """Return whether a watch matches every event."""
    return request.key == b"\0" and request.range_end == b"\0" and not request.filters


def record(watches: Iterable[WatchLog]) -> Record:
    """Combine the events of all full-range watches."""
    watch_record = Record()
    for watch in watches:
        if is_full_range(watch.request):
            for at_s, response in watch.responses:
                watch_record.add(at_s, response, str(watch))
    return watch_record


def by_revision(events: Iterable[Event]) -> list[tuple[int, list[Event]]]:
    """Group consecutive events by revision."""
    groups = groupby(events, key=lambda event: event.kv.mod_revision)
    return [(revision, list(group)) for revision, group in groups]


def check_watch(watch: WatchLog, ordered: Ordered, *, bookmarks: bool = True) -> Iterator[str]:
    """Yield the violations of a watch. Without `bookmarks`, progress notifications are ignored.

    `ordered` has the store's content at each revision, and the operation that wrote each revision.
    """
    world = ordered.world
    request = watch.request
    next_revision = request.start_revision
    for at_s, response in watch.responses:
        if response.created:
            if not next_revision:  # the watch starts after the current revision
                next_revision = response.header.revision + 1
            continue
        if response.canceled:
            return
        if not response.events:  # a progress notification
            if bookmarks:
                progress_revision = response.header.revision
                yield from _check_skipped(watch, world, next_revision, progress_revision)
                next_revision = max(next_revision, progress_revision + 1)
            continue
        for revision, events in by_revision(response.events):
            if revision < next_revision:
                yield f"revision {revision} after {next_revision - 1}: {watch}"
                return
            yield from _check_skipped(watch, world, next_revision, revision - 1)
            yield from _check_revision(watch, ordered, at_s, revision, events)
            next_revision = revision + 1
        if response.header.revision < next_revision - 1:
            yield f"a header older than its events, {response.header.revision}: {watch}"


def _check_skipped(watch: WatchLog, world: World, first: int, last: int) -> Iterator[str]:
    """Yield a violation if the watch should have got a revision from `first` to `last`."""
    for revision in range(max(first, FIRST_REVISION + 1), min(last, world.revision) + 1):
        if _expected_events(watch.request, world, revision):
            yield f"revision {revision} was left out (before {last}): {watch}"
            return


def _check_revision(
    watch: WatchLog, ordered: Ordered, at_s: float, revision: int, events: list[Event]
) -> Iterator[str]:
    """Yield what is wrong with the events of one revision, which arrived at `at_s`."""
    world = ordered.world
    if revision > world.revision:
        yield f"revision {revision} never happened: {watch}"
        return
    received = [_without_previous(event) for event in events]
    if received != _expected_events(watch.request, world, revision):
        yield f"revision {revision} came as {_format_events(events)}: {watch}"
    writer = ordered.writers.get(revision)
    if writer is not None and at_s < writer.invoked_s:
        yield f"revision {revision} was seen before it was asked for: {watch}"
    for event in events:
        previous = world.get(event.kv.key, revision - 1)
        if not watch.request.prev_kv:
            if event.HasField("prev_kv"):
                yield f"an unwanted previous value at {revision}: {watch}"
        elif event.HasField("prev_kv") and event.prev_kv != previous:
            yield f"a wrong previous value at {revision}: {_format_events([event])}: {watch}"


def _expected_events(request: pb.WatchCreateRequest, world: World, revision: int) -> list[Event]:
    """Return the events of a revision that a watch should receive."""
    unwanted = {_FILTERED_TYPES[watch_filter] for watch_filter in request.filters}
    return [
        event
        for event in world.events[revision]
        if event.type not in unwanted and covers(request.key, request.range_end, event.kv.key)
    ]


def _without_previous(event: Event) -> Event:
    if not event.HasField("prev_kv"):
        return event
    return Event(type=event.type, kv=event.kv)


def _format_events(events: Iterable[Event]) -> str:
    return " ".join(" ".join(str(event).split()) for event in events)[:600]
