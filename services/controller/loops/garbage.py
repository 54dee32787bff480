"""The garbage collector controller: keeps a graph of all objects, and reconciles affected ones.

One informer for each deletable resource feeds the graph of owners and dependents. The informers are
shared with other controllers: a "typed" one caches whole objects of a built-in kind, and the others
only metadata. When CRDs change, informers are started and stopped to match.

An owner that is missing from the graph may just not have arrived yet, so it is read from the API
server. The decisions are in `core/garbage/garbage.py`.
"""

import asyncio
import random
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import timedelta
from typing import Any, cast

from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Kind, is_metadata_only
from pybernetes.client.raw import ApiResource
from pybernetes.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource
from pybernetes.primitives.backoff import delay_s

from ..core.actions import Object
from ..core.garbage import garbage
from ..core.garbage.garbage import Owner
from ..core.garbage.graph import Graph, Uid
from ..core.garbage.owners import Owners, can_own
from ..discovery import GroupResource
from .parts import ControllerContext

WORKERS_MIN = 20
"""Minimum workers, since an owner may have thousands of dependents.

Source: --concurrent-gc-syncs.
"""

RECHECK_AFTER = timedelta(seconds=30)
"""The requeue delay for an object whose owner is not in the caches yet."""

SYNC_TIMEOUT_S = 10.0
"""How long to wait for a resource's informer to sync before continuing without it."""

DEBOUNCE_S = 0.1
"""The debounce delay between a CRD change and the discovery refresh."""

DISCOVERY_BACKOFF_MAX_S = 5.0
_REQUIRED_VERBS = frozenset({"list", "watch", "delete"})
_IGNORED = frozenset({("", "events"), ("events.k8s.io", "events")})
"""Resources that the GC ignores: numerous, short-lived and without owners.

Source: DefaultIgnoredResources.
"""

log = get_logger("garbage-collector")


