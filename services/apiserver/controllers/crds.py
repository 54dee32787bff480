"""The CRD controller: serves the stored CRDs, accepts their names, and finalizes them.

It has two halves. A listener on the watch cache copies each CRD into the *catalogue*, from which
custom resources are served. A work queue then writes the status of a CRD whose names are not
*settled*, that is, not yet accepted and established, and empties a CRD that is being deleted.

It runs inside the API server, so that CRDs are served without a controller manager. Several API
servers may run it concurrently, because they make the same decisions.
"""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.workqueue import WorkQueue
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Conflict, NotFound
from pybernetes.machinery.resource import Json

from ..core import trees
from ..core.custom import crd_finalizer, naming
from ..core.custom.definition import DEFINITIONS, FINALIZER, Definition, Names
from ..core.custom.kind import stored_by
from ..core.served_resources import ServedResources
from ..core.watching.entry import Entry
from ..core.watching.selection import Selection
from ..core.watching.unreadable import StoredVersions
from ..core.watching.watch_cache import WatchCache
from ..storage import paths
from ..storage.cache import Caches
from ..writing.registry import Options, Registry

WORKERS = 8
"""CRDs reconciled concurrently; most of the time is spent waiting for the store."""

_OPTIONS = Options(manager="kube-apiserver")

log = get_logger("definitions")


