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
from pybernetes.tasks import TaskGroup

from ...caches import metadata_type
from ...core.storage import migration
from ...discovery import GroupResource
from ..parts import ControllerContext, on_change
from .rewriting import Rewriter


@dataclass(frozen=True, slots=True)
class _Running:
    """A Rewriter's background task, and the uid of the migration that it works for."""

    uid: str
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
        self._running: dict[GroupResource, _Running] = {}
        self._undiscovered: set[GroupResource] = set()
        """The resources that API discovery did not list.

        They are retried when discovery changes.
        """
        self._tasks = TaskGroup()  # a placeholder until `run` replaces it
        self._controller = context.controller(
            self.name,
            observe=self._observe,
            reconcile=migration.reconcile,
            keys=lambda: map(_resource_of, migrations.list()),
            needs=(migrations,),
        )
        migrations.add_handler(on_change(lambda obj: self._controller.queue.add(_resource_of(obj))))
        context.discovery.add_handler(self._retry_undiscovered)
        # The progress tracker calls `left`, for clients that wait until the cluster is idle.
        context.client.progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the resources that are being rewritten, as `Blocked` after an error."""
        for (group, plural), running in self._running.items():
            name = errors.qualified(group, plural)
            error = running.rewriter.state.error
            yield Blocked(f"{name} ({error})") if error else name

    async def run(self, workers: int) -> None:
        """Run until cancelled."""
        try:
            async with TaskGroup() as self._tasks:
                await self._controller.run(workers)
        finally:
            self._running.clear()

    async def _observe(self, group_resource: GroupResource) -> migration.Observed | None:
        """Gather the inputs for the resource's current migration, and start or stop its Rewriter.

        The current migration is the running one, or else the oldest that waits.
        """
        current = migration.pick(self._migrations.by_index("resource", "/".join(group_resource)))
        progress = self._start_or_stop_rewriter(group_resource, current)
        if current is None:
            return None
        self._undiscovered.add(group_resource)  # before the request: a CRD may appear meanwhile
        discovered = (await self._context.discovery.all()).get(group_resource)
        crd = await self._get_crd(group_resource)
        resource_version = ""
        if discovered is not None:
            self._undiscovered.discard(group_resource)
            # Read the version after the CRD, so that it covers all writes before the CRD's last
            # change.
            if not current.status.resource_version:
                resource_version = await self._latest_resource_version(discovered)
        resource = None if discovered is None else discovered.resource
        now = self._context.clock.now()
        return migration.Observed(
            migration=current,
            crd=crd,
            resource=resource,
            version=resource_version,
            rewritten=progress,
            now=now,
        )

    def _start_or_stop_rewriter(
        self, group_resource: GroupResource, current: StorageVersionMigration | None
    ) -> migration.RewriteProgress:
        """Run a Rewriter only while the current migration needs one; return its progress."""
        is_rewriting = current is not None and migration.is_rewriting(current)
        rewriting_uid = current.metadata.uid if current and is_rewriting else None
        running = self._running.get(group_resource)
        if running is not None and running.uid != rewriting_uid:
            self._running.pop(group_resource).task.cancel()
        if current is None or not rewriting_uid:
            return migration.RewriteProgress()
        if group_resource not in self._running:
            resource_version = int(current.status.resource_version)
            queue = self._controller.queue
            rewriter = Rewriter(
                self._context,
                group_resource,
                resource_version,
                on_progress=lambda: queue.add(group_resource),
            )
            _, plural = group_resource
            task = self._tasks.create_task(rewriter.run(), name=f"migration-{plural}")
            self._running[group_resource] = _Running(rewriting_uid, rewriter, task)
        return self._running[group_resource].rewriter.state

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

    def _retry_undiscovered(self) -> None:
        while self._undiscovered:
            self._controller.queue.add(self._undiscovered.pop())


def _resource_of(obj: StorageVersionMigration) -> GroupResource:
    return obj.spec.resource.group, obj.spec.resource.resource
