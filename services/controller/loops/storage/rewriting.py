"""Rewrites the stored objects of one resource for a StorageVersionMigration, a page at a time.

Each object gets an empty patch. That makes the API server store it again if it has an old storage
version or encryption key. Its resourceVersion is then above the migration's, so it is skipped if
the controller restarts.
"""

import asyncio
import random
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace
from itertools import batched, count
from typing import Any

from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource
from pybernetes.primitives.backoff import delay_s

from ...caches import Metadata, metadata_type
from ...core.storage.migration import VERBS, RewriteProgress
from ...discovery import GroupResource
from ..parts import ControllerContext

PAGE_OBJECTS = 500
CONCURRENT_PATCHES = 10
BACKOFF_INITIAL_S = 0.1
BACKOFF_MAX_S = 10.0

_TRANSIENT = (
    errors.Unavailable,
    errors.Timeout,
    errors.TooManyRequests,
    errors.Internal,
    errors.Unexplained,
    errors.Gone,  # the list's resourceVersion was compacted
    errors.NotFound,  # the CRD has changed; the next attempt looks the resource up again
)


class Rewriter:
    """One migration's pass over the objects up to `resource_version_max`."""

    def __init__(
        self,
        context: ControllerContext,
        group_resource: GroupResource,
        resource_version_max: int,
        on_progress: Callable[[], None],
    ) -> None:
        """`on_progress` is called when `state` is worth reporting."""
        self.state = RewriteProgress()
        self._context = context
        self._group_resource = group_resource
        self._resource_version_max = resource_version_max
        self._on_progress = on_progress
        self._last_rewritten_key = ""
        """The last rewritten object, at which a retry continues: lists are in key order."""

    async def run(self) -> None:
        """Run until all objects are rewritten, or a request is refused.

        Kubernetes: `runMigration`.
        """
        rng = random.Random()
        for attempt in count():
            try:
                failure = await self._attempt()
            except _TRANSIENT as error:
                self._report(error=error.message)
            except errors.ApiError as error:
                return self._report(error=error.message, is_over=True)
            else:
                return self._report(error=failure, is_over=True)
            await asyncio.sleep(
                delay_s(attempt, initial_s=BACKOFF_INITIAL_S, max_s=BACKOFF_MAX_S, rng=rng)
            )

    async def _attempt(self) -> str:
        """Return why the objects cannot be rewritten, or "" once they are. Raises ApiError."""
        discovered = (await self._context.discovery.all()).get(self._group_resource)
        if discovered is None or not set(VERBS).issubset(discovered.verbs):
            return "unable to obtain GVR from discovery"
        if self.state.total is None:
            sizes = [len(page) async for page in self._pages(discovered.resource)]
            self._report(total=sum(sizes), error="")
        async with aclosing(self._pages(discovered.resource)) as pages:
            async for page in pages:
                for batch in batched(page, CONCURRENT_PATCHES):
                    await self._rewrite(batch)
                self._on_progress()
        return ""

    async def _pages(self, resource: Resource) -> AsyncGenerator[list[Metadata]]:
        """Yield, page by page, the objects that still need a rewrite."""
        resume_after = self._last_rewritten_key
        kind = metadata_type(resource)
        async with aclosing(self._context.client.pages(kind, limit=PAGE_OBJECTS)) as pages:
            async for page in pages:
                not_written_since = (
                    obj
                    for obj in page.items
                    if int(obj.metadata.resource_version) <= self._resource_version_max
                )
                yield [obj for obj in not_written_since if _list_order_key(obj) > resume_after]

    async def _rewrite(self, objects: Sequence[Metadata]) -> None:
        failure = None
        try:
            async with asyncio.TaskGroup() as tasks:
                for obj in objects:
                    tasks.create_task(_patch(self._context.client, obj))
        except* errors.ApiError as failures:
            failure = failures.exceptions[0]
        if failure is not None:
            raise failure
        self._last_rewritten_key = _list_order_key(objects[-1])
        self.state = replace(self.state, done=self.state.done + len(objects), error="")

    def _report(self, **changes: Any) -> None:
        self.state = replace(self.state, **changes)
        self._on_progress()


async def _patch(client: ObjectsClient, obj: Metadata) -> None:
    """Send an empty patch. An object that was written or deleted since the list needs none."""
    meta = obj.metadata
    patch = {"metadata": {"resourceVersion": meta.resource_version}}
    try:
        await client.patch(type(obj), meta.name, patch, meta.namespace)
    except errors.Conflict:
        return
    except errors.NotFound as error:
        # A NotFound that does not name the object means that the API version is no longer served.
        if error.details.get("name") != meta.name:
            raise


def _list_order_key(obj: Metadata) -> str:
    return f"{obj.metadata.namespace}/{obj.metadata.name}"
