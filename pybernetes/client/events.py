"""The event recorder: creates Kubernetes Events about objects.

Recording never waits and never fails. Events go through a bounded queue; when it is full, the
oldest is dropped and counted. A repeated event (same object, reason and message) increments the
count of the existing one. Events that differ only in their message are aggregated after a few, and
each object is rate-limited. Events are best effort: a crash loses the unsent ones. Source:
client-go tools/record (event.go, events_cache.go).
"""

import asyncio
import random
from collections import OrderedDict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from itertools import islice

from pybernetes.api.core_v1 import Event
from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.logs import get_logger
from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.backoff import delay_s
from pybernetes.primitives.dataclass import dataclass

from .event_limits import EventAggregator, SpamFilter
from .kinds import Kind
from .objects import ObjectsClient

PROGRESS_PREFIX = "events of "
"""How a component's report of its pending work begins, if that work is an unsent event."""
PENDING_MAX = 1_000
"""Unsent events kept while the server is unavailable: about a megabyte."""

KNOWN_MAX = 4_096
"""How many sent Events are remembered to count repeats. Source: client-go maxLruCacheEntries."""
EXPIRE_EVERY = timedelta(minutes=1)
"""How often old entries are removed from the aggregator and the spam filter."""

ATTEMPTS_MAX = 12
"""Maximum send attempts per event. Source: client-go maxTriesPerEvent."""

RETRY_INITIAL_S = 0.2
RETRY_MAX_S = 10.0
MESSAGE_CHARACTERS_MAX = 1_024
"""Maximum message length. Source: Kubernetes' event validation."""

COMBINED_PREFIX = "(combined from similar events): "

log = get_logger("events")


@dataclass(frozen=True, slots=True)
class _EventKey:
    """The deduplication key of an Event."""

    api_version: str
    kind: str
    namespace: str
    name: str
    uid: str
    type: str
    reason: str
    message: str
    field_path: str
    component: str


@dataclass(slots=True)
class _Occurrences:
    """The unsent occurrences of one Event."""

    resource_version: str
    message: str
    first_at: datetime
    last_at: datetime
    annotations: Mapping[str, str]
    count: int = 1
    name: str = ""
    """The name of the Event to create; fixed across retries so that none creates a duplicate."""


@dataclass(slots=True)
class _SentEvent:
    """An Event that was sent to the server."""

    name: str
    count: int
    first_at: datetime


