"""The Kubernetes API as typed calls: get, list, watch, create, update, patch, delete.

Each call takes a `kind`: a msgspec Struct class such as `Pod` of `pybernetes.api`. Responses are
decoded into that class, which is called a *view*. Objects are written as a Struct or as a *tree*
(JSON as plain dictionaries). A view drops the fields that it does not declare, so never `update` an
object that was decoded into one: patch it instead.

Every call raises the ApiError that the server returned: Unavailable when no server could be
reached, Timeout when the deadline passed. After either of those, a write may or may not have
happened.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Any

import msgspec
import orjson

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.objects import v1_pb2 as pb

from .calls import LIST_PAGE, ref
from .kinds import Kind, is_metadata_only
from .raw import TIMEOUT_S as TIMEOUT_S
from .raw import JsonEvent as JsonEvent
from .raw import JsonPatch as JsonPatch
from .raw import PatchType as PatchType
from .raw import RawObjects, encode_body, selection_of

DECODED_AT_ONCE = 500
"""A list call yields to the event loop after decoding this many objects."""


@dataclass(frozen=True, slots=True)
class Listed[T: Kind]:
    """The result of a list: a consistent snapshot, and the resourceVersion to watch from."""

    items: list[T]
    resource_version: str


@dataclass(frozen=True, slots=True)
class Event[T: Kind]:
    """A watch event: `ADDED`, `MODIFIED`, `DELETED` or `BOOKMARK`.

    In a bookmark, only the object's resourceVersion is meaningful.
    """

    type: str
    object: T


class ObjectsClient(RawObjects):
    """The typed Kubernetes client; `connect` creates one from a kubeconfig.

    It uses one gRPC channel, which the caller owns and closes. The base class makes the RPCs
    (`_calls`, `_create`, `_patch`), which return encoded JSON, and this class decodes the results.
    """

    async def get[T: Kind](self, kind: type[T], name: str, namespace: str = "") -> T:
        """Return one object, reflecting every write acknowledged before the call.

        Raises NotFound if the object does not exist.
        """
        response = await self._calls.get(ref(kind.resource, namespace, name))
        return msgspec.json.decode(response, type=kind)

    async def list[T: Kind](
        self,
        kind: type[T],
        namespace: str = "",
        *,
        label_selector: str = "",
        field_selector: str = "",
        decode: Callable[[bytes], T] | None = None,
    ) -> Listed[T]:
        """Return all objects that match the selectors, at one resourceVersion.

        An empty `namespace` means all namespaces. `decode` replaces the default decoder of an
        object's JSON.
        """
        selection = selection_of(label_selector, field_selector)
        decode = decode or msgspec.json.Decoder(kind).decode
        items: list[T] = []
        pages = self._calls.pages(
            ref(kind.resource, namespace),
            selection,
            LIST_PAGE,
            metadata_only=is_metadata_only(kind),
        )
        async with aclosing(pages):
            async for page in pages:
                for start in range(0, len(page.items), DECODED_AT_ONCE):
                    if start > 0:
                        await asyncio.sleep(0)
                    items.extend(map(decode, page.items[start : start + DECODED_AT_ONCE]))
        return Listed(items, page.resource_version)

    async def pages[T: Kind](
        self,
        kind: type[T],
        namespace: str = "",
        *,
        limit: int,
        label_selector: str = "",
        field_selector: str = "",
    ) -> AsyncGenerator[Listed[T]]:
        """Yield the matching objects in pages of at most `limit`, all at one resourceVersion.

        Raises Gone if that resourceVersion is compacted before the next page is requested.
        """
        selection = selection_of(label_selector, field_selector)
        pages = self._calls.pages(
            ref(kind.resource, namespace), selection, limit, metadata_only=is_metadata_only(kind)
        )
        decode = msgspec.json.Decoder(kind).decode
        async with aclosing(pages):
            async for page in pages:
                yield Listed([decode(item) for item in page.items], page.resource_version)

    async def watch[T: Kind](
        self,
        kind: type[T],
        namespace: str = "",
        *,
        resource_version: str,
        label_selector: str = "",
        field_selector: str = "",
        bookmarks: bool = True,
        decode: Callable[[bytes], T] | None = None,
        on_open: Callable[[], None] | None = None,
    ) -> AsyncGenerator[Event[T]]:
        """Yield the changes after `resource_version` until the server ends the stream.

        The server does so every few minutes: resume from the last resourceVersion received. Raises
        Gone if that resourceVersion has been compacted: list again. Close the iterator (`aclosing`)
        to end it early. `decode` is as in `list`. `on_open` is called when the response begins.
        """
        events = self._calls.watch(
            ref(kind.resource, namespace),
            selection_of(label_selector, field_selector),
            resource_version=resource_version,
            bookmarks=bookmarks,
            metadata_only=is_metadata_only(kind),
            on_open=on_open,
        )
        decode = decode or msgspec.json.Decoder(kind).decode
        async with aclosing(events):
            async for event in events:
                yield Event(event.type, decode(event.object))

    async def create[T: Kind](
        self,
        kind: type[T],
        obj: Json | T,
        namespace: str = "",
        *,
        subresource: str = "",
        name: str = "",
    ) -> T:
        """Create an object and return it as stored.

        Raises AlreadyExists if the name is taken. With a `subresource` (`binding`, `eviction`),
        `name` names the object that it belongs to. The server may then respond with a bare Status,
        and the result is an empty `kind`. Use `create_raw` for responses of another kind.
        """
        tree = _request_body(kind, obj, subresource=subresource)
        response = await self._create(kind.resource, tree, namespace, subresource, name)
        if subresource and orjson.loads(response).get("kind") == "Status":
            response = b"{}"
        return msgspec.json.decode(response, type=kind)

    async def update[T: Kind](
        self, kind: type[T], obj: Json, namespace: str = "", *, subresource: str = ""
    ) -> T:
        """Replace an object and return it as stored.

        Raises Conflict if `obj` has a resourceVersion that is not the current one.
        """
        metadata = obj["metadata"]
        body = _request_body(kind, obj, subresource=subresource)
        response = await self._calls.update(
            pb.UpdateRequest(
                ref=ref(
                    kind.resource,
                    namespace or metadata.get("namespace", ""),
                    metadata["name"],
                    subresource,
                ),
                object=encode_body(kind.resource, body),
                options=self._write_options,
            )
        )
        return msgspec.json.decode(response, type=kind)

    async def patch[T: Kind](
        self,
        kind: type[T],
        name: str,
        patch: Json | JsonPatch,
        namespace: str = "",
        *,
        patch_type: PatchType = PatchType.MERGE,
        subresource: str = "",
        force: bool = False,
    ) -> T:
        """Patch an object and return it as stored.

        The default is a JSON merge patch, in which `metadata.uid` and `metadata.resourceVersion`
        are preconditions. `force` applies only to server-side apply; see `apply`.
        """
        response = await self._patch(
            kind.resource,
            name,
            patch,
            namespace,
            patch_type=patch_type,
            subresource=subresource,
            force=force,
        )
        return msgspec.json.decode(response, type=kind)

    async def apply[T: Kind](
        self,
        kind: type[T],
        obj: Json,
        namespace: str = "",
        *,
        subresource: str = "",
        force: bool = False,
    ) -> T:
        """Apply an object with server-side apply, and return it as stored.

        `obj` holds exactly the fields that the client's field manager wants to own. Fields that it
        owned and no longer names are removed. An object that does not exist is created. Raises
        Conflict when another manager owns a field that would change, unless `force` takes it over.
        """
        tree: Json = {"apiVersion": kind.resource.api_version, "kind": kind.resource.kind} | obj
        metadata = tree["metadata"]
        target_namespace = namespace or metadata.get("namespace", "")
        return await self.patch(
            kind,
            metadata["name"],
            tree,
            target_namespace,
            patch_type=PatchType.APPLY,
            subresource=subresource,
            force=force,
        )

    async def delete[T: Kind](
        self,
        kind: type[T],
        name: str,
        namespace: str = "",
        *,
        uid: str | None = None,
        resource_version: str | None = None,
        grace_period_s: int | None = None,
        propagation: str | None = None,
    ) -> None:
        """Delete an object.

        `uid` and `resource_version` are preconditions. `grace_period_s` overrides the object's
        grace period. `propagation` is `Background`, `Foreground` or `Orphan`.
        """
        await self.delete_raw(
            kind.resource,
            name,
            namespace,
            uid=uid,
            resource_version=resource_version,
            grace_period_s=grace_period_s,
            propagation=propagation,
        )

    async def delete_collection[T: Kind](
        self,
        kind: type[T],
        namespace: str = "",
        *,
        label_selector: str = "",
        field_selector: str = "",
        grace_period_s: int | None = None,
        propagation: str | None = None,
    ) -> None:
        """Delete all objects that match the selectors; the other options are as in `delete`."""
        await self.delete_collection_raw(
            kind.resource,
            namespace,
            label_selector=label_selector,
            field_selector=field_selector,
            grace_period_s=grace_period_s,
            propagation=propagation,
        )


def _request_body(kind: type[Kind], obj: Any, *, subresource: str) -> Json:
    """Return the JSON tree to send, with a default for apiVersion and kind.

    The body of a subresource gets no default, because it may be of another kind.
    """
    tree: Json = msgspec.to_builtins(obj) if isinstance(obj, msgspec.Struct) else obj
    if subresource:
        return tree
    return {"apiVersion": kind.resource.api_version, "kind": kind.resource.kind} | tree
