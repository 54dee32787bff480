"""The dynamic client: the Kubernetes API on plain JSON trees. The typed client builds on it.

Use it for objects whose kind is known only at run time, or to see every field.
"""

import copy
import random
from collections.abc import AsyncGenerator, Iterable, Iterator, Sequence
from contextlib import aclosing
from enum import Enum
from typing import TYPE_CHECKING, Self

import grpc
import msgspec
import orjson

from pybernetes.component.rpc.progress import Progress
from pybernetes.component.stale_watches import Watches
from pybernetes.formats import go_marshal
from pybernetes.machinery.api_versions import rank
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.objects import v1_pb2 as pb

from .calls import Calls, Fence, ref
from .gate import Gate
from .requests import Requests
from .tokens import Token

if TYPE_CHECKING:
    from prometheus_client.core import Metric

Trees = list[Json]
JsonPatch = list[Json]
"""RFC 6902 operations."""

TIMEOUT_S = 10.0
"""The default deadline of a call: long enough to ride out a restart of the server."""


class PatchType(Enum):
    """The format of a patch."""

    MERGE = pb.PATCH_TYPE_MERGE
    """RFC 7386: null deletes, lists are replaced."""
    JSON = pb.PATCH_TYPE_JSON
    """RFC 6902: a list of operations."""
    STRATEGIC = pb.PATCH_TYPE_STRATEGIC
    """Strategic merge patch: lists are merged by key."""
    APPLY = pb.PATCH_TYPE_APPLY
    """Server-side apply."""


@dataclass(frozen=True, slots=True)
class JsonEvent:
    """A watch event whose object is a JSON tree."""

    type: str
    object: Json


@dataclass(frozen=True, slots=True)
class ApiResource:
    """One version of a resource, as in discovery."""

    resource: Resource
    verbs: tuple[str, ...]
    short_names: tuple[str, ...]


def preferred(entries: Iterable[ApiResource]) -> list[ApiResource]:
    """Return each resource once, in its preferred version."""
    versions: dict[tuple[str, str], list[ApiResource]] = {}
    for entry in entries:
        versions.setdefault((entry.resource.group, entry.resource.plural), []).append(entry)
    return [
        min(candidates, key=lambda entry: rank(entry.resource.version))
        for candidates in versions.values()
    ]