class EventRecorder:
    """Writes core/v1 Events from one component; `run` must be running for them to be sent."""

    def __init__(
        self,
        client: ObjectsClient,
        *,
        component: str,
        clock: Clock,
        ids: Ids,
        host: str = "",
        rng: random.Random | None = None,
        pending_max: int = PENDING_MAX,
        batch_max: int = 1,
    ) -> None:
        self.dropped = 0
        """Events lost because the queue was full or the server rejected them."""
        self._client = client
        self._component = component
        self._host = host
        self._pending_max = pending_max
        self._batch_max = batch_max
        self._clock = clock
        self._ids = ids
        self._rng = rng or random.Random()
        self._pending: OrderedDict[_EventKey, _Occurrences] = OrderedDict()
        self._sent_by_key_hash: OrderedDict[int, _SentEvent] = OrderedDict()
        """A hash takes far less memory than the strings of an `_EventKey`."""
        self._aggregator = EventAggregator()
        self._spam_filter = SpamFilter()
        self._last_cleanup_at = clock.now()
        self._sending: tuple[_EventKey, ...] = ()
        self._has_pending = asyncio.Event()
        self._idle = asyncio.Event()
        self._idle.set()
        # Registering here makes `settle` wait for our unsent events.
        self._progress = client.progress
        self._progress.add(self)

    @property
    def name(self) -> str:
        """The name under which `settle` reports this recorder's pending work."""
        return f"{PROGRESS_PREFIX}{self._component}"

    def left(self) -> Iterator[str]:
        """Describe the events that are not sent yet."""
        for event_key in (*self._sending, *self._pending):
            yield f"{event_key.reason} of {event_key.namespace}/{event_key.name}"

    def event(
        self,
        obj: Kind,
        type_: str,
        reason: str,
        message: str,
        *,
        field_path: str = "",
        component: str = "",
        annotations: Mapping[str, str] = {},
        topic: str = "",
    ) -> None:
        """Record that something happened to `obj`; `type_` is `Normal` or `Warning`.

        `field_path` names a part of the object, such as `spec.containers{web}`. `component`
        overrides the recorder's source component. Events with the same `topic` update one Event,
        which shows the latest message.
        """
        meta = obj.metadata
        now = self._clock.now()
        if now - self._last_cleanup_at > EXPIRE_EVERY:
            self._expire(now)
        object_key = (
            obj.resource.api_version,
            obj.resource.kind,
            meta.namespace,
            meta.name,
            meta.uid,
        )
        message = message[:MESSAGE_CHARACTERS_MAX]
        key_message = topic or message
        if self._aggregator.should_aggregate((*object_key, type_, reason), key_message, now):
            key_message = COMBINED_PREFIX  # all aggregated events count as repeats of one Event
            message = f"{COMBINED_PREFIX}{message}"[:MESSAGE_CHARACTERS_MAX]
        if not self._spam_filter.take_token((*object_key, type_), now):
            return
        event_key = _EventKey(
            *object_key,
            type=type_,
            reason=reason,
            message=key_message,
            field_path=field_path,
            component=component or self._component,
        )
        occurrences = self._pending.get(event_key)
        if occurrences is not None:
            occurrences.last_at = now
            occurrences.message = message
            occurrences.count += 1
            return
        if len(self._pending) >= self._pending_max:
            self._pending.popitem(last=False)
            self.dropped += 1
        self._pending[event_key] = _Occurrences(
            meta.resource_version, message, first_at=now, last_at=now, annotations=annotations
        )
        self._has_pending.set()
        self._idle.clear()

    async def run(self) -> None:
        """Send recorded events until cancelled."""
        while True:
            while not self._pending:
                self._has_pending.clear()
                self._idle.set()
                self._progress.moved()
                await self._has_pending.wait()
            self._sending = self._next_batch()
            async with asyncio.TaskGroup() as tasks:
                for event_key in self._sending:
                    tasks.create_task(
                        self._send_with_retries(event_key, self._pending.pop(event_key))
                    )
            self._sending = ()

    def _next_batch(self) -> tuple[_EventKey, ...]:
        """Return the events to send concurrently.

        A batch has at most one event per object, so that each object's events arrive in order.
        """
        by_object: dict[str, _EventKey] = {}
        for event_key in islice(self._pending, self._batch_max):
            by_object.setdefault(event_key.uid, event_key)
        return tuple(by_object.values())

    async def flushed(self) -> None:
        """Wait until every recorded event has been sent or dropped."""
        await self._idle.wait()

    def _expire(self, now: datetime) -> None:
        """Remove old aggregation and rate-limit state, which is mostly about deleted objects."""
        self._last_cleanup_at = now
        self._aggregator.expire(now)
        self._spam_filter.expire(now)

    async def _send_with_retries(self, event_key: _EventKey, occurrences: _Occurrences) -> None:
        for attempt in range(ATTEMPTS_MAX):
            try:
                await self._patch_or_create(event_key, occurrences)
            except errors.Unavailable, errors.Timeout, errors.TooManyRequests:
                await asyncio.sleep(
                    delay_s(attempt, initial_s=RETRY_INITIAL_S, max_s=RETRY_MAX_S, rng=self._rng)
                )
            except errors.ApiError as error:
                # For example, the namespace is terminating, or RBAC denies the write.
                log.debug("event rejected", reason=event_key.reason, message=error.message)
                break
            else:
                return
        self.dropped += 1

    async def _patch_or_create(self, event_key: _EventKey, occurrences: _Occurrences) -> None:
        """Add to the count of the key's existing Event, or else create one."""
        key_hash = hash(event_key)
        sent = self._sent_by_key_hash.get(key_hash)
        if sent is not None:
            # Mark it as recently used before awaiting, or a concurrent write might evict it.
            self._sent_by_key_hash.move_to_end(key_hash)
            patch = {
                "count": sent.count + occurrences.count,
                "lastTimestamp": timestamps.format(occurrences.last_at),
                "message": occurrences.message,
            }
            try:
                await self._client.patch(Event, sent.name, patch, _event_namespace(event_key))
            except errors.NotFound:  # the Event has expired: recreate it below, with its history
                self._sent_by_key_hash.pop(key_hash, None)
                occurrences.name = sent.name
                occurrences.first_at = sent.first_at
                occurrences.count += sent.count
            else:
                sent.count += occurrences.count
                return
        occurrences.name = occurrences.name or f"{event_key.name}.{self._ids.suffix(16)}"
        # An earlier attempt, whose response was lost, may have created the Event.
        with suppress(errors.AlreadyExists):
            await self._client.create(
                Event, self._build_event(event_key, occurrences), _event_namespace(event_key)
            )
        self._sent_by_key_hash[key_hash] = _SentEvent(
            occurrences.name, occurrences.count, occurrences.first_at
        )
        if len(self._sent_by_key_hash) > KNOWN_MAX:
            self._sent_by_key_hash.popitem(last=False)

    def _build_event(self, event_key: _EventKey, occurrences: _Occurrences) -> Json:
        involved = {
            "apiVersion": event_key.api_version,
            "kind": event_key.kind,
            "namespace": event_key.namespace,
            "name": event_key.name,
            "uid": event_key.uid,
            "resourceVersion": occurrences.resource_version,
            "fieldPath": event_key.field_path,
        }
        source = {"component": event_key.component, "host": self._host}
        meta: Json = {"name": occurrences.name, "namespace": _event_namespace(event_key)}
        if occurrences.annotations:
            meta["annotations"] = dict(occurrences.annotations)
        return {
            "metadata": meta,
            "involvedObject": {key: value for key, value in involved.items() if value},
            "type": event_key.type,
            "reason": event_key.reason,
            "message": occurrences.message,
            "source": {key: value for key, value in source.items() if value},
            "reportingComponent": event_key.component,
            "reportingInstance": self._host,
            "firstTimestamp": timestamps.format(occurrences.first_at),
            "lastTimestamp": timestamps.format(occurrences.last_at),
            "count": occurrences.count,
        }


def _event_namespace(event_key: _EventKey) -> str:
    """Return the Event's namespace: the object's, or `default` for a cluster-scoped one."""
    return event_key.namespace or "default"
