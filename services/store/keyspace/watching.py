"""Delivers writes to watch streams; each event is encoded once and shared by its watchers.

A `Stream` is one client's Watch call, which can have many watchers. The `Hub` gets every write, and
pushes it to the synced watchers (see `core.watch`).

A response is sent at once if possible. Otherwise it waits in the stream's outbox. When the outbox
is full, a watcher becomes unsynced: it gets no more pushes, and reads the missed writes from the
store's history once the outbox is empty.
"""

import asyncio
import sys
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from pybernetes.rpc.etcd import rpc_pb2 as pb

from ..core.errors import Compacted
from ..core.key_value import KeyValue
from ..core.mvcc import LOWEST_KEY, Mvcc
from ..core.watch import Watcher, Watchers, catch_up
from . import wire
from .store import Store

OUTBOX_BYTES_MAX = 4 << 20
"""Maximum queued bytes per stream. A slow client reads the rest from history at its own pace."""

FRAGMENT_BYTES = 1 << 20
"""Maximum size of the events in one response, for watchers that allow fragments."""

PUBLISH_BATCH = 100
"""Watchers notified per event loop iteration: half a millisecond of work."""

SendNow = Callable[[bytes], bool]
"""Tries to send an encoded response without waiting, and returns whether it did."""

PROGRESS_ID = -1
"""As in etcd, the watch ID of a progress response for the whole stream."""

INVALID_WATCH_ID = -1
"""The watch ID in the response that rejects a create request."""


class _Queued(NamedTuple):
    """An encoded response in an outbox."""

    message: bytes
    events_of: Watcher | None
    """The watcher whose events these are, so that its consecutive responses can be merged.

    None for a fragment or a response without events, neither of which may be merged.
    """


