"""Informers: caches of whole collections, kept current by list and watch.

Each collection has one task. It lists and watches, applies the responses to the cache and to its
indexes, and calls the handlers. While the server is unavailable, the caches keep their contents and
the tasks retry forever. A cache is therefore always a consistent snapshot, but may be stale.
`client.watches` reports one that has been cut off for long.

`reflector` decides whether to list or to watch next, and turns responses into changes. Each cache
is registered with `client.progress`, so that others can wait until it has reached a revision.
"""

import asyncio
import builtins
import random
from collections.abc import Awaitable, Callable, Iterable
from contextlib import aclosing
from typing import Any

from pybernetes.component.stale_watches import WatchState
from pybernetes.logs import get_logger
from pybernetes.machinery import errors, releases
from pybernetes.primitives.backoff import delay_s

from .kinds import Key, Kind, key_of
from .objects import Listed, ObjectsClient
from .reflector import Change, Cursor, List, Reflector
from .sharing import CacheDecoder

BACKOFF_INITIAL_S = 0.1
BACKOFF_MAX_S = 2.0
"""The longest backoff after failed requests: a restarted server is found within 2 s."""

type Handler[T: Kind] = Callable[[T | None, T | None], None]

log = get_logger("informer")


async def list_and_watch(
    cursor: Cursor,
    state: WatchState,
    request: Callable[[], Awaitable[bool]],
    report: Callable[[errors.ApiError], None],
    rng: random.Random,
) -> None:
    """Make the cursor's next request until cancelled, with backoff.

    `request` advances the cursor, and returns whether it received anything. It tells
    `state` of the data and of an opened watch.
    """
    while True:
        try:
            has_received = await request()
            state.record_end()
            if has_received:
                continue
            cursor.failed(error=None)  # a watch that ends without any event also causes a backoff
        except errors.ApiError as error:
            if isinstance(error, errors.NotFound):  # a missing collection has no changes to miss
                state.record_data()
            state.record_end(error.message)
            cursor.failed(error)
            report(error)
        await asyncio.sleep(
            delay_s(cursor.failures - 1, initial_s=BACKOFF_INITIAL_S, max_s=BACKOFF_MAX_S, rng=rng)
        )


class Informer[T: Kind]:
    """A cache of one collection, kept current by list and watch.

    Get one from `Informers.of`. Its objects are frozen, shared and may be stale.
    """

    def __init__(
        self,
        client: ObjectsClient,
        kind: type[T],
        *,
        namespace: str = "",
        label_selector: str = "",
        field_selector: str = "",
        managed_fields: bool = True,
        rng: random.Random,
    ) -> None:
        self.kind = kind
        self.synced = asyncio.Event()
        """Set once the cache holds its first full list and its handlers have been called."""
        self.is_dropped = False
        """Whether `Informers.drop` has stopped it for good."""
        self._client = client
        self._namespace = namespace
        self._label_selector = label_selector
        self._field_selector = field_selector
        self._rng = rng
        self._reflector: Reflector[T] = Reflector()
        self._watch_state = WatchState(kind.resource.plural)
        self._decoder = CacheDecoder(kind, managed_fields=managed_fields)
        self._handlers: list[Handler[T]] = []
        self._index_functions: dict[str, Callable[[T], Iterable[str]]] = {}
        self._indexes: dict[str, dict[str, dict[Key, T]]] = {}
        """The objects by index name, then by index value, then by key."""
        self.add_index("namespace", lambda obj: (obj.metadata.namespace,))

    @property
    def name(self) -> str:
        """The display name."""
        return f"cache of {self.kind.resource.plural}"

    @property
    def revision(self) -> int:
        """The newest revision that this cache reflects; 0 before the first list."""
        return self._reflector.revision

    def get(self, namespace: str, name: str) -> T | None:
        """Return a cached object, or None. The namespace of a cluster-scoped object is empty."""
        return self._reflector.items.get((namespace, name))

    def list(self, namespace: str = "") -> builtins.list[T]:
        """Return all cached objects, or only those in `namespace`."""
        if namespace:
            return self.by_index("namespace", namespace)
        return [*self._reflector.items.values()]

    def by_index(self, index: str, value: str) -> builtins.list[T]:
        """Return the objects that `index` lists under `value`; see `add_index`."""
        return [*self._indexes[index].get(value, {}).values()]

    def add_index(self, name: str, values_of: Callable[[T], Iterable[str]]) -> None:
        """Add an index for `by_index`. Raises ValueError if `name` is taken.

        `values_of` returns the index values of an object, and must be pure.
        """
        if name in self._index_functions:
            raise ValueError(f"index {name!r} exists")
        self._index_functions[name] = values_of
        self._indexes[name] = {}
        for obj in self._reflector.items.values():
            self._add_to_index(name, key_of(obj), obj)

    def add_handler(self, handler: Handler[T]) -> None:
        """Call `handler(old, new)` on the event loop after every change to the cache.

        `old` is None for an addition, `new` for a deletion. Objects already in the cache are
        reported as additions at once. A handler must not block; one that raises crashes the
        process.
        """
        self._handlers.append(handler)
        for obj in self.list():
            handler(None, obj)

    async def run(self) -> None:
        """List and watch until cancelled."""
        state = self._watch_state
        with self._client.watches.tracking(state):
            await list_and_watch(
                self._reflector, state, self._list_or_watch, self._report, self._rng
            )

    async def _list_or_watch(self) -> bool:
        """Make the Reflector's next list or watch request; return whether it delivered anything."""
        request = self._reflector.next_request()
        if isinstance(request, List):
            response = await self._client.list(
                self.kind,
                self._namespace,
                label_selector=self._label_selector,
                field_selector=self._field_selector,
                decode=self._decoder.decode,
            )
            await self._listed(response)
            self._watch_state.record_data()
            self._client.progress.moved()
            if not self.synced.is_set():
                self.synced.set()
                log.debug("cache synced", resource=self.kind.resource.plural)
            return True
        events = self._client.watch(
            self.kind,
            self._namespace,
            resource_version=request.resource_version,
            label_selector=self._label_selector,
            field_selector=self._field_selector,
            decode=self._decoder.decode,
            on_open=self._watch_state.record_open,
        )
        has_received = False
        async with aclosing(events):
            async for event in events:
                has_received = True
                self._watch_state.record_data()
                for change in self._reflector.event(event):
                    self._apply(change)
                # The decoder needs the cache's size: in a large cache, objects share equal parts.
                self._decoder.object_count = len(self._reflector.items)
                self._client.progress.moved()
        return has_received

    async def _listed(self, response: Listed[T]) -> None:
        """Apply a full list without yielding to other tasks. A subclass may yield in between."""
        for change in self._reflector.listed(response):
            self._apply(change)

    def _apply(self, change: Change[T]) -> None:
        obj = change.new or change.old
        assert obj is not None
        key = key_of(obj)  # shared by all indexes
        for name in self._indexes:
            if change.old is not None:
                self._remove_from_index(name, key, change.old)
            if change.new is not None:
                self._add_to_index(name, key, change.new)
        for handler in self._handlers:
            handler(change.old, change.new)

    def _add_to_index(self, name: str, key: Key, obj: T) -> None:
        for value in self._index_functions[name](obj):
            self._indexes[name].setdefault(value, {})[key] = obj

    def _remove_from_index(self, name: str, key: Key, obj: T) -> None:
        index = self._indexes[name]
        for value in self._index_functions[name](obj):
            bucket = index.get(value)
            if bucket is not None:
                bucket.pop(key, None)
                if not bucket:
                    del index[value]

    def _report(self, error: errors.ApiError) -> None:
        """Log an outage once, and every other error each time."""
        is_outage = isinstance(error, errors.Unavailable | errors.Timeout)
        if is_outage and self._reflector.failures > 1:
            return
        log.info(
            "cache watch interrupted",
            resource=self.kind.resource.plural,
            reason=error.reason,
            message=error.message,
        )


