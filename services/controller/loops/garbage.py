"""The garbage collector controller: keeps a graph of all objects, and reconciles affected ones."""

import asyncio
import random
from collections import OrderedDict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import timedelta
from typing import Any, cast

from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Kind
from pybernetes.component.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.machinery.backoff import delay_s

from ..core.actions import Object
from ..core.garbage import garbage
from ..core.garbage.garbage import Owner
from ..core.garbage.graph import Graph, Uid
from ..discovery import DiscoveredResource, GroupResource
from .parts import Parts

ABSENT_MAX = 10_000
"""Uids known to be gone for ever: saves a call for each of their dependents."""

WORKERS_MIN = 20
"""A large owner leaves thousands behind. Source: --concurrent-gc-syncs."""

RECHECK_AFTER = timedelta(seconds=30)
"""How soon to look again at an owner that our caches have not shown yet."""

SYNC_S = 10.0
"""How long to wait for the first list of a resource before we go on without it."""

SETTLE_S = 0.1
"""After definitions have changed, how long to wait for more before we ask what there is."""

DISCOVERY_BACKOFF_MAX_S = 5.0
_NEEDED = frozenset({"list", "watch", "delete"})
_IGNORED = frozenset({("", "events"), ("events.k8s.io", "events")})
"""Short-lived by nature, many, and owned by nobody. Source: DefaultIgnoredResources."""

log = get_logger("garbage-collector")


class GarbageCollector:
    """Follows every resource that can be deleted, and deletes what nobody owns."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._graph = Graph()
        self._followed: dict[GroupResource, Informer[Kind]] = {}
        self._woken = asyncio.Event()
        self._is_joining = False
        """New kinds are being found, and put into the graph."""
        self._doubtful: dict[Uid, None] = {}
        """Objects whose owners are known from a call only."""
        parts.offered.add_handler(self._woken.set)
        self._absent: OrderedDict[Uid, None] = OrderedDict()
        self._progress = parts.client.progress
        self._progress.add(self)
        self._loop = parts.controller(
            "garbage-collector",
            observe=self._observe,
            reconcile=garbage.reconcile,
            keys=self._graph.uids,
            needs=(),
            workers_min=WORKERS_MIN,
        )

    name = "discovery"

    def left(self) -> Iterator[str]:
        """Name what has to come before everything else."""
        if not self._followed:
            yield "of all resources"
        elif self._woken.is_set() or self._is_joining:
            yield "of changed CRDs"

    async def run(self, workers: int) -> None:
        """Wait until everything is in the graph, then collect, and keep up with new kinds."""
        if not self._followed:
            await self._follow()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_up(), name="garbage-collector-kinds")
            tasks.create_task(self._loop.run(workers), name="garbage-collector")

    async def _keep_up(self) -> None:
        while True:
            await self._woken.wait()
            await asyncio.sleep(SETTLE_S)
            self._is_joining = True
            self._woken.clear()
            await self._follow()
            for uid in self._doubtful:
                self._loop.queue.add(uid)
            self._doubtful.clear()
            self._is_joining = False
            self._progress.moved()

    async def _follow(self) -> None:
        """Have in the graph what the server offers now, and nothing else."""
        offered = await self._ask_what_there_is()
        wanted = {
            which: offer.resource
            for which, offer in offered.items()
            if which not in _IGNORED and offer.verbs >= _NEEDED
        }
        for which, informer in [*self._followed.items()]:
            if which not in wanted or not self._parts.offered.has(informer.kind.resource):
                del self._followed[which]
                for obj in self._parts.caches.drop(informer.kind.resource):
                    self._changed(obj, None)
        for which, resource in wanted.items():
            if which not in self._followed:
                self._followed[which] = informer = self._parts.caches.of_resource(resource)
                informer.add_handler(cast("Any", self._changed))
        for informer in self._followed.values():
            with suppress(TimeoutError):  # of a resource that is gone again there is no list
                async with asyncio.timeout(SYNC_S):
                    await informer.synced.wait()
        self._progress.moved()

    async def _ask_what_there_is(self) -> Mapping[GroupResource, DiscoveredResource]:
        rng = random.Random()
        attempt = 0
        while True:
            try:
                return await self._parts.offered.all()
            except errors.ApiError as error:
                log.warning("discovery failed", error=error.message)
                await asyncio.sleep(
                    delay_s(attempt, initial_s=0.1, max_s=DISCOVERY_BACKOFF_MAX_S, rng=rng)
                )
                attempt += 1

    def _changed(self, old: Object | None, new: Object | None) -> None:
        for uid in self._graph.change(old, new):
            self._loop.queue.add(uid)
        if old is not None and new is None:
            for handler in self._parts.removal_handlers:
                handler(old.metadata.namespace)

    async def _observe(self, uid: Uid) -> garbage.Observed | None:
        item = self._graph.get(uid)
        if item is None:
            return None
        owners = []
        recheck = False
        for ref in item.metadata.owner_references:
            state = self._in_graph(item, ref)
            if state is None:
                state = await self._ask(item, ref)
                recheck = recheck or state is Owner.SOLID
                if state is Owner.SOLID:
                    self._doubtful[uid] = None
            owners.append(state)
        when = self._parts.clock.now() + RECHECK_AFTER if recheck else None
        return garbage.Observed(item, tuple(owners), self._graph.dependents(uid), when)

    def _in_graph(self, item: Object, ref: OwnerReference) -> Owner | None:
        """Return what our caches know of an owner; None: nothing."""
        if ref.uid in self._absent:
            return Owner.ABSENT
        owner = self._graph.get(ref.uid)
        if owner is None or owner.metadata.name != ref.name:
            return None
        if owner.metadata.namespace not in ("", item.metadata.namespace):
            return None
        return Owner.WAITING if garbage.is_waiting(owner) else Owner.SOLID

    async def _ask(self, item: Object, ref: OwnerReference) -> Owner:
        """Ask the server about an owner. One of a kind that we do not know counts as solid."""
        resource = await self._parts.offered.of_version(ref.api_version, ref.kind)
        if resource is None or (resource.namespaced and not item.metadata.namespace):
            log.debug("owner cannot be resolved", kind=ref.kind, name=ref.name)
            return Owner.SOLID
        try:
            found = await self._parts.client.get_raw(resource, ref.name, item.metadata.namespace)
        except errors.NotFound:
            found = {}
        if found.get("metadata", {}).get("uid") == ref.uid:
            return Owner.SOLID
        self._absent[ref.uid] = None
        if len(self._absent) > ABSENT_MAX:
            self._absent.popitem(last=False)
        return Owner.ABSENT
