"""The gRPC service Objects: the same operations as REST, with objects as bytes.

The other components use it, and the typed services forward their calls to it. Every method passes
its call through the `Gate`, which authenticates and authorizes it, and then calls `Operations`.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, closing
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import urlencode

import orjson

from pybernetes.component.rpc.server import MESSAGE_BYTES_MAX, Context
from pybernetes.machinery.errors import BadRequest, NotFound
from pybernetes.machinery.resource import Json
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects import v1_pb2_grpc as pb_grpc
from pybernetes.transport.http.query import NO_QUERY, Query

from ..auth.authn import User
from ..core import trees
from ..core.auth.grants import Access
from ..core.custom.kind import CustomResource
from ..core.served_resources import NOT_FOUND_TEXT, deprecation_warning
from ..core.watching.list_rules import NOT_OLDER_THAN
from ..operations import Operations
from ..reading.reader import ListOptions
from ..reading.watching import WatchOptions, type_of
from ..targets import Selectors, Target
from ..wire import protobuf
from ..wire.decode import field_validation
from ..wire.decode import read as parse_body
from ..writing.ownership import UNKNOWN as UNKNOWN_MANAGER
from ..writing.ownership import check_manager
from ..writing.patches import PatchRequest, PatchType, patch_type
from ..writing.registry import Options, Written
from .gate import Call, Gate
from .list_replies import list_reply
from .payloads import Payload, payload_of
from .refs import (
    access_of,
    access_of_path,
    check_scope,
    check_segments,
    check_size,
    rest_path,
    rest_uri,
)
from .watch_messages import watch_messages

if TYPE_CHECKING:
    from ..http.extensions import Extension

_SUCCESS_STATUS: Json = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}
_DISCOVERY_ACCESS = Access(verb="get", path="/apis")
_DRY_RUN_QUERY = Query([("dryRun", "All")])
_PATCH_TYPES = {
    pb.PATCH_TYPE_MERGE: PatchType.MERGE,
    pb.PATCH_TYPE_JSON: PatchType.JSON,
    pb.PATCH_TYPE_STRATEGIC: PatchType.STRATEGIC,
    pb.PATCH_TYPE_APPLY: PatchType.APPLY,
}


class ObjectsServicer(pb_grpc.ObjectsServicer):
    """Objects over gRPC."""

    def __init__(
        self,
        operations: Operations,
        gate: Gate,
        extension: Callable[[str, str, User], Awaitable["Extension | None"]],
        *,
        requires_namespace: bool = False,
    ) -> None:
        """`extension` finds the aggregated API server of a group.

        Without `requires_namespace`, Create takes the object's namespace if the ref has none, and
        DeleteCollection then deletes in all namespaces.
        """
        self._requires_namespace = requires_namespace
        self._operations = operations
        self._gate = gate
        self._find_aggregated_server = extension

    async def Get(self, request: pb.GetRequest, context: Context) -> pb.ObjectReply:
        """Return one object."""
        ref = request.ref
        async with self._gated_call(ref, "get", context, selection=None) as call:
            target = await self._resolve_target(call, ref, "get", body=b"")
            payload = payload_of(request.payload, target)
            version = request.resource_version
            if target.subresource == "scale":  # a Scale is derived, so it has no cache entry
                body = payload.of_json(await self._operations.get(target, version))
            else:
                entry = await self._operations.entry(target, version)
                body = payload.of_entry(entry, target.served)
            call.record_response(200, body)
            return pb.ObjectReply(object=body)

    async def List(self, request: pb.ListRequest, context: Context) -> pb.ListReply:
        """Return a page of objects."""
        selection = request.selection
        async with self.authorized(request.ref, "list", context, selection) as (call, target):
            payload = payload_of(request.payload, target)
            options = ListOptions(
                resource_version=request.resource_version,
                match=request.resource_version_match,
                limit=request.limit,
                continue_=getattr(request, "continue"),
                message_bytes=MESSAGE_BYTES_MAX,
            )
            list_result = await self._operations.list(target, _selectors(selection), options)
            reply = list_reply(list_result, payload, target.served, is_paged=request.limit > 0)
            call.record_response(200)
            return reply

    async def Watch(
        self, request: pb.WatchRequest, context: Context
    ) -> AsyncGenerator[pb.WatchEvent]:
        """Stream changes until the timeout."""
        selection = request.selection
        async with self.authorized(request.ref, "watch", context, selection) as (call, target):
            payload = payload_of(request.payload, target)
            options = WatchOptions(
                resource_version=request.resource_version,
                match=NOT_OLDER_THAN if request.send_initial_events else "",
                bookmarks=request.allow_bookmarks,
                send_initial_events=request.send_initial_events or None,
                timeout_s=request.timeout_seconds,
            )
            watch = await self._operations.watch(target, _selectors(selection), options)
            with closing(watch):
                await call.start_stream()
                async with aclosing(watch.batches()) as batches:
                    async for batch in batches:
                        events = (
                            (type_of(item), payload.of_event(item, target.served)) for item in batch
                        )
                        for message in watch_messages(events, allow_batches=request.allow_batches):
                            yield message

    async def Create(self, request: pb.CreateRequest, context: Context) -> pb.ObjectReply:
        """Create an object, or a subresource such as a binding."""
        body = request.object
        async with self._authorized_write(request, "create", context, body) as (call, target):
            payload = payload_of(request.payload, target)
            options = _write_options(request.options)
            # If the ref has no namespace, take it from the object, because admission needs it.
            if target.served.resource.namespaced and not target.namespace:
                request_body = parse_body(
                    body, payload.media_type, target.served.type, options.validation
                )
                namespace = trees.at(request_body.tree, "metadata.namespace")
                target = replace(target, namespace=namespace if isinstance(namespace, str) else "")
            written = await self._operations.create(
                target, body, options, call.user, payload.media_type
            )
            return _record_and_reply(call, written, payload)

    async def Update(self, request: pb.UpdateRequest, context: Context) -> pb.ObjectReply:
        """Replace an object."""
        body = request.object
        async with self._authorized_write(request, "update", context, body) as (call, target):
            payload = payload_of(request.payload, target)
            options = _write_options(request.options)
            written = await self._operations.update(target, body, options, payload.media_type)
            return _record_and_reply(call, written, payload)

    async def Patch(self, request: pb.PatchRequest, context: Context) -> pb.ObjectReply:
        """Patch an object."""
        body = request.patch
        async with self._authorized_write(request, "patch", context, body) as (call, target):
            type_of_patch = _supported_patch_type(request, target)
            if type_of_patch is PatchType.APPLY:
                call.recording.verb = "APPLY"
            options = replace(_write_options(request.options), force=request.force)
            payload = payload_of(request.payload, target)
            written = await self._operations.patch(
                target, PatchRequest(type_of_patch, body), options
            )
            return _record_and_reply(call, written, payload)

    async def Delete(self, request: pb.DeleteRequest, context: Context) -> pb.ObjectReply:
        """Delete an object, also one of an aggregated API server."""
        ref = request.ref
        body = request.options  # encoded DeleteOptions, which can ask for a dry run themselves
        async with self._gated_call(ref, "delete", context, selection=None) as call:
            try:
                target = await self._resolve_target(call, ref, "delete", body)
            except NotFound:
                extension = await self._find_aggregated_server(ref.group, ref.version, call.user)
                # Any of these names would address more than the one object that was authorized.
                if extension is None or ref.name in ("", ".", "..") or ref.subresource:
                    raise
                return await self._forward_deletion(call, extension, request, pb.Selection())
            payload = payload_of(request.payload, target)
            written = await self._operations.delete(
                target, body, dry_run=False, media_type=_delete_options_media_type(body, payload)
            )
            return _record_and_reply(call, written, payload)

    async def DeleteCollection(
        self, request: pb.DeleteCollectionRequest, context: Context
    ) -> pb.ObjectReply:
        """Delete the selected objects, also those of an aggregated API server."""
        ref = request.ref
        verb = "deletecollection"
        body = request.options
        async with self._gated_call(ref, verb, context, request.selection) as call:
            payload = payload_of(request.payload)
            media_type = _delete_options_media_type(body, payload)
            try:
                target = await self._resolve_target(call, ref, verb, body)
            except NotFound:
                extension = await self._find_aggregated_server(ref.group, ref.version, call.user)
                if extension is None or ref.name or ref.subresource:
                    raise
                return await self._forward_deletion(call, extension, request, request.selection)
            await self._operations.delete_collection(
                target,
                _selectors(request.selection),
                body,
                dry_run=False,
                media_type=media_type,
            )
            return _record_and_reply(call, Written(orjson.dumps(_SUCCESS_STATUS)), payload)

    async def RequestProgress(
        self, request: pb.RequestProgressRequest, context: Context
    ) -> pb.RequestProgressReply:
        """Send a bookmark to every watch."""
        async with self._discovery_call(context):
            revision = await self._operations.request_progress()
        return pb.RequestProgressReply(resource_version=str(revision))

    async def Ask(self, request: pb.AskRequest, context: Context) -> pb.ObjectReply:
        """Forward a GET to an aggregated API server."""
        check_size(request)
        access, group, version = access_of_path(request.path)
        async with self._gate.call(context, access, lambda: request.path) as call:
            extension = (
                await self._find_aggregated_server(group, version, call.user) if group else None
            )
            if extension is None:
                raise NotFound(NOT_FOUND_TEXT)
            body = await extension.fetch(request.path)
            call.record_response(200, body)
            return pb.ObjectReply(object=body)

    async def Discover(self, request: pb.DiscoverRequest, context: Context) -> pb.DiscoverReply:
        """Return every resource that is served, or those with objects in a namespace."""
        if namespace := request.non_empty_in:
            everything = pb.ResourceRef(group="*", version="*", resource="*", namespace=namespace)
            async with self._gated_call(everything, "list", context, selection=None) as call:
                check_segments(everything)
                resources = await self._operations.non_empty_in(namespace)
                call.record_response(200)
        else:
            async with self._discovery_call(context):
                resources = self._operations.resources.all()
        return pb.DiscoverReply(
            resources=[
                pb.ApiResource(
                    group=resource_type.resource.group,
                    version=resource_type.resource.version,
                    resource=resource_type.resource.plural,
                    kind=resource_type.resource.kind,
                    namespaced=resource_type.resource.namespaced,
                    verbs=resource_type.verbs,
                    short_names=resource_type.short_names,
                )
                for resource_type in resources
            ]
        )

    @asynccontextmanager
    async def authorized(
        self,
        ref: pb.ResourceRef,
        verb: str,
        context: Context,
        selection: pb.Selection | None = None,
        body: bytes = b"",
        query: Query = NO_QUERY,
    ) -> AsyncIterator[tuple[Call, Target]]:
        """Pass a call through the gate and resolve its target. Raises ApiError."""
        async with self._gated_call(ref, verb, context, selection, query) as call:
            yield call, await self._resolve_target(call, ref, verb, body)

    def _authorized_write(
        self,
        request: pb.CreateRequest | pb.UpdateRequest | pb.PatchRequest,
        verb: str,
        context: Context,
        body: bytes,
    ) -> AbstractAsyncContextManager[tuple[Call, Target]]:
        """Like `authorized`, for a write that may be a dry run."""
        query = _DRY_RUN_QUERY if request.options.dry_run else NO_QUERY
        return self.authorized(request.ref, verb, context, body=body, query=query)

    def _gated_call(
        self,
        ref: pb.ResourceRef,
        verb: str,
        context: Context,
        selection: pb.Selection | None,
        query: Query = NO_QUERY,
    ) -> AbstractAsyncContextManager[Call]:
        """Pass a call through the gate, without resolving its target."""
        check_size(ref, selection)
        uri = partial(rest_uri, ref, selection, query)
        access = access_of(ref, verb)
        return self._gate.call(context, access, uri, selection, is_dry_run=query is _DRY_RUN_QUERY)

    @asynccontextmanager
    async def _discovery_call(self, context: Context) -> AsyncIterator[None]:
        """Pass a call that any authenticated user may make through the gate, as a GET of /apis."""
        gate = self._gate
        async with gate.call(
            context, _DISCOVERY_ACCESS, lambda: "/apis", is_open_to_all=True
        ) as call:
            yield
            call.record_response(200)

    async def _resolve_target(
        self, call: Call, ref: pb.ResourceRef, verb: str, body: bytes
    ) -> Target:
        """Check a ref and return its target. Also records the body and any deprecation warning."""
        check_segments(ref)
        resource_type = await self._operations.find(ref.group, ref.version, ref.resource)
        check_scope(ref, verb, resource_type)
        lacks_namespace = resource_type.resource.namespaced and not ref.namespace
        if lacks_namespace and self._requires_namespace and verb not in ("list", "watch"):
            raise BadRequest(f"{ref.resource} are namespaced: namespace is required")
        call.record_request(body, is_patch=verb == "patch")
        if warning := deprecation_warning(resource_type, self._operations.resources.release):
            call.notes.warnings.append(warning)
        return Target(resource_type, ref.namespace, ref.name, ref.subresource, call.user)

    async def _forward_deletion(
        self,
        call: Call,
        extension: "Extension",
        request: pb.DeleteRequest | pb.DeleteCollectionRequest,
        selection: pb.Selection,
    ) -> pb.ObjectReply:
        """Send a DELETE to an aggregated API server, and reply with a Status. Raises ApiError."""
        payload = payload_of(request.payload)
        media_type = _delete_options_media_type(request.options, payload)
        path = rest_path(request.ref)
        query = self._deletion_query(request.options, selection, media_type)
        await extension.fetch(f"{path}?{query}" if query else path, "DELETE")
        return _record_and_reply(call, Written(orjson.dumps(_SUCCESS_STATUS)), payload)

    def _deletion_query(self, body: bytes, selection: pb.Selection, media_type: str) -> str:
        """Return selectors and DeleteOptions as the query for an aggregated API server."""
        options = self._operations.delete_options(body, overrides=None, media_type=media_type)
        if options.get("preconditions"):
            raise BadRequest("preconditions are not supported for aggregated resources")
        query = {
            "labelSelector": selection.label_selector,
            "fieldSelector": selection.field_selector,
            **{key: value for key, value in options.items() if key not in ("kind", "apiVersion")},
        }
        return urlencode({key: value for key, value in query.items() if value != ""}, doseq=True)


def _supported_patch_type(request: pb.PatchRequest, target: Target) -> PatchType:
    """Return a request's patch type. Raises UnsupportedMediaType, through `patch_type`."""
    requested = _PATCH_TYPES.get(request.type) or patch_type(str(request.type))
    supports_strategic = not isinstance(target.served, CustomResource)
    patch_type(requested.value, supports_strategic=supports_strategic)
    return requested


def _selectors(selection: pb.Selection) -> Selectors:
    return Selectors(selection.label_selector, selection.field_selector)


def _write_options(options: pb.WriteOptions) -> Options:
    check_manager(options.field_manager)
    return Options(
        dry_run=options.dry_run,
        validation=field_validation(options.field_validation),
        manager=options.field_manager or UNKNOWN_MANAGER,
    )


def _delete_options_media_type(delete_options: bytes, payload: Payload) -> str:
    """Return the media type of encoded DeleteOptions.

    The typed service CustomResources sends them as protobuf, although its objects are JSON.
    """
    return protobuf.MEDIA_TYPE if delete_options.startswith(protobuf.MAGIC) else payload.media_type


def _record_and_reply(call: Call, written: Written, payload: Payload) -> pb.ObjectReply:
    """Return and record the reply to a write; the write's warnings precede the call's others."""
    call.notes.warnings[:0] = written.warnings
    body = payload.of_json(written.raw)
    call.record_response(201 if written.is_new else 200, body)
    return pb.ObjectReply(object=body)
