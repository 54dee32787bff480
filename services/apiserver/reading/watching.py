"""Watches: the selected changes of a resource, and bookmarks, as a stream of batches."""

import asyncio
import random
from collections.abc import AsyncGenerator, Callable, Iterator, Mapping, Sequence

import orjson

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.scheme import ResourceType

from ..core.custom.kind import CustomResource
from ..core.watching.list_rules import check_watch
from ..core.watching.selection import Selection
from ..core.watching.watch_cache import Delivery
from ..core.writing import versions
from ..storage import paths
from ..storage.cache import Caches
from .reader import parse_version

BOOKMARK_S = 60.0
"""A watch that has nothing else to say says how far it is this often."""

WATCH_MIN_S = 1800
"""A watch without a deadline of its own ends after this long, twice this at most."""

INITIAL_PIECE = 250
"""Objects of the initial state sent at once: others get a turn in between."""

INITIAL_EVENTS_END = "k8s.io/initial-events-end"


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchOptions:
    """What a watch is asked for, besides its selection."""

    resource_version: str = ""
    match: str = ""
    continue_: str = ""
    bookmarks: bool = False
    send_initial_events: bool | None = None
    timeout_s: int = 0


@dataclass(frozen=True, slots=True)
class Bookmark:
    """Everything up to a revision has been sent."""

    revision: int
    ends_initial: bool = False

    def tree(self, resource: Resource) -> Json:
        """Return the object that says so."""
        metadata: Json = {"resourceVersion": str(self.revision)}
        if self.ends_initial:
            metadata["annotations"] = {INITIAL_EVENTS_END: "true"}
        return {"kind": resource.kind, "apiVersion": resource.api_version, "metadata": metadata}


WatchItem = Delivery | Bookmark
Batch = list[WatchItem]


class Tally:
    """How many events were told."""

    __slots__ = ("count",)

    def __init__(self) -> None:
        self.count = 0


class Watch:
    """One watch: the state it begins with, then what happens, until its deadline.

    Whoever opened it closes it.
    """

    def __init__(
        self,
        caches: Caches,
        served: ResourceType,
        selection: Selection,
        options: WatchOptions,
        after: int,
        *,
        wants_state: bool,
        length_s: float,
        tally: Tally,
    ) -> None:
        """Raises Gone if what happened after a revision is not known any more."""
        stored = versions.stored_as(served)
        self.resource = served.resource
        self.options = options
        self._caches = caches
        self._cache = caches.of(stored)
        self._after = after
        self._known = after  # the client was told that it has everything up to here
        self._tally = tally
        prefix = paths.collection(stored, selection.namespace)
        self._begins_with_state = wants_state
        self._initial = list(self._cache.select(prefix, selection)) if wants_state else []
        self._watcher = self._cache.watch(selection, after, _nobody)
        loop = asyncio.get_running_loop()
        self.deadline = loop.time() + length_s
        """By the loop's clock."""

    async def prepare(self, served: ResourceType) -> None:
        """Wait until the state that it begins with can be told, which mostly it can."""

    def beginning(self) -> Iterator[Batch]:
        """Yield the state that it begins with, in pieces, and the bookmark that ends it."""
        initial, self._initial = self._initial, []
        self._tally.count += len(initial)
        for start in range(0, len(initial), INITIAL_PIECE):
            yield [Delivery("ADDED", entry) for entry in initial[start : start + INITIAL_PIECE]]
        if self._begins_with_state and self.options.bookmarks:
            yield [Bookmark(self._after, ends_initial=True)]

    def listen(self, wake: Callable[[], None]) -> None:
        """Let `wake` be called whenever there is something to take, and once now."""
        self._watcher.wake = wake
        wake()

    def take(self) -> Sequence[WatchItem]:
        """Return what happened since the last time."""
        told = self._watcher.take()
        self._tally.count += len(told)
        if self._watcher.owes_progress:
            self._watcher.owes_progress = False
            if self._caches.revision > self._known:
                return [*told, *self._progress()]
        return told

    @property
    def is_cut(self) -> bool:
        """Whether it fell behind too far, and must end."""
        return self._watcher.is_cut

    def bookmark(self) -> Sequence[WatchItem]:
        """Return what is left to say before a pause: what happened, and how far that is."""
        return [*self.take(), *self._progress()]

    def _progress(self) -> Sequence[WatchItem]:
        if not self.options.bookmarks or self.is_cut:
            return ()
        if self._caches.revision < self._after:  # the client comes from a server that is ahead
            return ()
        self._known = self._caches.revision
        return (Bookmark(self._known),)

    def close(self) -> None:
        """Forget it."""
        self._watcher.wake = _nobody
        self._cache.unwatch(self._watcher)

    async def batches(self) -> AsyncGenerator[Sequence[WatchItem], None]:
        """Yield everything batch by batch, to one who waits after each; close at the end."""
        loop = asyncio.get_running_loop()
        woken = asyncio.Event()
        try:
            for batch in self.beginning():
                yield batch
            self.listen(woken.set)
            while True:
                try:
                    async with asyncio.timeout_at(min(self.deadline, loop.time() + BOOKMARK_S)):
                        await woken.wait()
                except TimeoutError:
                    yield self.bookmark()
                    if loop.time() >= self.deadline:
                        return
                    continue
                woken.clear()
                yield self.take()
                if self.is_cut:
                    return
        finally:
            self.close()


