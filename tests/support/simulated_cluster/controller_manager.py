"""Runs controllers whole, with their informers, queues and timers, in a synchronous test.

A test writes objects and reads the result. Virtual time passes only in `wait`, and for `SETTLE_S`
before the first read after a write.
"""

import asyncio
import random
from contextlib import closing, suppress
from functools import cache
from typing import Any

import orjson

from pybernetes.api.core_v1 import Event
from pybernetes.client.kinds import Kind
from pybernetes.component.rpc.progress import Blocked
from pybernetes.machinery import errors, owners, patch
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.schema import scheme
from pybernetes.services.apiserver.core.served_resources import ServedResources
from pybernetes.services.apiserver.wire.decode import FieldValidation, normalised
from pybernetes.services.controller.config import Config
from pybernetes.services.controller.shell import controllers_of
from tests.support.loop import SimLoop
from tests.support.object_store import ObjectRef

from . import components
from .api import Api, LoopClock

SETTLE_S = 1.0
_METADATA = (
    "namespace",
    "labels",
    "annotations",
    "finalizers",
    "creationTimestamp",
    "deletionTimestamp",
    "ownerReferences",
)


class ControllerApi(Api):
    """Also applies defaults, and serves the subresources and reviews that controllers use."""

    def __init__(self, rng: random.Random, clock: LoopClock) -> None:
        super().__init__(rng, clock)
        self.permissions: set[tuple[str, str]] = set()
        """The user and subresource of each SubjectAccessReview that is allowed."""
        self.refused: set[str] = set()
        """The names whose deletion, eviction or scale is refused, and the plurals whose list is."""
        self.patched_through: dict[str, str] = {}
        """The API version of the last patch of each name."""
        self.lost_responses: dict[str, errors.ApiError] = {}
        """By plural, the error that the next create returns although its object is stored."""

    async def Delete(self, request: pb.DeleteRequest, context: Any) -> pb.ObjectReply:
        if request.ref.name in self.refused:
            raise errors.Forbidden("denied by a webhook")
        return await super().Delete(request, context)

    async def Discover(self, request: pb.DiscoverRequest, context: Any) -> pb.DiscoverReply:
        self.objects.admit("Discover", pb.ResourceRef())
        return await super().Discover(request, context)

    async def List(self, request: pb.ListRequest, context: Any) -> pb.ListReply:
        if request.ref.resource in self.refused:
            raise errors.Internal("the conversion webhook failed")
        return await super().List(request, context)

    async def Get(self, request: pb.GetRequest, context: Any) -> pb.ObjectReply:
        reply = await super().Get(request, context)
        if request.ref.subresource != "scale":
            return reply
        if request.ref.name in self.refused:
            raise errors.Forbidden("denied by a webhook")
        tree = orjson.loads(reply.object)
        if "replicas" not in tree.get("spec", {}):
            raise errors.NotFound("the server could not find the requested resource")
        pairs = tree["spec"]["selector"].get("matchLabels", {}).items()
        replicas = {"replicas": tree["spec"]["replicas"]}
        status = replicas | {"selector": ",".join(map("=".join, pairs))}
        return _reply({"metadata": tree["metadata"], "spec": replicas, "status": status})

    async def Create(self, request: pb.CreateRequest, context: Any) -> pb.ObjectReply:
        ref = request.ref
        tree = orjson.loads(request.object)
        if ref.subresource == "eviction" and ref.name in self.refused:
            raise errors.Forbidden("denied by a webhook")
        if ref.subresource == "token":
            return _reply({"status": {"token": f"token of {ref.name}"}})
        if ref.resource == "subjectaccessreviews":
            asked = tree["spec"]["user"], tree["spec"]["resourceAttributes"]["subresource"]
            return _reply({"status": {"allowed": asked in self.permissions}})
        if not ref.subresource:
            where = ObjectRef(ref.group, ref.resource, version=ref.version)
            request.object = orjson.dumps(_defaulted(where, tree))
        reply = await super().Create(request, context)
        if ref.resource in self.lost_responses:
            raise self.lost_responses.pop(ref.resource)
        return reply

    async def Patch(self, request: pb.PatchRequest, context: Any) -> pb.ObjectReply:
        self.patched_through[request.ref.name] = request.ref.version
        part = request.ref.subresource
        request.ref.subresource = {"scale": "", "approval": "status"}.get(part, part)
        reply = await super().Patch(request, context)
        meta = orjson.loads(request.patch).get("metadata", {}) | {"resourceVersion": ""}
        if request.ref.subresource == "status" and meta.keys() & set(_METADATA):
            request.ref.subresource, request.patch = "", orjson.dumps({"metadata": meta})
            return await super().Patch(request, context)
        return reply


