"""Performs a reconciler's actions as API calls, with their preconditions."""

import asyncio
from collections.abc import Iterator, Sequence
from typing import Protocol, assert_never

from pybernetes.api.core_v1 import Namespace
from pybernetes.client.events import EventRecorder
from pybernetes.client.kinds import Kind
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.logs import get_logger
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

TOGETHER_MAX = 64
"""The most concurrent requests of one batch, counted separately for creates and other writes."""


class ContentsRemain(errors.Internal):
    """Some content of a namespace could not be deleted; `failures` has one message per resource."""

    def __init__(self, failures: Sequence[str]) -> None:
        super().__init__(", ".join(failures))
        self.failures = tuple(failures)


class Note(Protocol):
    """Records a successful write, so that the caller can wait for it to reach the cache."""

    def __call__(self, obj: Kind, gone: bool) -> None:
        """`obj` is the written object; `gone` means that it was deleted or marked for deletion."""
        ...


class Performer:
    """Performs one controller's actions, and records their Events."""

    def __init__(self, name: str, client: ObjectsClient, events: EventRecorder) -> None:
        self._client = client
        self._events = events
        self._log = get_logger(name)

    async def __call__(self, action: Action, note: Note) -> None:
        """Perform one action; raises the ApiError of a failed request.

        A rejection because the namespace is terminating is ignored.
        """
        try:
            await self._perform(action, note)
        except errors.Forbidden as error:
            if not _is_ending(error):
                raise

    async def _perform(self, action: Action, note: Note) -> None:
        match action:
            case Create():
                await self._create(action, note)
            case Delete():
                await self._delete(action, note)
            case Patch():
                await self._patch(action, note)
            case Adopt():
                await self._adopt(action, note)
            case Batch():
                await self._batch(action, note)
            case DeleteContents(contents, namespace):
                await self._delete_contents(contents, namespace)
            case Finalize(namespace):
                await self._finalize(namespace, note)
            case RecordEvent(about, type_, reason, message):
                self._events.event(about, type_, reason, message)
            case RecheckAt():
                pass  # handled by Controller in shell.py
            case _:
                assert_never(action)

    async def _create(self, action: Create, note: Note) -> None:
        meta: Json = action.tree["metadata"]
        namespace = meta.get("namespace", "")
        kind = action.kind
        try:
            made = await self._client.create(kind, action.tree, namespace)
        except errors.ApiError as error:
            if not _is_ending(error):
                self._failed(action.events, error)
            raise
        note(made, False)
        name = made.metadata.name
        self._log.info("created", kind=kind.resource.kind, namespace=namespace, name=name)
        self._succeeded(action.events, name)

    async def _delete(self, action: Delete, note: Note) -> None:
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
            self._failed(action.events, error)
            raise
        note(action.obj, True)
        self._log.info(
            "deleted", kind=action.obj.resource.kind, namespace=meta.namespace, name=meta.name
        )
        self._succeeded(action.events, meta.name)

    async def _patch(self, action: Patch, note: Note) -> None:
        meta = action.obj.metadata
        guard: Json = {"uid": meta.uid}
        if action.is_versioned:
            guard["resourceVersion"] = meta.resource_version
        tree = {**action.tree, "metadata": {**action.tree.get("metadata", {}), **guard}}
        written = await self._client.patch(
            type(action.obj), meta.name, tree, meta.namespace, subresource=action.subresource
        )
        note(written, False)
        self._log.debug(
            "patched",
            kind=action.obj.resource.kind,
            namespace=meta.namespace,
            name=meta.name,
            patch=action.tree,
        )
        self._succeeded(action.events, meta.name)

    async def _adopt(self, action: Adopt, note: Note) -> None:
        """Adopt after a live read confirms the owner: the cache may not show its deletion yet."""
        seen = action.owner.metadata
        live: Object = await self._client.get(type(action.owner), seen.name, seen.namespace)
        if live.metadata.uid != seen.uid or live.metadata.deletion_timestamp is not None:
            raise errors.Conflict(
                f"{seen.namespace}/{seen.name} is deleted or terminating and cannot adopt"
            )
        await self._patch(adoption_patch(action), note)

    async def _batch(self, batch: Batch, note: Note) -> None:
        """Perform a batch; wait for the requests in flight, then raise the first failure.

        Creates use slow start: one request at first, and one more concurrent request for each
        success. A create that is rejected is thus sent once, not once per object.
        """
        creates = iter([action for action in batch.actions if isinstance(action, Create)])
        others = [action for action in batch.actions if not isinstance(action, Create)]
        failures: list[errors.ApiError] = []
        creating = 1

        async def work(
            actions: Iterator[Create | Delete | Patch], tasks: asyncio.TaskGroup
        ) -> None:
            nonlocal creating
            for action in actions:
                try:
                    await self._perform(action, note)
                except errors.ApiError as error:
                    failures.append(error)
                if failures:
                    break
                if actions is creates and creating < TOGETHER_MAX:
                    creating += 1
                    tasks.create_task(work(actions, tasks))

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(work(creates, tasks))
            rest = iter(others)
            for _ in others[:TOGETHER_MAX]:
                tasks.create_task(work(rest, tasks))
        if failures:
            raise failures[0]

    async def _delete_contents(self, contents: tuple[Resource, ...], namespace: str) -> None:
        """Delete all that can be deleted, then raise ContentsRemain if something could not."""
        failures: list[str] = []
        for content in contents:
            try:
                await self._client.delete_collection_raw(
                    content, namespace, propagation="Background"
                )
            except errors.NotFound:  # the resource was just removed
                continue
            except errors.ApiError as error:
                failures.append(error.message)
            else:
                self._log.info("contents deleted", namespace=namespace, resource=content.plural)
        if failures:
            raise ContentsRemain(failures)

    async def _finalize(self, namespace: Namespace, note: Note) -> None:
        name = namespace.metadata.name
        tree = await self._client.get_raw(Namespace.resource, name)
        if tree["metadata"]["uid"] != namespace.metadata.uid:
            return
        held = tree.get("spec", {}).get("finalizers") or []
        kept = [found for found in held if found != FINALIZER]
        tree["spec"] = {**tree.get("spec", {}), "finalizers": kept}
        await self._client.update(Namespace, tree, subresource="finalize")
        note(namespace, True)
        self._log.info("namespace finalized", name=name)

    def _succeeded(self, said: WriteEvents | None, name: str) -> None:
        if said is not None and said.reason:
            text = said.message.replace("{name}", name)
            self._events.event(said.about, "Normal", said.reason, text)

    def _failed(self, said: WriteEvents | None, error: errors.ApiError) -> None:
        if said is not None and said.reason_failed:
            text = said.message_failed.replace("{error}", error.message)
            self._events.event(said.about, "Warning", said.reason_failed, text)


def _is_ending(error: errors.ApiError) -> bool:
    """Whether a request was rejected because its namespace is terminating."""
    causes = error.details.get("causes") or ()
    return any(cause.get("reason") == "NamespaceTerminating" for cause in causes)
