"""Wires up the storage version migrator, whose decisions are in `core/storage/migration.py`.

A queue key is the group and plural of a resource, whose StorageVersionMigrations run one at a time.
Rewriting all objects takes long, so a `Rewriter` does it in a background task. When it has progress
to report, it enqueues the key, and the next reconcile sees its state.
"""

import asyncio
from collections.abc import Iterator
from contextlib import aclosing

from pybernetes.api.apiextensions_v1 import CustomResourceDefinition
from pybernetes.api.storagemigration_v1 import StorageVersionMigration
from pybernetes.client.raw import ApiResource
from pybernetes.component.rpc.progress import Blocked
from pybernetes.machinery import errors
from pybernetes.primitives.dataclass import dataclass

from ...caches import metadata_type
from ...core.storage import migration
from ...discovery import GroupResource
from ..parts import ControllerContext, on_change
from .rewriting import Rewriter


@dataclass(frozen=True, slots=True)
class _RewriteTask:
    """A Rewriter that runs in the background."""

    migration_uid: str
    rewriter: Rewriter
    task: asyncio.Task[None]


class Migrator:
    """Reconciles the migrations of each resource, and runs a Rewriter for the current one."""

    name = "storage-version-migrator"

    def __init__(self, context: ControllerContext) -> None:
        self._context = context
        migrations = context.caches.of(StorageVersionMigration)
        self._migrations = migrations
        migrations.add_index("resource", lambda obj: ("/".join(_resource_of(obj)),))
        self._rewrites: dict[GroupResource, _RewriteTask] = {}
        self._awaiting_discovery: set[GroupResource] = set()
        """The resources to enqueue when API discovery next changes."""
        self._task_group: asyncio.TaskGroup | None = None
        """The parent of the Rewriters' tasks; set by `run`."""
        self._controller = context.controller(
            self.name,
            observe=self._sync_rewriter_and_observe,
            reconcile=migration.reconcile,
            keys=lambda: map(_resource_of, migrations.list()),
            needs=(migrations,),
        )
        migrations.add_handler(on_change(lambda obj: self._controller.queue.add(_resource_of(obj))))
        context.discovery.add_handler(self._on_discovery_change)
        context.client.progress.add(self)

    def left(self) -> Iterator[str]:
        """Describe the work that is left, for clients that wait until the cluster is idle."""
        for (group, plural), rewrite in self._rewrites.items():
            name = errors.qualified(group, plural)
            if error := rewrite.rewriter.state.error:
                yield Blocked(f"{name} ({error})")
            else:
                yield name

    async def run(self, workers: int) -> None:
        """Run until cancelled."""
        try:
            async with asyncio.TaskGroup() as task_group:
                self._task_group = task_group
                await self._controller.run(workers)
        finally:
            self._rewrites.clear()

    async def _sync_rewriter_and_observe(
        self, group_resource: GroupResource
    ) -> migration.Observed | None:
        """Start or stop the resource's Rewriter, then observe its current migration, if any.

        The current migration is the running one, or else the oldest that waits.
        """
        current = migration.pick(self._migrations.by_index("resource", "/".join(group_resource)))
        if current is not None and migration.is_rewriting(current):
            progress = self._ensure_rewriter(group_resource, current).state
        else:
            self._stop_rewriter(group_resource)
            progress = migration.RewriteProgress()
        if current is None:
            return None
        return await self._observe(group_resource, current, progress)

    def _ensure_rewriter(
        self, group_resource: GroupResource, current: StorageVersionMigration
    ) -> Rewriter:
        """Return the migration's Rewriter. A new one replaces that of any other migration."""
        existing = self._rewrites.get(group_resource)
        if existing is not None and existing.migration_uid == current.metadata.uid:
            return existing.rewriter
        self._stop_rewriter(group_resource)
        rewriter = Rewriter(
            self._context,
            group_resource,
            int(current.status.resource_version),
            on_progress=lambda: self._controller.queue.add(group_resource),
        )
        _, plural = group_resource
        assert self._task_group is not None, "reconciles happen only within `run`"
        task = self._task_group.create_task(rewriter.run(), name=f"migration-{plural}")
        self._rewrites[group_resource] = _RewriteTask(current.metadata.uid, rewriter, task)
        return rewriter

    def _stop_rewriter(self, group_resource: GroupResource) -> None:
        if rewrite := self._rewrites.pop(group_resource, None):
            rewrite.task.cancel()

    async def _observe(
        self,
        group_resource: GroupResource,
        current: StorageVersionMigration,
        progress: migration.RewriteProgress,
    ) -> migration.Observed:
        # The resource may appear in discovery while the requests below are in flight. If it were
        # added only after them, `_on_discovery_change` would already have run without it.
        self._awaiting_discovery.add(group_resource)
        discovered = (await self._context.discovery.all()).get(group_resource)
        crd = await self._get_crd(group_resource)
        latest_resource_version = ""
        if discovered is not None:
            self._awaiting_discovery.discard(group_resource)
            if not current.status.resource_version:
                # Read this after the CRD, so that it covers all writes before the CRD last changed.
                latest_resource_version = await self._latest_resource_version(discovered)
        return migration.Observed(
            migration=current,
            crd=crd,
            resource=None if discovered is None else discovered.resource,
            latest_resource_version=latest_resource_version,
            progress=progress,
            now=self._context.clock.now(),
        )

    async def _get_crd(self, group_resource: GroupResource) -> CustomResourceDefinition | None:
        """Return the resource's CRD, whose name is `plural.group`; None if it has none."""
        try:
            return await self._context.client.get(
                CustomResourceDefinition, errors.qualified(*group_resource)
            )
        except errors.NotFound:
            return None

    async def _latest_resource_version(self, discovered: ApiResource) -> str:
        """Return a resource's current resourceVersion; "" if it lacks a required verb.

        Kubernetes: `getLatestResourceVersion`.
        """
        if not set(migration.VERBS).issubset(discovered.verbs):
            return ""
        kind = metadata_type(discovered.resource)
        async with aclosing(self._context.client.pages(kind, limit=1)) as pages:
            return (await anext(pages)).resource_version

    def _on_discovery_change(self) -> None:
        while self._awaiting_discovery:
            self._controller.queue.add(self._awaiting_discovery.pop())


def _resource_of(obj: StorageVersionMigration) -> GroupResource:
    return obj.spec.resource.group, obj.spec.resource.resource