class GarbageCollector:
    """Watches every deletable resource, and deletes objects whose owners no longer exist."""

    name = "discovery"
    """The label of this object's pending work in progress reports; see `left`."""

    def __init__(self, context: ControllerContext) -> None:
        self._context = context
        self._graph = Graph()
        self._owners = Owners(self._graph)
        """Looks owners up in the graph, and remembers those that are known to be absent."""
        self._informers: dict[GroupResource, Informer[Kind]] = {}
        self._crds_changed = asyncio.Event()
        self._is_resyncing = False
        """Whether new resources are being discovered and added to the graph."""
        self._with_unconfirmed_owner: dict[Uid, None] = {}
        """Objects with an owner that is neither in the graph nor known to be absent.

        They are enqueued again after a CRD change. The dictionary serves as an ordered set.
        """
        context.discovery.add_handler(self._crds_changed.set)
        self._progress = context.client.progress
        self._progress.add(self)
        self._controller = context.controller(
            "garbage-collector",
            observe=self._observe,
            reconcile=garbage.reconcile,
            keys=self._graph.uids,
            needs=(),
            workers_min=WORKERS_MIN,
        )

    def left(self) -> Iterator[str]:
        """Yield the pending work. Each text follows `name`: "discovery of all resources"."""
        if not self._informers:
            yield "of all resources"
        elif self._crds_changed.is_set() or self._is_resyncing:
            yield "of changed CRDs"

    async def run(self, workers: int) -> None:
        """Wait for the graph to be complete, then collect garbage and track new resources."""
        if not self._informers:
            await self._update_informers()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._resync_on_crd_change(), name="garbage-collector-kinds")
            tasks.create_task(self._controller.run(workers), name="garbage-collector")

    async def _resync_on_crd_change(self) -> None:
        while True:
            await self._crds_changed.wait()
            await asyncio.sleep(DEBOUNCE_S)
            self._is_resyncing = True
            self._crds_changed.clear()
            await self._update_informers()
            for uid in self._with_unconfirmed_owner:
                self._controller.queue.add(uid)
            self._with_unconfirmed_owner.clear()
            self._is_resyncing = False
            self._progress.moved()

    async def _update_informers(self) -> None:
        """Start and stop informers so that the graph covers exactly the discovered resources.

        Kubernetes: `Sync`, `syncMonitors`, `GetDeletableResources`.
        """
        discovered = await self._discover()
        deletable = {
            group_resource: entry.resource
            for group_resource, entry in discovered.items()
            if group_resource not in _IGNORED and _REQUIRED_VERBS.issubset(entry.verbs)
        }
        superseded_objects = self._drop_informers(deletable)
        for group_resource, resource in deletable.items():
            if group_resource not in self._informers:
                informer = self._context.caches.of_resource(resource)
                self._informers[group_resource] = informer
                informer.add_handler(cast("Any", self._update_graph))
        for informer in self._informers.values():
            with suppress(TimeoutError):  # a resource that was removed again never syncs
                async with asyncio.timeout(SYNC_TIMEOUT_S):
                    await informer.synced.wait()
        # The new informer has put its own copy of each existing object into the graph. So if the
        # graph still holds the old informer's copy, the object was deleted in between.
        for obj in superseded_objects:
            if self._graph.get(obj.metadata.uid) is obj:
                self._update_graph(obj, None)
        self._progress.moved()

    def _drop_informers(self, deletable: Mapping[GroupResource, Resource]) -> list[Object]:
        """Stop the informers of resources that are gone, or have another preferred version.

        Returns the objects of the resources whose version changed. They stay in the graph until
        they are listed again: an owner that is deleted meanwhile must still find its dependents.
        """
        superseded_objects = []
        # These are the informers without a selector, of all controllers.
        for group_resource, informer in self._context.caches.unfiltered().items():
            resource = informer.kind.resource
            is_typed = not is_metadata_only(informer.kind)
            # Other controllers' typed informers stay. Their metadata informers, such as the quota
            # controller's, are checked like ours, because their CRD may be gone.
            is_ours = group_resource in self._informers
            if is_typed and not is_ours:
                continue
            is_deletable = group_resource in deletable
            has_other_version = is_deletable and deletable[group_resource] != resource
            is_superseded = has_other_version and not is_typed
            is_unneeded = is_ours and not is_deletable
            if is_unneeded or is_superseded or not self._context.discovery.has(resource):
                self._informers.pop(group_resource, None)
                for obj in self._context.caches.drop(resource):
                    if is_superseded:
                        superseded_objects.append(obj)
                    else:
                        self._update_graph(obj, None)
        return superseded_objects

    async def _discover(self) -> Mapping[GroupResource, ApiResource]:
        """Return the API server's resources, retrying until it responds."""
        rng = random.Random()
        attempt = 0
        while True:
            try:
                return await self._context.discovery.all()
            except errors.ApiError as error:
                log.warning("discovery failed", error=error.message)
                await asyncio.sleep(
                    delay_s(attempt, initial_s=0.1, max_s=DISCOVERY_BACKOFF_MAX_S, rng=rng)
                )
                attempt += 1

    def _update_graph(self, old: Object | None, new: Object | None) -> None:
        """Update the graph, and enqueue the objects that the change affects.

        Kubernetes: `processGraphChanges`.
        """
        # A new informer may add an object that the graph still has from an earlier informer. That
        # copy is removed first.
        if old is None and new is not None and (stale := self._graph.get(new.metadata.uid)):
            for uid in self._graph.change(stale, None):
                self._controller.queue.add(uid)
        for uid in self._graph.change(old, new):
            self._controller.queue.add(uid)
        if old is not None and new is None:
            self._with_unconfirmed_owner.pop(old.metadata.uid, None)
            for handler in self._context.removal_handlers:
                handler(old.metadata.namespace)

    async def _observe(self, uid: Uid) -> garbage.Observed | None:
        """Return an object with its dependents and the state of each owner.

        Kubernetes: `classifyReferences`.
        """
        item = self._graph.get(uid)
        if item is None:
            return None
        owner_states = []
        needs_recheck = False
        for ref in item.metadata.owner_references:
            state = self._owners.known(item, ref)
            if state is None:
                state = await self._live_owner_state(item, ref)
                if state is not Owner.ABSENT:
                    needs_recheck = True
                    self._with_unconfirmed_owner[uid] = None
            owner_states.append(state)
        recheck_at = self._context.clock.now() + RECHECK_AFTER if needs_recheck else None
        return garbage.Observed(item, tuple(owner_states), self._graph.dependents(uid), recheck_at)

    async def _live_owner_state(self, item: Object, ref: OwnerReference) -> Owner:
        """Get an owner's state from the API server.

        Differs: the kinds of aggregated APIs are unknown here, because they cannot be watched.

        Kubernetes: `isDangling`.
        """
        resource = await self._context.discovery.of_version(ref.api_version, ref.kind)
        if resource is None or not can_own(resource, item):
            log.debug("owner cannot be resolved", kind=ref.kind, name=ref.name)
            return Owner.UNKNOWN
        try:
            owner = await self._context.client.get_raw(resource, ref.name, item.metadata.namespace)
        except errors.NotFound:
            return self._owners.record(item, ref, live_uid=None)
        return self._owners.record(item, ref, live_uid=owner["metadata"]["uid"])