class Stream:
    """One client's watch stream: its watchers and its outbox."""

    def __init__(self, hub: Hub, send_now: SendNow) -> None:
        self._hub = hub
        self._send_now = send_now
        self._outbox: deque[_Queued] = deque()
        self._outbox_bytes = 0
        self._wake = asyncio.Event()
        self._next_id = 0
        self._watchers: dict[int, Watcher] = {}
        self._unsynced: dict[Watcher, None] = {}  # an ordered set; they catch up in turns
        self._ids_with_events: set[int] = set()  # since the last progress check
        self._is_progress_requested = False

    @property
    def watchers(self) -> int:
        """How many watchers share the stream."""
        return len(self._watchers)

    @property
    def slow_watchers(self) -> int:
        """The number of unsynced watchers, which are still reading history."""
        return len(self._unsynced)

    async def next(self) -> bytes:
        """Wait for the next encoded response that `send_now` has not sent, and return it."""
        while True:
            if self._outbox:
                return self._take_merged()
            if self._unsynced:
                self._catch_up(next(iter(self._unsynced)))
                await asyncio.sleep(0)
                continue
            if self._is_progress_requested:
                self._hub.publish_all()
                if self._outbox:
                    continue
                self._is_progress_requested = False
                if self._have_all_watchers_started():
                    return self._response(PROGRESS_ID)
            self._wake.clear()
            await self._wake.wait()

    # Client requests.

    def create(self, request: pb.WatchCreateRequest) -> None:
        """Create a watcher."""
        id = request.watch_id or self._allocate_id()
        if id in self._watchers:
            reason = "etcdserver: mvcc: duplicate watch ID provided on the WatchStream"
            self.refuse(reason)
            return
        revision = self._hub.notified_revision
        watcher = Watcher(
            id,
            key=request.key or LOWEST_KEY,
            end=request.range_end,
            next_revision=request.start_revision if request.start_revision > 0 else revision + 1,
            start_revision=request.start_revision,
            want_puts=pb.WatchCreateRequest.NOPUT not in request.filters,
            want_deletes=pb.WatchCreateRequest.NODELETE not in request.filters,
            with_previous=request.prev_kv,
            wants_progress=request.progress_notify,
            may_fragment=request.fragment,
        )
        self._watchers[id] = watcher
        self._send_or_enqueue(self._response(id, created=True))
        if watcher.next_revision <= revision:
            self._mark_unsynced(watcher)
        else:
            self._hub.join(watcher, self)

    def refuse(self, reason: str) -> None:
        """Reject a create request with a cancel reason."""
        self._send_or_enqueue(
            self._response(INVALID_WATCH_ID, created=True, canceled=True, cancel_reason=reason)
        )

    def cancel(self, id: int) -> None:
        """Cancel a watcher; an unknown ID is ignored."""
        if id in self._watchers:
            self._drop(self._watchers[id])
            self._send_or_enqueue(self._response(id, canceled=True))

    def request_progress(self) -> None:
        """Send a progress response once all of the stream's watchers are synced.

        The request is dropped if a watcher has not started then. etcd: `progressIfSync`.
        """
        self._is_progress_requested = True
        self._wake.set()

    def close(self) -> None:
        """Remove all of the stream's watchers."""
        for watcher in list(self._watchers.values()):
            self._drop(watcher)

    # Calls from the hub.

    def push(self, watcher: Watcher, records: list[KeyValue], shared: SharedEvents) -> None:
        """Send or queue new writes for a watcher, or make it unsynced if the outbox is full.

        `shared` encodes the same writes once for many watchers. It can be used only if this watcher
        wants all of the writes, without their previous values, in one response.
        """
        can_share = watcher.is_unfiltered and watcher.next_revision <= records[0].mod_revision
        if watcher.may_fragment and shared.size > FRAGMENT_BYTES:
            can_share = False
        if can_share and not self._outbox:
            self._ids_with_events.add(watcher.id)
            message = shared.message(watcher.id)
            if not self._send_now(message):
                self._enqueue(message, watcher)
        elif self._outbox_bytes > OUTBOX_BYTES_MAX:
            watcher.next_revision = max(watcher.next_revision, records[0].mod_revision)
            self._mark_unsynced(watcher)
        elif can_share:
            self._ids_with_events.add(watcher.id)
            self._enqueue(shared.message(watcher.id), watcher)
        else:
            self._send_events(watcher, [record for record in records if watcher.wants(record)])

    def fall_behind(self, watcher: Watcher, revision: int) -> None:
        """After a snapshot install, make a watcher read the history after `revision`."""
        watcher.next_revision = max(watcher.next_revision, revision + 1)
        self._mark_unsynced(watcher)

    def notify_progress(self) -> None:
        """Send a progress notification to each idle, synced watcher that requested them."""
        revision = self._hub.notified_revision
        for watcher in self._watchers.values():
            is_due = watcher.wants_progress and watcher.id not in self._ids_with_events
            if is_due and watcher not in self._unsynced and watcher.has_started(revision):
                self._send_or_enqueue(self._response(watcher.id))
        self._ids_with_events.clear()

    # Internals.

    def _have_all_watchers_started(self) -> bool:
        revision = self._hub.notified_revision
        return all(watcher.has_started(revision) for watcher in self._watchers.values())

    def _allocate_id(self) -> int:
        while self._next_id in self._watchers:
            self._next_id += 1
        id = self._next_id
        self._next_id += 1
        return id

    def _mark_unsynced(self, watcher: Watcher) -> None:
        self._hub.leave(watcher)
        self._unsynced[watcher] = None
        self._wake.set()

    def _drop(self, watcher: Watcher) -> None:
        self._hub.leave(watcher)
        self._unsynced.pop(watcher, None)
        del self._watchers[watcher.id]

    def _catch_up(self, watcher: Watcher) -> None:
        """Send an unsynced watcher one slice of the history, or cancel it if that is compacted."""
        mvcc = self._hub.mvcc
        try:
            records = catch_up(mvcc, watcher)  # also advances `watcher.next_revision`
        except Compacted:
            self._drop(watcher)
            compacted = mvcc.compact_revision
            self._send_or_enqueue(
                self._response(
                    watcher.id,
                    canceled=True,
                    compact_revision=compacted,
                    cancel_reason=Compacted.text,
                )
            )
            return
        self._hub.events += len(records)
        self._send_events(watcher, records)
        if watcher.next_revision > self._hub.notified_revision:
            del self._unsynced[watcher]
            self._hub.join(watcher, self)
        else:
            # Move it to the end, so that the other watchers get their turn.
            del self._unsynced[watcher]
            self._unsynced[watcher] = None

    def _send_events(self, watcher: Watcher, records: list[KeyValue]) -> None:
        """Encode events for one watcher alone, and send or queue them."""
        if not records:
            return
        self._ids_with_events.add(watcher.id)
        previous = self._hub.previous(records) if watcher.with_previous else None
        parts = [wire.events(records, previous)]
        if watcher.may_fragment and len(parts[0]) > FRAGMENT_BYTES:
            parts = _fragments(records, previous)
        events_of = watcher if len(parts) == 1 else None
        for index, part in enumerate(parts):
            is_fragment = index < len(parts) - 1
            self._send_or_enqueue(
                self._response(watcher.id, fragment=is_fragment) + part, events_of
            )

    def _response(self, id: int, **fields: object) -> bytes:
        """Encode a response without events. Encoded events can be appended to the result."""
        header = self._hub.store.header_field(self._hub.notified_revision)
        response = pb.WatchResponse(watch_id=id, **fields)  # type: ignore[arg-type]
        return header + response.SerializeToString()

    def _send_or_enqueue(self, message: bytes, events_of: Watcher | None = None) -> None:
        if self._outbox or not self._send_now(message):
            self._enqueue(message, events_of)

    def _enqueue(self, message: bytes, events_of: Watcher | None) -> None:
        """Queue a message for the stream's own task to send."""
        self._outbox.append(_Queued(message, events_of))
        self._outbox_bytes += len(message)
        self._wake.set()

    def _take_merged(self) -> bytes:
        """Return the first queued response, with the same watcher's events that follow it.

        Concatenated protobuf messages parse as one, with all the events and the last header.
        """
        first = self._outbox.popleft()
        messages = [first.message]
        size = len(first.message)
        while self._outbox and first.events_of is not None:
            message, events_of = self._outbox[0]
            if events_of is not first.events_of or size + len(message) > FRAGMENT_BYTES:
                break
            self._outbox.popleft()
            messages.append(message)
            size += len(message)
        self._outbox_bytes -= size
        return b"".join(messages)


