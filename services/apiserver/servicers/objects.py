"""The Objects service: the same operations as REST, for our own services."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import urlencode

import orjson

from pybernetes.component.rpc_server import MESSAGE_BYTES_MAX, Context, peer_identity
from pybernetes.machinery.errors import BadRequest, NotFound, Unauthorized
from pybernetes.machinery.resource import Json
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects import v1_pb2_grpc as pb_grpc

from ..audit.current import CURRENT
from ..auth.authn import UNSECURED, User, of_certificate
from ..auth.authz import Authorizers
from ..auth.impersonation import as_service_account, impersonated
from ..core.auth.accesses import selecting
from ..core.auth.grants import Access
from ..core.custom.kind import CustomResource
from ..core.watching.list_rules import NOT_OLDER_THAN
from ..operations import Operations, Selectors, Target
from ..reading.reader import ListOptions
from ..reading.watching import WatchOptions, type_of
from ..served_resources import NOT_FOUND_TEXT
from ..wire.decode import field_validation
from ..writing.ownership import UNKNOWN, check_manager
from ..writing.patches import PatchRequest, PatchType, patch_type
from ..writing.registry import Options, Written
from .payloads import Payload, payload_of
from .refs import access_of, access_of_path, check_scope, check_segments, rest_path

if TYPE_CHECKING:
    from ..audit.auditor import Auditor
    from ..http.extensions import Extension

_DISCOVERY = Access(verb="get", path="/apis")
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
        auditor: "Auditor | None" = None,
    ) -> None:
        """`extension` finds the server that answers for a group that is not ours."""
        self._operations = operations
        self._extension = extension
        self._authorizers = authorizers
        self._is_secure = is_secure
        self._auditor = auditor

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
        if self._auditor is not None and (event := CURRENT.get()) is not None:
            event.answered(200)
            self._auditor.started()
        async with aclosing(watch.batches()) as batches:
            async for batch in batches:
                for told in batch:
                    yield pb.WatchEvent(
                        type=type_of(told), object=payload.of_told(told, target.served)
                    )

    async def Create(self, request: pb.CreateRequest, context: Context) -> pb.ObjectReply:
        """Create an object, or a subresource such as a binding."""
        target, user = await self._target(request.ref, "create", context, body=request.object)
        payload, options = payload_of(request.payload), _options(request.options)
        written = await self._operations.create(
            target, request.object, options, user, payload.media_type
        )
        return _reply(written, payload)

    async def Update(self, request: pb.UpdateRequest, context: Context) -> pb.ObjectReply:
        """Replace an object."""
        target, _ = await self._target(request.ref, "update", context, body=request.object)
        payload, options = payload_of(request.payload), _options(request.options)
        written = await self._operations.update(target, request.object, options, payload.media_type)
        return _reply(written, payload)

    async def Patch(self, request: pb.PatchRequest, context: Context) -> pb.ObjectReply:
        """Patch an object."""
        target, _ = await self._target(request.ref, "patch", context, body=request.patch)
        kind = _PATCH_TYPES.get(request.type) or patch_type(str(request.type))
        patch_type(kind.value, is_strategic=not isinstance(target.served, CustomResource))
        patch = PatchRequest(kind, request.patch)
        options = replace(_options(request.options), force=request.force)
        payload = payload_of(request.payload)
        return _reply(await self._operations.patch(target, patch, options), payload)

    async def Delete(self, request: pb.DeleteRequest, context: Context) -> pb.ObjectReply:
        """Delete an object."""
        target, _ = await self._target(request.ref, "delete", context, body=request.options)
        payload = payload_of(request.payload)
        written = await self._operations.delete(
            target, request.options, dry_run=False, media_type=payload.media_type
        )
        return _reply(written, payload)

    async def DeleteCollection(
        self, request: pb.DeleteCollectionRequest, context: Context
    ) -> pb.ObjectReply:
        """Delete many objects, those of another server if they are of its group."""
        ref, verb = request.ref, "deletecollection"
        user = await self._authorized(ref, verb, context, request.selection)
        payload = payload_of(request.payload)
        try:
            target = await self._resolved(ref, verb, user, request.options)
        except NotFound:
            extension = await self._extension(ref.group, ref.version, user)
            if extension is None or ref.name or ref.subresource:
                raise
            path, query = rest_path(ref), self._deletion_query(request, payload)
            await extension.ask(f"{path}?{query}" if query else path, "DELETE")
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
        await self._user(context, _DISCOVERY)
        revision = await self._operations.request_progress()
        return pb.RequestProgressReply(resource_version=str(revision))

    async def Ask(self, request: pb.AskRequest, context: Context) -> pb.ObjectReply:
        """What another server answers."""
        access, group, version = access_of_path(request.path)
        user = await self._user(context, access)
        await self._check(user, access)
        extension = await self._extension(group, version, user) if group else None
        if extension is None:
            raise NotFound(NOT_FOUND_TEXT)
        return pb.ObjectReply(object=await extension.ask(request.path))

    async def Discover(self, request: pb.DiscoverRequest, context: Context) -> pb.DiscoverReply:
        """Every resource that is served."""
        await self._user(context, _DISCOVERY)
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

    def caller(self, context: Context) -> User:
        """Return the user that the client certificate names. Raises Unauthorized."""
        if not self._is_secure:
            return UNSECURED
        identity = peer_identity(context)
        if identity is None or not identity.user:
            raise Unauthorized("Unauthorized")
        return of_certificate(identity.user, identity.groups)

    async def _target(
        self,
        ref: pb.ResourceRef,
        verb: str,
        context: Context,
        selection: pb.Selection | None = None,
        body: bytes = b"",
    ) -> tuple[Target, User]:
        user = await self._authorized(ref, verb, context, selection)
        return await self._resolved(ref, verb, user, body), user

    async def _authorized(
        self, ref: pb.ResourceRef, verb: str, context: Context, selection: pb.Selection | None
    ) -> User:
        access = access_of(ref, verb)
        user = await self._user(context, access)
        check_segments(ref)
        if selection is not None:
            access = selecting(access, selection.label_selector, selection.field_selector)
        await self._check(user, access)
        return user

    async def _resolved(self, ref: pb.ResourceRef, verb: str, user: User, body: bytes) -> Target:
        served = await self._operations.find(ref.group, ref.version, ref.resource)
        check_scope(ref, verb, served)
        if self._auditor is not None:
            self._auditor.sent(body, is_patch=verb == "patch")
        return Target(served, ref.namespace, ref.name, ref.subresource, user)

    async def _check(self, user: User, access: Access) -> None:
        if self._auditor is None:
            await self._authorizers.check(user, access)
        else:
            await self._auditor.check(self._authorizers, user, access)

    async def _user(self, context: Context, access: Access) -> User:
        """Return the caller, or the user that it impersonates."""
        user = self.caller(context)
        metadata = context.invocation_metadata() or ()
        pairs = [(key, str(value)) for key, value in metadata if key.startswith("impersonate-")]
        if not pairs:
            return user
        if account := await as_service_account(user, pairs, self._authorizers):
            user, constraint = account, ""
        else:
            user, constraint = await impersonated(user, access, pairs, self._authorizers)
        if self._auditor is not None:
            self._auditor.impersonated(user, constraint)
        return user

    def _deletion_query(self, request: pb.DeleteCollectionRequest, payload: Payload) -> str:
        """Return selectors and DeleteOptions as the query for an aggregated API server."""
        options = self._operations.delete_options(request.options, None, payload.media_type)
        if options.get("preconditions"):
            raise BadRequest("preconditions are not supported for aggregated resources")
        query = {
            "labelSelector": request.selection.label_selector,
            "fieldSelector": request.selection.field_selector,
            **{key: value for key, value in options.items() if key not in ("kind", "apiVersion")},
        }
        return urlencode({key: value for key, value in query.items() if value != ""}, doseq=True)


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
    if written.is_new and (event := CURRENT.get()) is not None:
        event.answered(201)
    return pb.ObjectReply(object=payload.of_json(written.raw))