class ControllerManager:
    """The named controllers on an in-memory API server; namespaced objects are in `default`."""

    def __init__(self, *names: str, seed: int = 0, **flags: Any) -> None:
        self._loop = SimLoop()
        self.clock = LoopClock(self._loop)
        self.api = ControllerApi(random.Random(seed), self.clock)
        self._store = self.api.objects.store
        self._names = names
        self._config = Config(**flags)
        self._is_settled = False
        self._start()

    def serve(self, *kinds: Any) -> None:
        """Set the kinds that discovery returns."""
        self.api.objects.resources = [getattr(kind, "resource", kind) for kind in kinds]

    def put[T: Kind](self, kind: type[T], name: str, owner: Any = None, **members: Any) -> T:
        """Store an object with its defaults; `labels` and the like go into its metadata."""
        tree = _tree(name, members)
        if owner is not None:
            meta = owner.metadata
            reference = owners.reference(owner.resource, meta.name, meta.uid, controller=True)
            tree["metadata"]["ownerReferences"] = [reference]
        stored = self.api.objects.put(kind, _defaulted(_ref(kind.resource, name, ""), tree))
        self._is_settled = False
        return self.api.objects.get(kind, name, stored["metadata"].get("namespace", ""))

    def edit(self, kind: Any, name: str, namespace: str = "default", **members: Any) -> None:
        """Apply a merge patch to an object, its status included."""
        ref = _ref(kind.resource, name, namespace)
        tree = _defaulted(ref, patch.merge(self._store.get(ref), _tree(name, members)))
        if "status" in members:
            self._store.put(ref, tree)
        else:
            self._store.update(ref, tree)
        self._is_settled = False

    def delete(self, kind: Any, name: str, namespace: str = "default", **options: Any) -> None:
        self._store.delete(_ref(kind.resource, name, namespace), options)
        self._is_settled = False

    def delay(self, kind: Any, seconds: float) -> None:
        """Make the caches of a kind lag from now on."""
        self._settle()
        self.api.watch_delays_s[kind.resource.plural] = seconds

    def all[T: Kind](self, kind: type[T]) -> list[T]:
        self._settle()
        return self.api.objects.list(kind)

    def get[T: Kind](self, kind: type[T], name: str) -> T:
        (found,) = (each for each in self.all(kind) if each.metadata.name == name)
        return found

    def names(self, kind: Any) -> list[str]:
        return [each.metadata.name for each in self.all(kind)]

    def events(self, reason: str) -> list[str]:
        """Return the messages of the Events with a reason."""
        return [each.message for each in self.all(Event) if each.reason == reason]

    def wait(self, seconds: float = SETTLE_S) -> None:
        """Let virtual time pass. Raises what crashed the controllers."""
        self._loop.run_until_complete(asyncio.wait([self._task], timeout=seconds))
        if self._task.done():
            self._task.result()
        self._is_settled = True

    def restart(self) -> None:
        self._stop()
        self._start()

    def check_nothing_is_left(self) -> None:
        """Fail if a restart finds work, since an event was missed, or a reconcile keeps failing."""
        self.wait(SETTLE_S + 2 * max(self.api.watch_delays_s.values(), default=0))
        before = len(self._store.history)
        self.restart()
        self.wait()
        writes = [each for each in self._store.history[before:] if each.where.resource != "events"]
        assert not writes, f"only a restart caused {writes[0]}"
        left = [key for each in controllers_of(self._client.progress) for key in each.left()]
        assert not (blocked := [key for key in left if isinstance(key, Blocked)]), blocked

    def close(self) -> None:
        with closing(self._loop):
            self._stop()
            self._loop.run_until_complete(self._loop.shutdown_asyncgens())

    def _settle(self) -> None:
        if not self._is_settled:
            self.wait()

    def _start(self) -> None:
        self._client = self.api.client()
        self._is_settled = False
        running = components.run_controllers(self._client, self._names, self._config)
        self._task = self._loop.create_task(running)

    def _stop(self) -> None:
        self._task.cancel()
        with suppress(asyncio.CancelledError):
            self._loop.run_until_complete(self._task)


def _tree(name: str, members: Json) -> Json:
    meta = {key: members[key] for key in _METADATA if key in members}
    rest = {key: value for key, value in members.items() if key not in meta}
    return {"metadata": {"name": name, **meta}, **rest}


def _ref(resource: Resource, name: str, namespace: str) -> ObjectRef:
    namespace = namespace if resource.namespaced else ""
    return ObjectRef(resource.group, resource.plural, namespace, name, resource.version)


@cache
def _built_in() -> ServedResources:
    return ServedResources(scheme.load())


def _defaulted(ref: ObjectRef, tree: Json) -> Json:
    served = _built_in().at(ref.group, ref.version, ref.resource)
    if served is None:
        return tree
    return normalised(orjson.loads(orjson.dumps(tree)), served.type, FieldValidation.STRICT).tree


def _reply(tree: Json) -> pb.ObjectReply:
    return pb.ObjectReply(object=orjson.dumps(tree))
