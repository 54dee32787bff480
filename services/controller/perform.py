"""Performs a reconciler's actions as API calls, with their preconditions."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import batched
from typing import Protocol, assert_never

from pybernetes.api.core_v1 import Namespace
from pybernetes.client.events import EventRecorder
from pybernetes.client.kinds import Kind
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource

from .core.actions import (
    Action,
    Adopt,
    Batch,
    Create,
    Delete,
    DeleteContents,
    Finalize,
    Object,
    Patch,
    RecheckAt,
    RecordEvent,
    WriteEvents,
)
from .core.namespaces.namespace import FINALIZER
from .core.ownership import adoption_patch
from .uncertain_writes import is_outcome_unknown

CONCURRENCY_MAX = 64
"""The most concurrent requests of one batch, counted separately for creates and other writes."""

COLLECTIONS_MAX = 8
"""The most resources of one namespace that are deleted concurrently."""


class ContentsRemain(errors.Internal):
    """Some content of a namespace could not be deleted; `failures` has one message per resource."""

    def __init__(self, failures: Sequence[str]) -> None:
        super().__init__(", ".join(failures))
        self.failures = tuple(failures)


class RecordWrite(Protocol):
    """Records a successful write, so that the caller can wait for it to reach the cache."""

    def __call__(self, obj: Kind, is_deleted: bool) -> None:
        """`obj` is the written object; `is_deleted` includes being marked for deletion."""
        ...


class Performer:
    """Performs one controller's actions, and records their Events."""

    def __init__(self, name: str, client: ObjectsClient, events: EventRecorder) -> None:
        self._client = client
        self._events = events
        self._log = get_logger(name)

    async def __call__(self, action: Action, record_write: RecordWrite) -> None:
        """Perform one action; raises the ApiError of a failed request.

        A rejection because the namespace is terminating is ignored.
        """
        try:
            await self._perform(action, record_write)
        except errors.Forbidden as error:
            if not _is_namespace_terminating(error):
                raise

    async def _perform(self, action: Action, record_write: RecordWrite) -> None:
        match action:
            case Create():
                await self._create(action, record_write)
            case Delete():
                await self._delete(action, record_write)
            case Patch():
                await self._patch(action, record_write)
            case Adopt():
                await self._adopt(action, record_write)
            case Batch():
                await self._batch(action, record_write)
            case DeleteContents():
                await self._delete_contents(action)
            case Finalize(namespace):
                await self._finalize(namespace, record_write)
            case RecordEvent(about, type_, reason, message):
                self._events.event(about, type_, reason, message)
            case RecheckAt():
                pass  # handled by Controller in shell.py
            case _:
                assert_never(action)

    async def _create(self, action: Create, record_write: RecordWrite) -> None:
        meta: Json = action.tree["metadata"]
        namespace = meta.get("namespace", "")
        kind = action.kind
        try:
            created = await self._client.create(kind, action.tree, namespace)
        except errors.ApiError as error:
            if not _is_namespace_terminating(error):
                self._record_failure(action.events, error)
            raise
        record_write(created, is_deleted=False)
        name = created.metadata.name
        self._log.info("created", kind=kind.resource.kind, namespace=namespace, name=name)
        self._record_success(action.events, name)

    async def _delete(self, action: Delete, record_write: RecordWrite) -> None:
        meta = action.obj.metadata
        try:
            await self._client.delete(
                type(action.obj),
                meta.name,
                meta.namespace,
                uid=meta.uid,
                resource_version=meta.resource_version if action.is_versioned else None,
                grace_period_s=action.grace_period_s,
                propagation=action.propagation,
            )
        except errors.NotFound:
            return
        except errors.ApiError as error:
            self._record_failure(action.events, error)
            raise
        record_write(action.obj, is_deleted=True)
        self._log.info(
            "deleted", kind=action.obj.resource.kind, namespace=meta.namespace, name=meta.name
        )
        self._record_success(action.events, meta.name)

    async def _patch(self, action: Patch, record_write: RecordWrite) -> None:
        meta = action.obj.metadata
        preconditions: Json = {"uid": meta.uid}
        if action.is_versioned:
            preconditions["resourceVersion"] = meta.resource_version
        tree = {**action.tree, "metadata": {**action.tree.get("metadata", {}), **preconditions}}
        client = self._client
        if action.manager:
            client = client.with_options(field_manager=action.manager)
        try:
            written = await client.patch(
                type(action.obj),
                meta.name,
                tree,
                meta.namespace,
                subresource=action.subresource,
                patch_type=PatchType.STRATEGIC if action.is_strategic else PatchType.MERGE,
            )
        except errors.ApiError as error:
            if not isinstance(error, errors.Conflict | errors.NotFound):  # not just a stale cache
                self._record_failure(action.events, error)
            raise
        record_write(written, is_deleted=False)
        self._log.debug(
            "patched",
            kind=action.obj.resource.kind,
            namespace=meta.namespace,
            name=meta.name,
            patch=action.tree,
        )
        self._record_success(action.events, meta.name)

    async def _adopt(self, action: Adopt, record_write: RecordWrite) -> None:
        """Adopt after a live read confirms the owner: the cache may not show its deletion yet.

        Kubernetes: `RecheckDeletionTimestamp`, `AdoptPod`.
        """
        cached = action.owner.metadata
        live: Object = await self._client.get(type(action.owner), cached.name, cached.namespace)
        if live.metadata.uid != cached.uid or live.metadata.deletion_timestamp is not None:
            raise errors.Conflict(
                f"{cached.namespace}/{cached.name} is deleted or terminating and cannot adopt"
            )
        try:
            await self._patch(adoption_patch(action), record_write)
        except errors.Invalid as error:
            if _is_too_late_to_adopt(error):
                raise errors.Conflict(error.message) from error
            raise

    async def _batch(self, batch: Batch, record_write: RecordWrite) -> None:
        """Perform a batch concurrently. On a failure, finish the requests in flight, then raise.

        Creates use slow start: one request at first, and one more concurrent request for each
        success. A create that is rejected is thus sent once, not once per object.

        Kubernetes: `slowStartBatch`.
        """
        creates = [action for action in batch.actions if isinstance(action, Create)]
        others = [action for action in batch.actions if not isinstance(action, Create)]
        failures: list[errors.ApiError] = []
        create_workers = 1

        async def work(
            actions: Iterator[Create | Delete | Patch],
            tasks: asyncio.TaskGroup,
            *,
            slow_start: bool,
        ) -> None:
            nonlocal create_workers
            for action in actions:
                try:
                    await self._perform(action, record_write)
                except errors.ApiError as error:
                    failures.append(error)
                if failures:
                    break
                if slow_start and create_workers < CONCURRENCY_MAX:
                    create_workers += 1
                    tasks.create_task(work(actions, tasks, slow_start=True))

        # Workers share an iterator, so each action is taken by exactly one of them.
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(work(iter(creates), tasks, slow_start=True))
            shared_others = iter(others)
            for _ in range(min(len(others), CONCURRENCY_MAX)):
                tasks.create_task(work(shared_others, tasks, slow_start=False))
        if failures:
            # Prefer an error whose write may have been stored, such as a timeout: the caller must
            # then wait for its cache.
            raise next(filter(is_outcome_unknown, failures), failures[0])

    async def _delete_contents(self, action: DeleteContents) -> None:
        """Delete all that can be deleted, then raise ContentsRemain if something could not.

        Kubernetes: `deleteAllContent`, `deleteAllContentForGroupVersionResource`,
        `deleteCollection`.
        """
        resources = action.contents
        namespace = action.namespace
        failures: list[str] = []

        async def delete(resource: Resource) -> None:
            try:
                if resource in action.one_by_one:
                    await self._delete_each(resource, namespace, action.one_by_one[resource])
                else:
                    await self._client.delete_collection_raw(
                        resource, namespace, propagation="Background"
                    )
            except errors.NotFound:  # the resource was just removed
                return
            except errors.ApiError as error:
                failures.append(error.message)
            else:
                self._log.info("contents deleted", namespace=namespace, resource=resource.plural)

        for batch in batched(resources, COLLECTIONS_MAX):
            async with asyncio.TaskGroup() as tasks:
                for resource in batch:
                    tasks.create_task(delete(resource))
        if failures:
            raise ContentsRemain(sorted(failures))

    async def _delete_each(self, resource: Resource, namespace: str, names: Sequence[str]) -> None:
        """Delete objects in turn, and stop at the first failure. Kubernetes: `deleteEachItem`."""
        for name in names:
            with suppress(errors.NotFound):
                await self._client.delete_raw(resource, name, namespace, propagation="Background")

    async def _finalize(self, namespace: Namespace, record_write: RecordWrite) -> None:
        """Remove the `kubernetes` finalizer, unless the namespace was recreated.

        Kubernetes: `finalizeNamespace`.
        """
        name = namespace.metadata.name
        tree = await self._client.get_raw(Namespace.resource, name)
        if tree["metadata"]["uid"] != namespace.metadata.uid:
            return
        finalizers = tree.get("spec", {}).get("finalizers") or []
        remaining = [finalizer for finalizer in finalizers if finalizer != FINALIZER]
        tree["spec"] = {**tree.get("spec", {}), "finalizers": remaining}
        await self._client.update(Namespace, tree, subresource="finalize")
        record_write(namespace, is_deleted=True)
        self._log.info("namespace finalized", name=name)

    def _record_success(self, events: WriteEvents | None, name: str) -> None:
        if events is not None and events.reason:
            text = events.message.replace("{name}", name)
            self._events.event(events.about, "Normal", events.reason, text)

    def _record_failure(self, events: WriteEvents | None, error: errors.ApiError) -> None:
        if events is not None and events.reason_failed:
            text = events.message_failed.replace("{error}", error.message)
            self._events.event(events.about, "Warning", events.reason_failed, text)


def _is_too_late_to_adopt(error: errors.Invalid) -> bool:
    """Whether an orphan was replaced, got another controller, or accepts no more finalizers."""
    fields = ("metadata.uid", "metadata.ownerReferences", "metadata.finalizers")
    causes = error.details.get("causes") or ()
    return any(cause.get("field") in fields for cause in causes)


def _is_namespace_terminating(error: errors.ApiError) -> bool:
    """Whether a request was rejected because its namespace is terminating."""
    causes = error.details.get("causes") or ()
    return any(cause.get("reason") == "NamespaceTerminating" for cause in causes)