def _nobody() -> None:
    """Wake nobody: who opened the watch still sends its beginning, or has left."""


class Watches:
    """Watches of every resource."""

    def __init__(self, caches: Caches, rng: random.Random | None = None) -> None:
        self._caches = caches
        self._rng = rng or random.Random()
        self._tallies: dict[Resource, Tally] = {}

    @property
    def told(self) -> Mapping[Resource, int]:
        """How many events of each resource were told, to all watchers together."""
        return {resource: tally.count for resource, tally in self._tallies.items()}

    async def request_progress(self) -> int:
        """Have every watch say how far it is; return a revision that all of them reach."""
        return await self._caches.request_progress()

    async def catch_up(self) -> None:
        """Wait until everything that was written before is known."""
        await self._caches.fresh()

    async def open(
        self, served: ResourceType, selection: Selection, options: WatchOptions
    ) -> Watch:
        """Begin a watch. Raises Gone if the revision to start from is too long ago."""
        check_watch(
            match=options.match,
            continue_=options.continue_,
            send_initial_events=options.send_initial_events,
        )
        after, wants_state = await self._beginning(options)
        self._caches.check_watchable()
        if wants_state:
            stored = versions.stored_as(served)
            self._caches.unreadable.check(stored, selection.namespace, selection.name)
        length_s = options.timeout_s or WATCH_MIN_S * (1 + self._rng.random())
        make = Watch
        if isinstance(served, CustomResource) and served.definition.uses_webhook:
            from .converted_watching import ConvertedWatch

            make = ConvertedWatch
        watch = make(
            self._caches,
            served,
            selection,
            options,
            after,
            wants_state=wants_state,
            length_s=length_s,
            tally=self._tallies.setdefault(served.resource, Tally()),
        )
        await watch.prepare(served)
        return watch

    async def _beginning(self, options: WatchOptions) -> tuple[int, bool]:
        """Return after which revision to begin, and whether with the state as of then."""
        version = options.resource_version
        if version == "":
            await self._caches.fresh()
            return self._caches.revision, options.send_initial_events is not False
        if version == "0":
            return self._caches.revision, options.send_initial_events is not False
        revision = parse_version(version)
        if options.send_initial_events:
            await self._caches.reached(revision)
            return self._caches.revision, True
        return revision, False


def raw_of(told: WatchItem, served: ResourceType) -> bytes:
    """Return the JSON of what is told, as a resource serves it."""
    if isinstance(told, Bookmark):
        return orjson.dumps(told.tree(served.resource))
    return versions.json_of(told.entry, served)


def type_of(told: WatchItem) -> str:
    """Return ADDED, MODIFIED, DELETED or BOOKMARK."""
    return "BOOKMARK" if isinstance(told, Bookmark) else told.type


def frame_of(told: WatchItem, served: ResourceType) -> bytes:
    """Return the line of a JSON watch stream; that of an event is shared by all its watchers."""
    if not isinstance(told, Delivery):
        return _frame(told, raw_of(told, served))
    raw = versions.json_of(told.entry, served)
    return told.frame if raw is told.entry.raw else _frame(told, raw)


def _frame(told: WatchItem, raw: bytes) -> bytes:
    return b'{"type":"%b","object":%b}\n' % (type_of(told).encode(), raw)