class Informers:
    """An informer factory: one shared informer for each collection that a service watches."""

    def __init__(
        self,
        client: ObjectsClient,
        tasks: asyncio.TaskGroup,
        *,
        managed_fields: bool = True,
        rng: random.Random | None = None,
        release: releases.Release = releases.NEWEST,
    ) -> None:
        """Create a factory whose informers run in `tasks`.

        With `managed_fields=False`, cached objects omit `managedFields`, which saves memory. The
        cache of a resource that the Kubernetes version `release` lacks is always empty, and makes
        no requests.
        """
        self._client = client
        self._task_group = tasks
        self._managed_fields = managed_fields
        self._rng = rng or random.Random()
        self._release = release
        self._has_started = False
        self._task_by_informer: dict[Informer[Any], asyncio.Task[None]] = {}
        self._by_collection: dict[tuple[type[Kind], str, str, str], Informer[Any]] = {}
        """The informers by kind, namespace, label selector and field selector."""

    def of[T: Kind](
        self,
        kind: type[T],
        *,
        field_selector: str = "",
        label_selector: str = "",
        namespace: str = "",
    ) -> Informer[T]:
        """Return the informer of a collection; equal arguments share one informer.

        An empty `namespace` means all namespaces. After `start`, a new informer starts at once.
        """
        collection = (kind, namespace, label_selector, field_selector)
        informer = self._by_collection.get(collection)
        if informer is None:
            informer = Informer(
                self._client,
                kind,
                namespace=namespace,
                label_selector=label_selector,
                field_selector=field_selector,
                managed_fields=self._managed_fields,
                rng=self._rng,
            )
            self._by_collection[collection] = informer
            self._client.progress.follow(informer)
            if self._has_started:
                self._start_informer(informer)
        return informer

    def start(self) -> None:
        """Start all informers, including those that are requested later."""
        if not self._has_started:
            self._has_started = True
            for informer in self._by_collection.values():
                self._start_informer(informer)

    def stop(self) -> None:
        """Stop every informer; the caches keep their contents."""
        for task in self._task_by_informer.values():
            task.cancel()
        self._task_by_informer.clear()

    def drop(self, informer: Informer[Any]) -> None:
        """Stop one informer, whose collection no longer exists."""
        self._by_collection = {
            collection: cached_informer
            for collection, cached_informer in self._by_collection.items()
            if cached_informer is not informer
        }
        informer.is_dropped = True
        self._client.progress.leave(informer)
        task = self._task_by_informer.pop(informer, None)
        if task is not None:
            task.cancel()

    async def wait_synced(self, timeout_s: float | None = 60) -> None:
        """Wait until every cache holds its first list. Raises TimeoutError after `timeout_s`."""
        async with asyncio.timeout(timeout_s):
            for informer in [*self._by_collection.values()]:
                await informer.synced.wait()

    def _start_informer(self, informer: Informer[Any]) -> None:
        resource = informer.kind.resource
        if self._release.serves(resource.group, resource.plural):
            name = f"informer-{resource.plural}"
            self._task_by_informer[informer] = self._task_group.create_task(
                informer.run(), name=name
            )
        else:
            self._client.progress.leave(informer)
            informer.synced.set()
