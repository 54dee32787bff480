"""What comes over gRPC is written down as if it had come over REST."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Any, TypeVar

from pybernetes.component.ids import Ids
from pybernetes.component.rpc_server import Context
from pybernetes.machinery.errors import ApiError, Unauthorized
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects import v1_pb2_grpc as pb_grpc

from .. import remarks
from ..core.audit.event import RESPONSE, Asked, Event
from ..core.auth.grants import Access
from ..servicers.objects import ObjectsServicer
from ..servicers.refs import access_of, access_of_path, rest_path
from .auditor import Auditor, value_of

Q = TypeVar("Q")
R = TypeVar("R")


class AuditedObjects(pb_grpc.ObjectsServicer):
    """Objects over gRPC, with an event for each call that names a resource."""

    def __init__(self, inner: ObjectsServicer, auditor: Auditor, ids: Ids) -> None:
        self._inner = inner
        self._auditor = auditor
        self._ids = ids

    async def Get(self, request: pb.GetRequest, context: Context) -> pb.ObjectReply:
        """One object."""
        return await self._followed(self._inner.Get, "get", request, context)

    async def List(self, request: pb.ListRequest, context: Context) -> pb.ListReply:
        """Many objects, or a page of them."""
        return await self._followed(self._inner.List, "list", request, context)

    async def Create(self, request: pb.CreateRequest, context: Context) -> pb.ObjectReply:
        """Create an object, or a subresource."""
        return await self._followed(self._inner.Create, "create", request, context)

    async def Update(self, request: pb.UpdateRequest, context: Context) -> pb.ObjectReply:
        """Replace an object."""
        return await self._followed(self._inner.Update, "update", request, context)

    async def Patch(self, request: pb.PatchRequest, context: Context) -> pb.ObjectReply:
        """Patch an object."""
        return await self._followed(self._inner.Patch, "patch", request, context)

    async def Delete(self, request: pb.DeleteRequest, context: Context) -> pb.ObjectReply:
        """Delete an object."""
        return await self._followed(self._inner.Delete, "delete", request, context)

    async def DeleteCollection(
        self, request: pb.DeleteCollectionRequest, context: Context
    ) -> pb.ObjectReply:
        """Delete many objects."""
        return await self._followed(
            self._inner.DeleteCollection, "deletecollection", request, context
        )

    async def RequestProgress(
        self, request: pb.RequestProgressRequest, context: Context
    ) -> pb.RequestProgressReply:
        """Bookmarks for all who watch."""
        return await self._inner.RequestProgress(request, context)

    async def Discover(self, request: pb.DiscoverRequest, context: Context) -> pb.DiscoverReply:
        """Every resource that is served."""
        return await self._inner.Discover(request, context)

    async def Ask(self, request: pb.AskRequest, context: Context) -> pb.ObjectReply:
        """What another server answers."""
        event = self._begun(access_of_path(request.path)[0], request.path, context)
        return await self._completed(event, self._inner.Ask(request, context))

    async def Watch(
        self, request: pb.WatchRequest, context: Context
    ) -> AsyncIterator[pb.WatchEvent]:
        """Changes, until the deadline."""
        ref = request.ref
        event = self._begun(access_of(ref, "watch"), rest_path(ref), context)
        try:
            events: Any = self._inner.Watch(request, context)
            async with aclosing(events):
                async for each in events:
                    yield each
        except ApiError as error:
            if event is not None:
                event.answered(error.http_code, error.to_status())
            raise
        finally:
            self._auditor.end()

    async def _followed(
        self, method: Callable[[Q, Context], Awaitable[R]], verb: str, request: Q, context: Context
    ) -> R:
        ref: pb.ResourceRef = request.ref  # type: ignore[attr-defined]
        event = self._begun(access_of(ref, verb), rest_path(ref), context)
        return await self._completed(event, method(request, context))

    async def _completed(self, event: Event | None, call: Awaitable[R]) -> R:
        if event is None:
            return await call
        said = remarks.begin()
        try:
            reply = await call
            body = reply.object if isinstance(reply, pb.ObjectReply) else b""
            shown = value_of(body, "") if body and event.level >= RESPONSE else None
            event.answered(event.code or 200, shown)
            return reply
        except ApiError as error:
            event.answered(error.http_code, error.to_status())
            raise
        finally:
            event.annotations.update(said.annotations)
            self._auditor.end()

    def _begun(self, access: Access, uri: str, context: Context) -> Event | None:
        said = dict(context.invocation_metadata() or ())
        address = str(context.peer()).partition(":")[2].rpartition(":")[0].strip("[]")
        audit_id = str(said.get("audit-id") or self._ids.uid())
        asked = Asked(uri, audit_id, str(said.get("user-agent", "")), (address,) if address else ())
        try:
            user = self._inner.caller(context)
        except Unauthorized:
            self._auditor.unauthenticated(asked, access, access.version, "Authentication failed")
            raise
        return self._auditor.follow(asked, user, access, access.version)
