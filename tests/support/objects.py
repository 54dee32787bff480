"""FakeObjects: an in-process server of the Objects gRPC service, with fault injection.

Use it as `async with FakeObjects() as fake`, connect with `dial(fake.target, None)` and seed
objects with `fake.put(Node, tree)`.

It follows the real API server's contract (see `object_store.py`). Objects survive `stop`, so a test
can restart the server while clients are connected.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Sequence
from typing import Any, Self

import msgspec
import orjson

from pybernetes.client.kinds import Kind
from pybernetes.component.clock import Clock, SystemClock
from pybernetes.component.ids import Ids, SequentialIds
from pybernetes.component.rpc.server import RpcServer
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects import v1_pb2_grpc as pb_grpc

from .object_store import ObjectRef, ObjectStore, Selection

_PATCHES = {
    pb.PATCH_TYPE_MERGE: "merge",
    pb.PATCH_TYPE_JSON: "json",
    pb.PATCH_TYPE_STRATEGIC: "strategic",
    pb.PATCH_TYPE_APPLY: "apply",
}
VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")


class FakeObjects:
    """A server of the Objects service on a free port of 127.0.0.1."""

    def __init__(
        self,
        *,
        clock: Clock | None = None,
        ids: Ids | None = None,
        resources: Sequence[Resource] = (),
    ) -> None:
        self.store = ObjectStore(clock=clock or SystemClock(), ids=ids or SequentialIds())
        self.calls: list[tuple[str, str, str]] = []
        """(method, plural, name) of every call, in order."""
        self.resources = resources
        """The resources that `Discover` returns."""
        self.answers: dict[str, Json] = {}
        """The responses of the `Ask` RPC, by path and query."""
        self.bookmarks_after = 0
        """The number of RequestProgress calls before watches send bookmarks."""
        self.watchers: set[asyncio.Event] = set()
        self.broken = asyncio.Event()
        self._faults: dict[str, deque[errors.ApiError]] = {}
        self._port = 0
        self._rpc: RpcServer | None = None
        self.store.on_commit.append(self._wake)

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    @property
    def target(self) -> str:
        """The address to dial."""
        return f"127.0.0.1:{self._port}"

    async def start(self) -> None:
        """Start serving, on a free port at first and on the same port after a `stop`."""
        rpc = RpcServer(f"127.0.0.1:{self._port}", None)
        pb_grpc.add_ObjectsServicer_to_server(Servicer(self), rpc.server)
        rpc.add("pybernetes.objects.v1.Objects")
        self._port = await rpc.start()
        self._rpc = rpc

    async def stop(self) -> None:
        """Abort all calls and stop listening; the objects are kept."""
        if self._rpc is not None:
            await self._rpc.drain(0)
            self._rpc = None

    def fail(self, method: str, *faults: errors.ApiError) -> None:
        """Fail the next calls of `method` (`Get`, `Create` …) with these errors, without effect."""
        self._faults.setdefault(method, deque()).extend(faults)

    def break_watches(self) -> None:
        """End every watch with Unavailable, as a lost connection does."""
        self.broken.set()
        self.broken = asyncio.Event()
        self._wake()

    def put(self, kind: type[Kind], tree: Json, namespace: str = "") -> Json:
        """Store an object exactly as given, status included."""
        resource = kind.resource
        meta = dict(tree.get("metadata") or {})
        if resource.namespaced:
            meta["namespace"] = meta.get("namespace") or namespace or "default"
        head = {"apiVersion": resource.api_version, "kind": resource.kind}
        return self.store.put(
            ObjectRef(resource.group, resource.plural, meta.get("namespace", "")),
            head | tree | {"metadata": meta},
        )

    def get[T: Kind](self, kind: type[T], name: str, namespace: str = "") -> T:
        """Return the current state of an object. Raises NotFound."""
        target = ObjectRef(kind.resource.group, kind.resource.plural, namespace, name)
        return msgspec.convert(self.store.get(target), kind)

    def list[T: Kind](self, kind: type[T], namespace: str = "") -> list[T]:
        """Return the current objects of a kind."""
        target = ObjectRef(kind.resource.group, kind.resource.plural, namespace)
        return [msgspec.convert(tree, kind) for tree in self.store.list(target, Selection())]

    def remove(self, kind: type[Kind], name: str, namespace: str = "") -> None:
        """Delete an object with a grace period of zero."""
        target = ObjectRef(kind.resource.group, kind.resource.plural, namespace, name)
        self.store.delete(target, {"gracePeriodSeconds": 0})

    def admit(self, method: str, ref: pb.ResourceRef) -> ObjectRef:
        """Record a call and raise its injected fault, if any; otherwise return its target."""
        self.calls.append((method, ref.resource, ref.name))
        if waiting := self._faults.get(method):
            raise waiting.popleft()
        return ObjectRef(ref.group, ref.resource, ref.namespace, ref.name, ref.version)

    def _wake(self) -> None:
        for watcher in self.watchers:
            watcher.set()


class Servicer(pb_grpc.ObjectsServicer):
    """The gRPC servicer on top of the store."""

    def __init__(self, fake: FakeObjects) -> None:
        self._fake = fake
        self._store = fake.store

    async def Get(self, request: pb.GetRequest, context: Any) -> pb.ObjectReply:
        return _reply(self._store.get(self._fake.admit("Get", request.ref)))

    async def List(self, request: pb.ListRequest, context: Any) -> pb.ListReply:
        target = self._fake.admit("List", request.ref)
        result = self._store.list(target, _selection(request.selection))
        revision = self._store.revision
        token = getattr(request, "continue")
        if token:
            revision, start = map(int, token.split("/"))
            if revision < self._store.compacted:
                raise errors.Gone("the continue token is too old")
            result = result[start:]
        else:
            start = 0
        reply = pb.ListReply(resource_version=str(revision))
        if request.limit and len(result) > request.limit:
            result = result[: request.limit]
            setattr(reply, "continue", f"{revision}/{start + request.limit}")
        reply.items.extend(orjson.dumps(tree) for tree in result)
        return reply

    async def Watch(self, request: pb.WatchRequest, context: Any) -> AsyncIterator[pb.WatchEvent]:
        target = self._fake.admit("Watch", request.ref)
        selection = _selection(request.selection)
        sent_revision = current_revision = int(request.resource_version or self._store.revision)
        changed = asyncio.Event()
        broken = self._fake.broken
        self._fake.watchers.add(changed)
        try:
            await context.send_initial_metadata(())
            while not broken.is_set():
                changed.clear()
                events = [*self._store.events(target, selection, current_revision)]
                sent_revision = events[-1][0] if events else sent_revision
                current_revision = self._store.revision
                for _, type_, tree in events:
                    yield pb.WatchEvent(type=type_, object=orjson.dumps(tree))
                if (
                    sent_revision < current_revision
                    and request.allow_bookmarks
                    and not self._fake.bookmarks_after
                ):
                    sent_revision = current_revision
                    yield pb.WatchEvent(type="BOOKMARK", object=_bookmark(current_revision))
                await changed.wait()
            raise errors.Unavailable("the watch was broken by the test")
        finally:
            self._fake.watchers.discard(changed)

    async def Create(self, request: pb.CreateRequest, context: Any) -> pb.ObjectReply:
        target = self._fake.admit("Create", request.ref)
        tree = orjson.loads(request.object)
        match request.ref.subresource:
            case "":
                return _reply(self._store.create(target, tree))
            case "binding":
                self._store.bind(target, tree)
            case "eviction":
                self._store.delete(target, tree.get("deleteOptions") or {})
            case unknown:
                raise errors.MethodNotAllowed(f"cannot create {unknown}")
        return _reply({"kind": "Status", "apiVersion": "v1", "status": "Success"})

    async def Update(self, request: pb.UpdateRequest, context: Any) -> pb.ObjectReply:
        target = self._fake.admit("Update", request.ref)
        tree = orjson.loads(request.object)
        return _reply(self._store.update(target, tree, request.ref.subresource))

    async def Patch(self, request: pb.PatchRequest, context: Any) -> pb.ObjectReply:
        target = self._fake.admit("Patch", request.ref)
        changes = orjson.loads(request.patch)
        kind = _PATCHES[request.type]
        return _reply(self._store.patch(target, changes, kind, request.ref.subresource))

    async def Delete(self, request: pb.DeleteRequest, context: Any) -> pb.ObjectReply:
        target = self._fake.admit("Delete", request.ref)
        return _reply(self._store.delete(target, orjson.loads(request.options or b"{}")))

    async def DeleteCollection(
        self, request: pb.DeleteCollectionRequest, context: Any
    ) -> pb.ObjectReply:
        target = self._fake.admit("DeleteCollection", request.ref)
        options = orjson.loads(request.options or b"{}")
        for tree in self._store.list(target, _selection(request.selection)):
            meta = tree["metadata"]
            self._store.delete(
                ObjectRef(target.group, target.resource, meta.get("namespace", ""), meta["name"]),
                options,
            )
        return _reply({"kind": "Status", "apiVersion": "v1", "status": "Success"})

    async def RequestProgress(
        self, request: pb.RequestProgressRequest, context: Any
    ) -> pb.RequestProgressReply:
        """Return the current revision, and count down to the release of delayed bookmarks."""
        if self._fake.bookmarks_after:
            self._fake.bookmarks_after -= 1
            for watcher in self._fake.watchers:
                watcher.set()
        return pb.RequestProgressReply(resource_version=str(self._store.revision))

    async def Ask(self, request: pb.AskRequest, context: Any) -> pb.ObjectReply:
        if request.path not in self._fake.answers:
            raise errors.NotFound("the server could not find the requested resource")
        return _reply(self._fake.answers[request.path])

    async def Discover(self, request: pb.DiscoverRequest, context: Any) -> pb.DiscoverReply:
        return pb.DiscoverReply(
            resources=[
                pb.ApiResource(
                    group=r.group,
                    version=r.version,
                    resource=r.plural,
                    kind=r.kind,
                    namespaced=r.namespaced,
                    verbs=VERBS,
                )
                for r in self._fake.resources
            ]
        )


def _selection(selection: pb.Selection) -> Selection:
    return Selection(selection.label_selector, selection.field_selector)


def _bookmark(revision: int) -> bytes:
    return orjson.dumps({"metadata": {"resourceVersion": str(revision)}})


def _reply(tree: Json) -> pb.ObjectReply:
    return pb.ObjectReply(object=orjson.dumps(tree))