class RawObjects:
    """A dynamic client on one gRPC channel; the caller owns and closes the channel."""

    def __init__(
        self,
        channel: grpc.aio.Channel,
        *,
        field_manager: str,
        timeout_s: float = TIMEOUT_S,
        rng: random.Random | None = None,
        progress: Progress | None = None,
        token: Token | None = None,
    ) -> None:
        self.progress = progress or Progress()
        """Tracks the pending work of this client's informers, queues and recorders."""
        self.watches = Watches()
        """Tracks whether the informers of this client and its copies are stale."""
        self._calls = Calls(
            channel,
            timeout_s=timeout_s,
            rng=rng or random.Random(),
            wrote=self.progress.wrote,
            token=token,
        )
        self._write_options = pb.WriteOptions(field_manager=field_manager)

    @property
    def requests(self) -> Requests:
        """The request metrics of this channel, including impersonated requests."""
        return self._calls.requests

    def metrics(self, host: str) -> "Iterator[Metric]":
        """Yield the metrics of requests and watches; `host` is the API server's address."""
        yield from self.requests.metrics(host)
        yield from self.watches.metrics()

    @property
    def fence(self) -> Fence:
        """The write deadline that leader election sets; shared by this client and its copies."""
        return self._calls.fence

    @property
    def gate(self) -> Gate:
        """The gate that a node fault closes; shared by this client and its copies."""
        return self._calls.gate

    def with_options(
        self,
        *,
        field_manager: str | None = None,
        dry_run: bool | None = None,
        field_validation: str | None = None,
        user: str | None = None,
    ) -> Self:
        """Return a client on the same channel with other options, which mostly affect writes.

        `dry_run`: the server does everything except store. `field_validation`: how unknown fields
        are handled, `Strict` (BadRequest), `Warn` or `Ignore`. `user`: the user to impersonate.
        """
        options = pb.WriteOptions()
        options.CopyFrom(self._write_options)
        if field_manager is not None:
            options.field_manager = field_manager
        if dry_run is not None:
            options.dry_run = dry_run
        if field_validation is not None:
            options.field_validation = field_validation
        other = copy.copy(self)
        other._write_options = options
        if user is not None:
            other._calls = self._calls.acting_as(user)
        return other

    async def get_raw(
        self, resource: Resource, name: str, namespace: str = "", *, subresource: str = ""
    ) -> Json:
        """Return one object as its JSON tree."""
        return _parse_json(await self._calls.get(ref(resource, namespace, name, subresource)))

    async def list_raw(
        self,
        resource: Resource,
        namespace: str = "",
        *,
        label_selector: str = "",
        field_selector: str = "",
    ) -> Trees:
        """Return the objects that match the selectors, as JSON trees."""
        listed = await self._calls.list(
            ref(resource, namespace), selection_of(label_selector, field_selector)
        )
        return [_parse_json(item) for item in listed.items]

    async def list_raw_at(
        self, resource: Resource, namespace: str = "", *, field_selector: str = ""
    ) -> tuple[Trees, str]:
        """Return the matching objects, and the resourceVersion at which to start `watch_raw`."""
        selection = selection_of(label_selector="", field_selector=field_selector)
        listed = await self._calls.list(ref(resource, namespace), selection)
        return [_parse_json(item) for item in listed.items], listed.resource_version

    async def watch_raw(
        self,
        resource: Resource,
        namespace: str = "",
        *,
        resource_version: str,
        label_selector: str = "",
        field_selector: str = "",
        bookmarks: bool = True,
    ) -> AsyncGenerator[JsonEvent]:
        """Like `ObjectsClient.watch`, but yield the objects as JSON trees."""
        events = self._calls.watch(
            ref(resource, namespace),
            selection_of(label_selector, field_selector),
            resource_version=resource_version,
            bookmarks=bookmarks,
        )
        async with aclosing(events):
            async for event in events:
                yield JsonEvent(event.type, _parse_json(event.object))

    async def create_raw(
        self,
        resource: Resource,
        obj: Json,
        namespace: str = "",
        *,
        subresource: str = "",
        name: str = "",
    ) -> Json:
        """Create from a JSON tree; return the response, whatever its kind."""
        return _parse_json(await self._create(resource, obj, namespace, subresource, name))

    async def patch_raw(
        self,
        resource: Resource,
        name: str,
        patch: Json | JsonPatch,
        namespace: str = "",
        *,
        patch_type: PatchType = PatchType.MERGE,
        subresource: str = "",
        force: bool = False,
    ) -> Json:
        """Patch an object and return it as its JSON tree."""
        response = await self._patch(
            resource,
            name,
            patch,
            namespace,
            patch_type=patch_type,
            subresource=subresource,
            force=force,
        )
        return _parse_json(response)

    async def delete_raw(
        self,
        resource: Resource,
        name: str,
        namespace: str = "",
        *,
        uid: str | None = None,
        resource_version: str | None = None,
        grace_period_s: int | None = None,
        propagation: str | None = None,
    ) -> Json:
        """Delete an object; return its final state, or a Status."""
        options = delete_options(
            uid=uid,
            resource_version=resource_version,
            grace_period_s=grace_period_s,
            propagation=propagation,
        )
        request = pb.DeleteRequest(ref=ref(resource, namespace, name), options=options)
        return _parse_json(await self._calls.delete(request))

    async def delete_collection_raw(
        self,
        resource: Resource,
        namespace: str = "",
        *,
        label_selector: str = "",
        field_selector: str = "",
        grace_period_s: int | None = None,
        propagation: str | None = None,
    ) -> None:
        """Delete all objects that match the selectors."""
        await self._calls.delete_collection(
            pb.DeleteCollectionRequest(
                ref=ref(resource, namespace),
                selection=selection_of(label_selector, field_selector),
                options=delete_options(grace_period_s=grace_period_s, propagation=propagation),
            )
        )

    async def request_progress(self) -> str:
        """Request an immediate bookmark on every watch of the server that allows bookmarks.

        Return a revision that all these watches will reach. It includes every write that was
        acknowledged before this call.
        """
        return await self._calls.request_progress()

    async def ask(self, path: str) -> Json:
        """GET a path, including its query, from an aggregated API server; return the JSON."""
        return _parse_json(await self._calls.ask(path))

    async def discover(
        self, *, non_empty_in: str = ""
    ) -> Sequence[tuple[Resource, tuple[str, ...]]]:
        """Return every version of every resource that the server offers, with its verbs.

        If `non_empty_in` names a namespace, the server may omit resources without objects in it.
        That requires permission to list all resources in the namespace. The resource `apiservices`
        is still returned if an aggregated API server is registered.
        """
        return [(entry.resource, entry.verbs) for entry in await self._discover(non_empty_in)]

    async def api_resources(self) -> Sequence[ApiResource]:
        """Like `discover`, with short names."""
        return await self._discover(non_empty_in="")

    async def preferred_resources(self, *, non_empty_in: str = "") -> Sequence[ApiResource]:
        """Like `discover`, but return each resource once, in the version that kubectl uses.

        Use this to choose a version: a write through an older one drops the fields that it lacks.
        """
        return preferred(await self._discover(non_empty_in))

    async def _discover(self, non_empty_in: str) -> Sequence[ApiResource]:
        return [
            ApiResource(
                Resource(entry.group, entry.version, entry.kind, entry.resource, entry.namespaced),
                tuple(entry.verbs),
                tuple(entry.short_names),
            )
            for entry in await self._calls.discover(non_empty_in)
        ]

    async def _create(
        self, resource: Resource, obj: Json, namespace: str, subresource: str, name: str
    ) -> bytes:
        namespace = namespace or obj.get("metadata", {}).get("namespace", "")
        return await self._calls.create(
            pb.CreateRequest(
                ref=ref(resource, namespace, name, subresource),
                object=encode_body(resource, obj),
                options=self._write_options,
            )
        )

    async def _patch(
        self,
        resource: Resource,
        name: str,
        patch: Json | JsonPatch,
        namespace: str,
        patch_type: PatchType,
        subresource: str,
        force: bool,
    ) -> bytes:
        return await self._calls.patch(
            pb.PatchRequest(
                ref=ref(resource, namespace, name, subresource),
                type=patch_type.value,
                patch=encode_body(resource, patch),
                options=self._write_options,
                force=force,
            )
        )