class SharedEvents:
    """New writes in a range, encoded once for all of its watchers."""

    def __init__(self, header: bytes, records: list[KeyValue]) -> None:
        self._header = header
        self._records = records
        self.size = sum([len(record.wire) for record in records])
        self._events: bytes | None = None
        self._messages: dict[int, bytes] = {}

    def message(self, watch_id: int) -> bytes:
        """Return the response for a watch ID.

        It is cached, because most streams have one watcher, and so use the same ID.
        """
        message = self._messages.get(watch_id)
        if message is None:
            if self._events is None:
                self._events = wire.events(self._records, None)
            message = b"".join((self._header, wire.watch_id_field(watch_id), self._events))
            self._messages[watch_id] = message
        return message


class Hub:
    """Passes the writes of this store member to the watchers of all its streams."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self._watchers = Watchers()  # the synced watchers, grouped by their key range
        self._stream_by_watcher: dict[Watcher, Stream] = {}  # only the synced ones
        self._open_streams: dict[Stream, None] = {}  # an ordered set
        # Writes that are not pushed to all their watchers yet, with the remaining watchers.
        self._unpublished: deque[tuple[Iterator[Watcher], list[KeyValue], SharedEvents]] = deque()
        self._is_batch_scheduled = False
        self.events = 0  # events sent to clients
        # The Raft state machine calls these after it has applied writes, and after a snapshot has
        # replaced its whole state.
        store.machine.on_writes = self.publish
        store.machine.on_replaced = self.restart

    @property
    def mvcc(self) -> Mvcc:
        """The current key space; the object is replaced when a snapshot is installed."""
        return self.store.machine.state.mvcc

    @property
    def notified_revision(self) -> int:
        """The revision up to which writes have been published."""
        return self.store.machine.notified_revision

    @property
    def watchers(self) -> int:
        """The number of watchers."""
        return sum(stream.watchers for stream in self._open_streams)

    @property
    def slow_watchers(self) -> int:
        """The number of unsynced watchers, which are still reading history."""
        return sum(stream.slow_watchers for stream in self._open_streams)

    @property
    def streams(self) -> int:
        """The number of open streams."""
        return len(self._open_streams)

    def open(self, send_now: SendNow) -> Stream:
        """Open a stream; the caller must `close` it.

        `send_now` sends a message immediately, or returns False, in which case `next` returns it.
        """
        stream = Stream(self, send_now)
        self._open_streams[stream] = None
        return stream

    def close(self, stream: Stream) -> None:
        """Remove a stream and its watchers."""
        stream.close()
        del self._open_streams[stream]

    def join(self, watcher: Watcher, stream: Stream) -> None:
        """Subscribe a synced watcher to new writes."""
        self._stream_by_watcher[watcher] = stream
        self._watchers.join(watcher)

    def leave(self, watcher: Watcher) -> None:
        """Unsubscribe a watcher."""
        if self._stream_by_watcher.pop(watcher, None) is not None:
            self._watchers.leave(watcher)

    def publish(self, records: list[KeyValue]) -> None:
        """Deliver new writes to their watchers.

        Many watchers are notified in batches, so that responses are flushed and other tasks run
        between.
        """
        for group, matched in self._watchers.match(records):
            self.events += len(matched) * len(group.watchers)
            shared = SharedEvents(self.store.header_field(self.notified_revision), matched)
            self._unpublished.append((iter(list(group.watchers)), matched, shared))
        if self._unpublished and not self._is_batch_scheduled:
            self._publish_batch()

    def _publish_batch(self) -> None:
        has_more = self._push_to_watchers(PUBLISH_BATCH)
        self._is_batch_scheduled = has_more
        if has_more:
            asyncio.get_running_loop().call_soon(self._publish_batch)

    def publish_all(self) -> None:
        """Deliver all pending writes now, so that a following progress response covers them."""
        self._push_to_watchers(sys.maxsize)

    def _push_to_watchers(self, at_most: int) -> bool:
        """Notify up to `at_most` watchers; return whether more may remain."""
        streams = self._stream_by_watcher
        remaining = at_most
        while self._unpublished:
            # `watchers` is an iterator, so each batch resumes where the previous one stopped.
            watchers, matched, shared = self._unpublished[0]
            for watcher in islice(watchers, remaining):
                remaining -= 1
                stream = streams.get(watcher)
                # Without a stream, it was cancelled, or reads these writes from the history.
                if stream is not None:
                    stream.push(watcher, matched, shared)
            if not remaining:
                return True
            self._unpublished.popleft()
        return False

    def restart(self, revision: int) -> None:
        """After a snapshot install, make all watchers read the history after a revision."""
        self.publish_all()
        for watcher in self._watchers.drain():
            self._stream_by_watcher.pop(watcher).fall_behind(watcher, revision)

    def previous(self, records: Sequence[KeyValue]) -> list[KeyValue | None]:
        """Return the version that each write replaced, or None if there is none."""
        return [self.mvcc.before(record) for record in records]

    def notify_progress(self) -> None:
        """Send progress notifications to idle watchers."""
        self.publish_all()
        for stream in self._open_streams:
            stream.notify_progress()


def _fragments(
    records: Sequence[KeyValue], previous: Sequence[KeyValue | None] | None
) -> list[bytes]:
    """Encode events in parts of at most FRAGMENT_BYTES, unless a single event is larger."""
    parts: list[list[bytes]] = []
    size = FRAGMENT_BYTES  # so that the first event starts a part
    for index, record in enumerate(records):
        event = wire.events((record,), (previous[index],) if previous else None)
        if size + len(event) > FRAGMENT_BYTES:
            parts.append([])
            size = 0
        parts[-1].append(event)
        size += len(event)
    return [b"".join(events) for events in parts]
