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
        self._migrations = migrations = context.caches.of(StorageVersionMigration)
        migrations.add_index("resource", lambda obj: ("/".join(_key(obj)),))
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
            keys=lambda: map(_key, migrations.list()),
            needs=(migrations,),
        )
        migrations.add_handler(on_change(lambda obj: self._controller.queue.add(_key(obj))))
        context.discovery.add_handler(self._retry_undiscovered)
        # The progress tracker calls `left`, for clients that wait until the cluster is idle.
        context.client.progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the resources that are being rewritten; `Blocked` marks those held up by an
        error.
        """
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

    async def _observe(self, key: GroupResource) -> migration.Observed | None:
        """Gather the inputs for the resource's running or oldest waiting migration; None without
        one.

        This also starts or stops the resource's Rewriter.
        """
        current = migration.pick(self._migrations.by_index("resource", "/".join(key)))
        rewritten = self._sync_rewriter(key, current)
        if current is None:
            return None
        self._undiscovered.add(key)  # before the request: a CRD may appear meanwhile
        discovered = (await self._context.discovery.all()).get(key)
        crd = await self._get_crd(key)
        version = ""
        if discovered is not None:
            self._undiscovered.discard(key)
            # Read the version after the CRD, so that it covers all writes before the CRD's last
            # change.
            if not current.status.resource_version:
                version = await self._latest_version(discovered)
        resource = None if discovered is None else discovered.resource
        now = self._context.clock.now()
        return migration.Observed(
            migration=current,
            crd=crd,
            resource=resource,
            version=version,
            rewritten=rewritten,
            now=now,
        )

    def _sync_rewriter(
        self, key: GroupResource, current: StorageVersionMigration | None
    ) -> migration.RewriteProgress:
        """Start or stop the resource's Rewriter, and return its state."""
        rewriting_uid = current.metadata.uid if current and migration.is_rewriting(current) else ""
        if key in self._running and self._running[key].uid != rewriting_uid:
            self._running.pop(key).task.cancel()
        if current is None or not rewriting_uid:
            return migration.RewriteProgress()
        if key not in self._running:
            version = int(current.status.resource_version)
            queue = self._controller.queue
            rewriter = Rewriter(self._context, key, version, on_progress=lambda: queue.add(key))
            _, plural = key
            task = self._tasks.create_task(rewriter.run(), name=f"migration-{plural}")
            self._running[key] = _Running(rewriting_uid, rewriter, task)
        return self._running[key].rewriter.state

    async def _get_crd(self, key: GroupResource) -> CustomResourceDefinition | None:
        """Return the resource's CRD, whose name is `plural.group`; None if it has none."""
        try:
            return await self._context.client.get(CustomResourceDefinition, errors.qualified(*key))
        except errors.NotFound:
            return None

    async def _latest_version(self, discovered: ApiResource) -> str:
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


def _key(obj: StorageVersionMigration) -> GroupResource:
    return obj.spec.resource.group, obj.spec.resource.resource
