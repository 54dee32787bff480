"""Opens watches: finds the start revision and the kind of watch that a resource needs.

Watches are served from caches, which may lag behind the store.
"""

import random
from collections.abc import Collection, Mapping

from pybernetes.machinery.resource import Resource
from pybernetes.schema.scheme import ResourceType

from ..core.custom.kind import CustomResource
from ..core.watching.list_rules import check_watch
from ..core.watching.selection import Selection
from ..core.writing import versions
from ..storage.cache import CONSISTENT_READ_TIMEOUT_S, Caches
from ..storage.coordination import Worker
from ..storage.unreadable import GroupResource
from .reader import parse_version
from .watching import EventCounter, Watch, WatchOptions

WATCH_MIN_S = 1800
"""Minimum watch timeout: a watch without a timeout lasts a random 1 to 2 times this long."""


class Watches:
    """Opens watches on any resource."""

    def __init__(self, caches: Caches, worker: Worker, rng: random.Random | None = None) -> None:
        self._worker = worker
        self._caches = caches
        self._rng = rng or random.Random()
        self._counters: dict[Resource, EventCounter] = {}

    @property
    def event_counts(self) -> Mapping[Resource, int]:
        """The number of events sent to all watchers, by resource."""
        return {resource: counter.count for resource, counter in self._counters.items()}

    def forget(self, deleted: Collection[GroupResource]) -> None:
        """Drop the counters of deleted resources, each given as (group, plural)."""
        for resource in list(self._counters):
            if (resource.group, resource.plural) in deleted:
                del self._counters[resource]

    async def request_progress(self) -> int:
        """Request a bookmark on every watch; return a revision that all of them will reach."""
        revision = await self._caches.catch_up()
        await self._worker.send_bookmarks(revision)
        return revision

    async def catch_up(self) -> None:
        """Wait until the caches contain all earlier writes."""
        await self._caches.catch_up()

    async def open(
        self, served: ResourceType, selection: Selection, options: WatchOptions
    ) -> Watch:
        """Open a watch. Raises Gone if the start revision is too old."""
        check_watch(
            match=options.match,
            continue_=options.continue_,
            send_initial_events=options.send_initial_events,
        )
        start_revision, sends_initial_events = await self._start_point(options)
        self._caches.check_watchable()
        if sends_initial_events:
            # Fail if the initial events would omit a stored object that cannot be read.
            stored = versions.stored_as(served)
            self._caches.unreadable.check(stored, selection.namespace, selection.name)
        duration_s = options.timeout_s or WATCH_MIN_S * (1 + self._rng.random())
        watch_class: type[Watch] = Watch
        if isinstance(served, CustomResource) and served.definition.uses_webhook:
            from .converted_watching import ConvertedWatch

            watch_class = ConvertedWatch
        watch = watch_class(
            self._caches,
            served,
            selection,
            options,
            start_revision,
            sends_initial_events=sends_initial_events,
            duration_s=duration_s,
            event_counter=self._counters.setdefault(served.resource, EventCounter()),
        )
        await watch.prepare()  # a ConvertedWatch converts its initial objects here
        return watch

    async def _start_point(self, options: WatchOptions) -> tuple[int, bool]:
        """Return the start revision, and whether to send initial events."""
        version = options.resource_version
        if version == "":
            return await self._start_at_newest(options)
        if version == "0":  # the client accepts any state; initial events are the default
            return self._caches.revision, options.send_initial_events is not False
        revision = parse_version(version)
        if options.send_initial_events:
            await self._caches.require_revision(revision)
            return self._caches.revision, True
        return revision, False

    async def _start_at_newest(self, options: WatchOptions) -> tuple[int, bool]:
        """Like `_start_point`, for a watch without a resourceVersion.

        If the caches do not catch up in time, a plain watch starts from their older state, as in
        Kubernetes without WatchList. A watch that gets the initial-events-end bookmark fails
        instead (`catch_up` raises), because that bookmark promises a current state.
        """
        if options.send_initial_events is False:
            return max(await self._caches.barrier.revision(), self._caches.revision), False
        if options.send_initial_events or options.bookmarks:
            return await self._caches.catch_up(), True
        revision = await self._caches.barrier.revision()
        # The result is ignored: the watch starts even after a timeout.
        await self._caches.wait_for(revision, CONSISTENT_READ_TIMEOUT_S)
        return self._caches.revision, True