class Definitions:
    """The CRD controller: a listener on the CRD watch cache, and a work queue."""

    def __init__(
        self, resources: ServedResources, registry: Registry, caches: Caches, clock: Clock
    ) -> None:
        self._resources = resources
        self._catalogue = resources.custom
        self._registry = registry
        self._caches = caches
        self._clock = clock
        self._crd_type = resources.find(DEFINITIONS.group, DEFINITIONS.version, DEFINITIONS.plural)
        """The resource type of CRDs themselves."""
        self._names_in_use = naming.NamesInUse()
        """Also remembers which CRDs wait for a name."""
        self.queue: WorkQueue[str] = WorkQueue()
        # The cache calls `refilled` and `changed`. These update the catalogue, which in turn calls
        # `_on_crd_change`.
        self._catalogue.listeners.append(self._on_crd_change)
        caches.listen(DEFINITIONS, self)

    def refilled(self, entries: Iterable[Entry]) -> None:
        """Replace all CRDs after the cache was refilled."""
        by_name = {entry.name: entry for entry in entries}
        for name in [name for name in self._catalogue.definitions if name not in by_name]:
            self._catalogue.remove(name)
        for entry in by_name.values():
            self._put_in_catalogue(entry.name, entry.raw, entry.revision)

    def changed(self, key: str, entry: Entry | None) -> None:
        """Handle an added, updated or deleted (None) CRD. The store's `key` ends in `/<name>`."""
        if entry is None:
            self._catalogue.remove(key.rpartition("/")[2])
        else:
            self._put_in_catalogue(entry.name, entry.raw, entry.revision)

    async def run(self) -> None:
        """Reconcile queued CRDs until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for number in range(WORKERS):
                tasks.create_task(self._work(), name=f"definitions-{number}")

    async def _work(self) -> None:
        while True:
            name = await self.queue.get()
            try:
                await self._reconcile(name)
            except Conflict, NotFound:
                pass  # the CRD changed: the cache will queue it again
            except ApiError as error:
                log.warning("reconcile failed", definition=name, why=error.message)
                self.queue.retry(name, error)
            else:
                self.queue.forget(name)
            finally:
                self.queue.done(name)

    def _put_in_catalogue(self, name: str, raw: bytes, revision: int) -> None:
        """Put a CRD into the catalogue, unless that has a newer revision of it."""
        before = self._catalogue.definitions.get(name)
        if before is not None and before.revision == revision:
            before.raw = raw  # share the cache's bytes to save memory
        elif before is None or before.revision < revision:
            self._catalogue.put(Definition(raw, revision, before))

    def _on_crd_change(self, before: Definition | None, after: Definition | None) -> None:
        """Update the names in use, and queue the CRDs that the change may affect."""
        if before is not None:
            self._names_in_use.change(before.group, before.accepted, by=-1)
        if after is not None:
            self._names_in_use.change(after.group, after.accepted, by=1)
            self._set_readable_versions(after)
            is_settled = naming.is_settled(after)
            # Record whether the CRD still waits for its names.
            self._names_in_use.settle(after, is_refused=not is_settled)
            if after.is_deleted or not is_settled:
                self.queue.add(after.name)
        if before is None:
            return
        had_names = bool(before.accepted.plural)
        has_released_names = had_names and (after is None or after.accepted != before.accepted)
        if has_released_names:  # a CRD that was refused one of them may now get it
            for name in self._names_in_use.refused(before.group):
                self.queue.add(name)
        self._invalidate_objects(before, after)
        if after is None:  # forget the deleted CRD
            self._names_in_use.settle(before, is_refused=False)  # it no longer waits for names
            self._caches.leave(stored_by(before).resource)  # removes the listener of `_finalize`
            self._caches.forget_versions(stored_by(before).resource)

    def _invalidate_objects(self, before: Definition, after: Definition | None) -> None:
        """Drop what the cache of a CRD's custom resources has derived from its old revision."""
        resource = stored_by(before).resource
        object_cache = self._caches.of(resource)
        has_spec_changed = after is None or after.changed_at != before.changed_at
        # Encoded lists are always dropped; encoded single objects only if the spec has changed.
        object_cache.forget_encodings(of_objects=has_spec_changed)
        if has_spec_changed:
            object_cache.finish_all()  # ends its watches, which would keep using the old spec

    def _set_readable_versions(self, definition: Definition) -> None:
        """Tell the caches in which versions a CRD's stored objects can be read."""
        if definition.accepted.plural:
            api_versions = [f"{definition.group}/{version.name}" for version in definition.versions]
            resource = stored_by(definition).resource
            if not self._resources.is_built_in(resource.group, resource.plural):
                versions = StoredVersions(resource.kind, api_versions)
                self._caches.use_versions(resource, versions, definition.revision)

    async def _reconcile(self, name: str) -> None:
        """Finalize a deleted CRD, or write the accepted names and conditions of any other.

        Kubernetes: `NamingConditionController`, `EstablishingController`.
        """
        definition = self._catalogue.definitions.get(name)
        if definition is None:
            return
        if definition.is_deleted:
            if FINALIZER in definition.finalizers:
                await self._finalize(definition)
            return
        if naming.is_settled(definition):
            return
        tree = definition.tree()
        used_names = self._names_in_use.of(definition.group)
        status = naming.compute_status(tree, used_names, self._clock.now())
        if status == tree.get("status"):
            return
        reserved_names = Names.of(status["acceptedNames"])
        # Reserve the names during the write, so that no other worker accepts them for its CRD.
        self._names_in_use.change(definition.group, reserved_names, by=1)
        try:
            await self._write_status_and_update_catalogue({**tree, "status": status})
        finally:
            self._names_in_use.change(definition.group, reserved_names, by=-1)

    async def _finalize(self, definition: Definition) -> None:
        """Delete a CRD's custom resources, then remove its finalizer.

        Kubernetes: `CRDFinalizer`.
        """
        stored_type = stored_by(definition)
        # A CRD that has the name of a built-in resource must not delete that resource's objects.
        if self._resources.is_built_in(definition.group, definition.names.plural):
            return await self._remove_finalizer(definition, crd_finalizer.OVERLAPS)
        if not definition.is_true("Established"):
            return await self._remove_finalizer(definition, crd_finalizer.NEVER_ESTABLISHED)
        await self._caches.catch_up()
        object_cache = self._caches.of(stored_type.resource)
        # Stored objects that cannot be decoded block the deletion of the CRD.
        unreadable = self._caches.unreadable.of(stored_type.resource)
        if not len(object_cache) and not unreadable:
            return await self._remove_finalizer(definition, crd_finalizer.DONE)
        await self._set_condition(
            definition,
            crd_finalizer.blocked(unreadable) if unreadable else crd_finalizer.IN_PROGRESS,
        )
        # The CRD is queued again when its last object is gone, and then loses its finalizer.
        self._caches.listen(
            stored_type.resource,
            _EmptyListener(object_cache, partial(self.queue.add, definition.name)),
        )
        for entry in list(object_cache.select(paths.prefix(stored_type.resource), Selection())):
            if entry.key not in unreadable and "deletionTimestamp" not in entry.tree()["metadata"]:
                await self._registry.delete_if_exists(stored_type, entry.namespace, entry.name, {})
        # This raises while objects are unreadable, so the CRD is retried until they are repaired.
        self._caches.unreadable.check(stored_type.resource, "")

    async def _set_condition(
        self, definition: Definition, condition: crd_finalizer.ConditionText
    ) -> None:
        tree = definition.tree()
        status = crd_finalizer.with_terminating(tree["status"], condition, self._clock.now())
        if status != tree["status"]:
            await self._write_status_and_update_catalogue({**tree, "status": status})

    async def _remove_finalizer(
        self, definition: Definition, condition: crd_finalizer.ConditionText
    ) -> None:
        tree = crd_finalizer.without_finalizer(definition.tree())
        tree["status"] = crd_finalizer.with_terminating(
            tree["status"], condition, self._clock.now()
        )
        await self._write_status(tree)

    async def _write_status_and_update_catalogue(self, tree: Json) -> None:
        """The catalogue does not wait for the watch: the next decision may depend on the status."""
        raw = await self._write_status(tree)
        revision = int(trees.text_at(orjson.loads(raw), "metadata.resourceVersion"))
        if revision > self._caches.revision:  # otherwise the cache has delivered this write
            self._put_in_catalogue(trees.name_of(tree), raw, revision)

    async def _write_status(self, tree: Json) -> bytes:
        written = await self._registry.update(
            self._crd_type, "", trees.name_of(tree), tree, _OPTIONS, subresource="status"
        )
        return written.raw


class _EmptyListener:
    """A cache listener that calls back when a resource has no objects left."""

    def __init__(self, objects: WatchCache, when_empty: Callable[[], None]) -> None:
        self._objects = objects
        self._when_empty = when_empty

    def refilled(self, entries: Iterable[Entry]) -> None:
        """Call back if the refilled cache is empty."""
        if next(iter(entries), None) is None:
            self._when_empty()

    def changed(self, key: str, entry: Entry | None) -> None:
        """Call back when the last object is deleted."""
        if entry is None and len(self._objects) <= 1:  # the cache applies the change after this
            self._when_empty()