def encode_body(resource: Resource, body: Json | JsonPatch) -> bytes:
    """Encode an object or a patch, escaped as in Go if the API server keeps the bytes of a part."""
    has_opaque_json = resource.group == "resource.k8s.io" or resource.kind == "ControllerRevision"
    if not has_opaque_json:
        return orjson.dumps(body)
    try:
        encoded = orjson.dumps(body)
    except orjson.JSONEncodeError:  # opaque JSON from another object may have a huge integer
        encoded = msgspec.json.encode(body)
    return go_marshal.escape(encoded)


def _parse_json(encoded: bytes) -> Json:
    tree: Json = orjson.loads(encoded)
    return tree


def selection_of(label_selector: str, field_selector: str) -> pb.Selection:
    """Return the selectors as a gRPC message."""
    return pb.Selection(label_selector=label_selector, field_selector=field_selector)


def delete_options(
    uid: str | None = None,
    resource_version: str | None = None,
    grace_period_s: int | None = None,
    propagation: str | None = None,
) -> bytes:
    """Return a DeleteOptions with the given fields, as JSON."""
    options: Json = {"apiVersion": "v1", "kind": "DeleteOptions"}
    preconditions = {"uid": uid, "resourceVersion": resource_version}
    preconditions = {key: value for key, value in preconditions.items() if value is not None}
    if preconditions:
        options["preconditions"] = preconditions
    if grace_period_s is not None:
        options["gracePeriodSeconds"] = grace_period_s
    if propagation is not None:
        options["propagationPolicy"] = propagation
    return orjson.dumps(options)
