"""The Objects service: the same operations as REST, for our own services."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace
from typing import TYPE_CHECKING

import orjson

from pybernetes.component.rpc_server import MESSAGE_BYTES_MAX, Context, peer_identity
from pybernetes.machinery.errors import NotFound, Unauthorized
from pybernetes.machinery.resource import Json
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects import v1_pb2_grpc as pb_grpc

from ..audit.current import CURRENT
from ..auth.authn import UNSECURED, User, of_certificate
from ..auth.authz import Authorizers
from ..auth.impersonation import renamed
from ..core.auth.accesses import access_to, selecting
from ..core.auth.grants import Access
from ..core.watching.list_rules import NOT_OLDER_THAN
from ..http.paths import parse
from ..operations import Operations, Selectors, Target
from ..reading.reader import ListOptions
from ..reading.watching import WatchOptions, type_of
from ..served_resources import NOT_FOUND_TEXT
from ..wire.decode import field_validation
from ..writing.ownership import UNKNOWN, check_manager
from ..writing.patches import PatchRequest, PatchType, patch_type
from ..writing.registry import Options, Written
from .payloads import Payload, payload_of

if TYPE_CHECKING:
    from ..http.extensions import Extension

_PATCH_TYPES = {
    pb.PATCH_TYPE_MERGE: PatchType.MERGE,
    pb.PATCH_TYPE_JSON: PatchType.JSON,
    pb.PATCH_TYPE_STRATEGIC: PatchType.STRATEGIC,
    pb.PATCH_TYPE_APPLY: PatchType.APPLY,
}


class ObjectsServicer(pb_grpc.ObjectsServicer):
    """Objects over gRPC; who calls is what its certificate says."""

    def __init__(
        self,
        operations: Operations,
        authorizers: Authorizers,
        extension: Callable[[str, str, User], Awaitable["Extension | None"]],
        *,
        is_secure: bool,
    ) -> None:
        """`extension` finds the server that answers for a group that is not ours."""
        self._operations = operations
        self._extension = extension
        self._authorizers = authorizers
        self._is_secure = is_secure

    async def Get(self, request: pb.GetRequest, context: Context) -> pb.ObjectReply:
        """One object."""
        target, _ = await self._target(request.ref, "get", context)
        payload = payload_of(request.payload)
        if target.subresource == "scale":
            raw = await self._operations.get(target, request.resource_version)
            return pb.ObjectReply(object=payload.of_json(raw))
        entry = await self._operations.entry(target, request.resource_version)
        return pb.ObjectReply(object=payload.of_entry(entry, target.served))

    async def List(self, request: pb.ListRequest, context: Context) -> pb.ListReply:
        """Many objects, or a page of them."""
        target, _ = await self._target(request.ref, "list", context, request.selection)
        payload = payload_of(request.payload)
        options = ListOptions(
            resource_version=request.resource_version,
            match=request.resource_version_match,
            limit=request.limit,
            continue_=getattr(request, "continue"),
            message_bytes=MESSAGE_BYTES_MAX,
        )
        listed = await self._operations.list(target, _selectors(request.selection), options)
        reply = pb.ListReply(
            items=[payload.of_entry(item, target.served) for item in listed.items],
            resource_version=str(listed.revision),
            remaining_item_count=listed.remaining or 0,
        )
        setattr(reply, "continue", listed.continue_)
        return reply

    async def Watch(
        self, request: pb.WatchRequest, context: Context
    ) -> AsyncIterator[pb.WatchEvent]:
        """Changes, until the deadline."""
        target, _ = await self._target(request.ref, "watch", context, request.selection)
        payload = payload_of(request.payload)
        options = WatchOptions(
            resource_version=request.resource_version,
            match=NOT_OLDER_THAN if request.send_initial_events else "",
            bookmarks=request.allow_bookmarks,
            send_initial_events=request.send_initial_events or None,
            timeout_s=request.timeout_seconds,
        )
        watch = await self._operations.watch(target, _selectors(request.selection), options)
        async with aclosing(watch.batches()) as batches:
            async for batch in batches:
                for told in batch:
                    yield pb.WatchEvent(
                        type=type_of(told), object=payload.of_told(told, target.served)
                    )

    async def Create(self, request: pb.CreateRequest, context: Context) -> pb.ObjectReply:
        """Create an object, or a subresource such as a binding."""
        target, user = await self._target(request.ref, "create", context)
        payload, options = payload_of(request.payload), _options(request.options)
        written = await self._operations.create(
            target, request.object, options, user, payload.media_type
        )
        return _reply(written, payload)

    async def Update(self, request: pb.UpdateRequest, context: Context) -> pb.ObjectReply:
        """Replace an object."""
        target, _ = await self._target(request.ref, "update", context)
        payload, options = payload_of(request.payload), _options(request.options)
        written = await self._operations.update(target, request.object, options, payload.media_type)
        return _reply(written, payload)

    async def Patch(self, request: pb.PatchRequest, context: Context) -> pb.ObjectReply:
        """Patch an object."""
        target, _ = await self._target(request.ref, "patch", context)
        kind = _PATCH_TYPES.get(request.type) or patch_type(str(request.type))
        patch = PatchRequest(kind, request.patch)
        options = replace(_options(request.options), force=request.force)
        payload = payload_of(request.payload)
        return _reply(await self._operations.patch(target, patch, options), payload)

    async def Delete(self, request: pb.DeleteRequest, context: Context) -> pb.ObjectReply:
        """Delete an object."""
        target, _ = await self._target(request.ref, "delete", context)
        payload = payload_of(request.payload)
        written = await self._operations.delete(
            target, request.options, dry_run=False, media_type=payload.media_type
        )
        return _reply(written, payload)

    async def DeleteCollection(
        self, request: pb.DeleteCollectionRequest, context: Context
    ) -> pb.ObjectReply:
        """Delete many objects, those of another server if they are of its group."""
        payload = payload_of(request.payload)
        ref = request.ref
        try:
            target, _ = await self._target(ref, "deletecollection", context, request.selection)
        except NotFound:
            extension = await self._extension(ref.group, ref.version, await self._user(context))
            if extension is None:
                raise
            place = f"{ref.group}/{ref.version}/namespaces/{ref.namespace}/{ref.resource}"
            await extension.ask(f"/apis/{place}", "DELETE")
            return pb.ObjectReply(object=payload.of_json(orjson.dumps(_SUCCESS)))
        await self._operations.delete_collection(
            target,
            _selectors(request.selection),
            request.options,
            dry_run=False,
            media_type=payload.media_type,
        )
        return pb.ObjectReply(object=payload.of_json(orjson.dumps(_SUCCESS)))

    async def RequestProgress(
        self, request: pb.RequestProgressRequest, context: Context
    ) -> pb.RequestProgressReply:
        """Bookmarks for all who watch."""
        await self._user(context)
        revision = await self._operations.request_progress()
        return pb.RequestProgressReply(resource_version=str(revision))

    async def Ask(self, request: pb.AskRequest, context: Context) -> pb.ObjectReply:
        """What another server answers."""
        user = await self._user(context)
        whole = request.path.partition("?")[0]
        match whole.strip("/").split("/"):
            case ["apis", group, version]:  # what the server has
                access = Access(verb="get", path=whole)
            case _:
                path = parse(whole)
                if path is None or not path.group:
                    raise NotFound(NOT_FOUND_TEXT)
                group, version = path.group, path.version
                access = access_to(
                    "get" if path.name else "list",
                    group,
                    version,
                    path.resource,
                    path.namespace,
                    path.name,
                    path.subresource,
                )
        await self._authorizers.check(user, access)
        extension = await self._extension(group, version, user)
        if extension is None:
            raise NotFound(NOT_FOUND_TEXT)
        return pb.ObjectReply(object=await extension.ask(request.path))

    async def Discover(self, request: pb.DiscoverRequest, context: Context) -> pb.DiscoverReply:
        """Every resource that is served."""
        await self._user(context)
        return pb.DiscoverReply(
            resources=[
                pb.ApiResource(
                    group=served.resource.group,
                    version=served.resource.version,
                    resource=served.resource.plural,
                    kind=served.resource.kind,
                    namespaced=served.resource.namespaced,
                    verbs=served.verbs,
                )
                for served in self._operations.resources.all()
            ]
        )

    async def _target(
        self,
        ref: pb.ResourceRef,
        verb: str,
        context: Context,
        selection: pb.Selection | None = None,
    ) -> tuple[Target, User]:
        access = access_to(
            verb,
            ref.group,
            ref.version,
            ref.resource,
            ref.namespace,
            ref.name,
            ref.subresource,
        )
        if selection is not None:
            access = selecting(access, selection.label_selector, selection.field_selector)
        user = await self._user(context)
        await self._authorizers.check(user, access)
        served = await self._operations.find(ref.group, ref.version, ref.resource)
        namespace = ref.namespace if served.resource.namespaced else ""
        return Target(served, namespace, ref.name, ref.subresource, user), user

    async def _user(self, context: Context) -> User:
        if not self._is_secure:
            return UNSECURED
        identity = peer_identity(context)
        if identity is None or not identity.user:
            raise Unauthorized("Unauthorized")
        user = of_certificate(identity.user, identity.groups)
        for key, value in context.invocation_metadata() or ():
            if key == "impersonate-user":
                user = await renamed(user, str(value), self._authorizers)
                if (event := CURRENT.get()) is not None:
                    event.impersonate(user, "")
        return user


_SUCCESS: Json = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"}


def _selectors(selection: pb.Selection) -> Selectors:
    return Selectors(selection.label_selector, selection.field_selector)


def _options(options: pb.WriteOptions) -> Options:
    check_manager(options.field_manager)
    return Options(
        options.dry_run,
        field_validation(options.field_validation),
        manager=options.field_manager or UNKNOWN,
    )


def _reply(written: Written, payload: Payload) -> pb.ObjectReply:
    return pb.ObjectReply(object=payload.of_json(written.raw))
