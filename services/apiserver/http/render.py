"""Renders objects, lists and watch events in the format that the client negotiated.

Objects arrive as JSON bytes, and are parsed only if the format requires it.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from datetime import datetime
from functools import cached_property, partial

import msgspec
import orjson

from pybernetes.formats import go_marshal, json_parts, yaml_values
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json
from pybernetes.schema import nulls, opaque, scheme, wire
from pybernetes.schema.scheme import ResourceType

from ..core import strategies, table, trees
from ..core.custom.kind import CustomResource
from ..core.resource import Strategy
from ..core.watching.entry import Encoding, Entry
from ..core.watching.watch_cache import Delivery, json_line
from ..core.writing import versions
from ..core.writing.scale import Scales
from ..reading import watching
from ..reading.reader import Listed
from ..reading.watching import Bookmark, WatchItem
from ..wire import decode, protobuf
from ..wire.body import ListBody
from ..wire.encoding import json_items_encoding, protobuf_encoding, rest_json
from ..wire.messages import JSON_TYPE, Response
from ..wire.negotiate import PARTIAL, PROTOBUF_TYPE, TABLE, Form

PRETTY_BYTES_MAX = 4 << 20
"""Larger responses are not pretty-printed."""

YAML_BATCH_SIZE = 8
"""List items rendered before yielding to the event loop."""

_META_GROUP = "meta.k8s.io"
_SCALE_STRATEGY = Scales()


class Renderer:
    """Renders objects of one resource in one negotiated format."""

    def __init__(
        self,
        served: ResourceType,
        form: Form,
        include: str,
        now: Callable[[], datetime],
        subresource: str = "",
    ) -> None:
        """`include` is the `includeObject` parameter, which tells what a Table's rows carry."""
        self._served = served
        self._strategy = _SCALE_STRATEGY if subresource == "scale" else strategies.of(served)
        """The kind's own rules, which give a Table its columns and the order of its rows."""
        self._subresource = subresource
        self._form = form
        self._include_object = include or "Metadata"
        self._now = now
        self._has_rendered_columns = False
        """Whether a Table was rendered. Of a watch's Tables, only the first defines the columns."""

    @property
    def can_render_entries(self) -> bool:
        """Whether `render_entry` can render a response without parsing the object's JSON again."""
        return self._form.media_type == PROTOBUF_TYPE and not self._form.convert

    def render_entry(self, entry: Entry) -> Response:
        """Render a cache entry as protobuf."""
        return Response(200, protobuf_encoding(self._served).body(entry), PROTOBUF_TYPE)

    def render_object(self, raw: bytes, status: int = 200) -> Response:
        """Render one object or a Status."""
        if _is_status(raw):
            return response(raw, self._form, status)
        if not self._form.convert:
            return response(self._with_nulls(raw), self._form, status)
        obj: Json = opaque.loads(self._served.type, raw)
        if self._form.convert == TABLE:
            metadata = {"resourceVersion": trees.text_at(obj, "metadata.resourceVersion")}
            return self._response_of(self._table([obj], metadata), status)
        return self._response_of(self._partial_object(trees.dict_at(obj, "metadata")), status)

    def _with_nulls(self, raw: bytes) -> bytes:
        """Add the nulls that Kubernetes shows for some unset fields. They are not stored."""
        if self._form.media_type == PROTOBUF_TYPE:
            return raw
        type_ = scheme.load().type_of(self._served, self._subresource)
        if type_ is self._served.type:
            return rest_json(raw, self._served)  # adds the nulls too
        return nulls.in_json(type_, raw)  # a subresource with a type of its own, such as Scale

    async def render_list(self, list_result: Listed) -> Response:
        """Render a list, yielding to the event loop during a long one."""
        form = self._form
        if form.convert == TABLE:
            return self._response_of(await self._list_table(list_result), 200)
        if form.convert:
            return self._response_of(await self._partial_list(list_result), 200)
        if form.media_type == PROTOBUF_TYPE:
            return Response(200, await protobuf_list(list_result, self._served), PROTOBUF_TYPE)
        if form.media_type == decode.YAML_TYPE:
            return Response(200, await yaml_list(list_result, self._served), decode.YAML_TYPE)
        body = await json_list(list_result, self._served)
        if form.is_pretty:
            return response(body.whole(), form, 200)
        return Response(200, body, JSON_TYPE)

    async def _list_table(self, list_result: Listed) -> Json:
        # A CRD's printer columns may show any field, even managedFields.
        needs_all = isinstance(self._served, CustomResource) or self._include_object == "Object"
        parse: Callable[[bytes], Json] = _parse_except_managed_fields
        if needs_all:
            parse = partial(opaque.loads, self._served.type)
        # Start with a Table that has only the column definitions, and add each segment's rows.
        list_table = self._table([], list_result.metadata)
        async for raw_objects in self._json_by_segment(list_result):
            list_table["rows"] += self._table(map(parse, raw_objects), list_result.metadata)["rows"]
        self._strategy.arrange(list_table["rows"])
        has_default_columns = self._strategy.columns is Strategy.columns
        if not list_table["rows"] and has_default_columns:
            list_table["rows"] = None  # as Kubernetes' default table has it
        return list_table

    async def _partial_list(self, list_result: Listed) -> Json:
        items: list[Json] = []
        async for raw_objects in self._json_by_segment(list_result):
            items += [
                self._partial_object(_unparsed(json_parts.members(raw)["metadata"]))
                for raw in raw_objects
            ]
        return {
            "kind": "PartialObjectMetadataList",
            "apiVersion": f"{_META_GROUP}/{self._form.version}",
            "metadata": list_result.metadata,
            "items": items,
        }

    async def _json_by_segment(self, list_result: Listed) -> AsyncIterator[Iterator[bytes]]:
        """Yield the JSON of a list's objects by segment, letting other tasks run in between."""
        for index, segment in enumerate(list_result.segments):
            if index > 0:
                await asyncio.sleep(0)
            yield (versions.json_of(entry, self._served) for entry in segment.entries)

    @property
    def stream_type(self) -> str:
        """The content type of a watch."""
        is_protobuf = self._form.media_type == PROTOBUF_TYPE
        return protobuf.WATCH_TYPE if is_protobuf else JSON_TYPE

    def event(self, item: WatchItem) -> bytes:
        """Return one event of a watch: a line, or a frame of protobuf."""
        if self._streams_stored_json and isinstance(item, Delivery):
            return item.frame  # the event as a ready-made line of JSON
        if self._form.convert != TABLE and isinstance(item, Delivery):
            # The first watcher with this form encodes the event, and the others reuse the result.
            return item.form(self._shared_encoding_key, self._encode_delivery)
        obj = self._event_object(item)
        if self._form.convert == TABLE:
            list_metadata = {"resourceVersion": trees.text_at(obj, "metadata.resourceVersion")}
            obj = self._table([obj], list_metadata)
        return self._encode_event(watching.type_of(item), obj)

    @cached_property
    def _streams_stored_json(self) -> bool:
        """Whether watch events can carry the cached JSON as it is."""
        is_json = not self._form.convert and self._form.media_type != PROTOBUF_TYPE
        served = self._served
        return is_json and versions.is_as_stored(served) and not nulls.has_nulls(served.type)

    @cached_property
    def _shared_encoding_key(self) -> str:
        """The key under which watchers of this version and form share an encoded event."""
        served = self._served
        version = served.form if isinstance(served, CustomResource) else served.resource.api_version
        return f"{version} {self._form}"

    def error(self, error: ApiError) -> Response:
        """Return a watch response that consists of one ERROR event."""
        return Response(200, self._encode_event("ERROR", error.to_status()), self.stream_type)

    def _event_object(self, item: WatchItem) -> Json:
        if isinstance(item, Bookmark):
            obj = item.tree(self._served.resource)
        else:
            obj = self._tree_of(item.entry)
        if self._form.convert == PARTIAL:
            return self._partial_object(trees.dict_at(obj, "metadata"))
        return obj

    def _encode_delivery(self, delivery: Delivery) -> bytes:
        if self._form.convert:
            return self._encode_event(delivery.type, self._event_object(delivery))
        if self._form.media_type != PROTOBUF_TYPE:
            raw = self._with_nulls(versions.json_of(delivery.entry, self._served))
            return json_line(delivery.type, raw)
        body = protobuf_encoding(self._served).body(delivery.entry)
        return wire.watch_frame(delivery.type, body)

    def _encode_event(self, event_type: str, obj: Json) -> bytes:
        if self._form.media_type != PROTOBUF_TYPE:
            return orjson.dumps({"type": event_type, "object": obj}) + b"\n"
        body = protobuf.encode(obj)
        assert body is not None
        return wire.watch_frame(event_type, body)

    def _partial_object(self, metadata: Json | orjson.Fragment) -> Json:
        return {
            "kind": "PartialObjectMetadata",
            "apiVersion": f"{_META_GROUP}/{self._form.version}",
            "metadata": metadata,
        }

    def _table(self, objects: Iterable[Json], metadata: Json) -> Json:
        with_columns = not self._has_rendered_columns
        self._has_rendered_columns = True
        rendered = table.of(
            objects,
            self._strategy,
            self._now(),
            include=self._include_object,
            list_metadata=metadata,
            with_columns=with_columns,
        )
        if self._include_object == "Object":
            for row in rendered["rows"]:
                raw = self._with_nulls(opaque.dumps(row["object"]))
                row["object"] = orjson.Fragment(go_marshal.escape(raw))
        rendered["apiVersion"] = f"{_META_GROUP}/{self._form.version}"
        return rendered

    def _response_of(self, tree: Json, status: int) -> Response:
        return response(orjson.dumps(tree), self._form, status)

    def _tree_of(self, entry: Entry) -> Json:
        tree: Json = opaque.loads(self._served.type, versions.json_of(entry, self._served))
        return tree


def _parse_except_managed_fields(raw: bytes) -> Json:
    """Parse an object, leaving managedFields as raw JSON: they are half of its bytes."""
    members = json_parts.members(raw)
    metadata = {
        name: _unparsed(member) if name == "managedFields" else orjson.loads(memoryview(member))
        for name, member in json_parts.members(members["metadata"]).items()
    }
    return {
        name: metadata if name == "metadata" else orjson.loads(memoryview(member))
        for name, member in members.items()
    }


def _unparsed(part: msgspec.Raw) -> orjson.Fragment:
    """Wrap raw JSON so that orjson writes it out as it is."""
    return orjson.Fragment(bytes(part))


async def json_list(list_result: Listed, served: ResourceType) -> ListBody:
    """Return a list as JSON."""
    encoding = json_items_encoding(served)
    metadata = list_result.metadata
    if isinstance(served, CustomResource):
        metadata = {"continue": "", **metadata}
    head = b'{"kind":"%b","apiVersion":"%b","metadata":%b,"items":[' % (
        served.list_kind.encode(),
        served.resource.api_version.encode(),
        orjson.dumps(metadata),
    )
    await _encode_items(list_result, encoding)  # in advance; JSON does not need the size
    return ListBody(head, list_result.segments, encoding, b"]}")


async def _encode_items(list_result: Listed, encoding: Encoding) -> int:
    """Encode the objects, yielding to the event loop in a long list; return their size."""
    size = 0
    for segment in list_result.segments:
        needs_encoding = not segment.is_measured(encoding)
        if size and needs_encoding:
            await asyncio.sleep(0)
        size += segment.size(encoding)  # encodes the segment's objects unless it is measured
    return size


async def protobuf_list(list_result: Listed, served: ResourceType) -> ListBody:
    """Return a list in protobuf. Its length prefix requires encoding every object first."""
    encoding: Encoding = protobuf_encoding(served)
    metadata = wire.encode(scheme.load().types["meta.v1.ListMeta"], list_result.metadata)
    list_head = wire.list_head(metadata)
    size = len(list_head) + await _encode_items(list_result, encoding)
    envelope_head = wire.envelope_head(served.resource.api_version, served.list_kind, size)
    return ListBody(envelope_head + list_head, list_result.segments, encoding, wire.ENVELOPE_TAIL)


async def yaml_list(list_result: Listed, served: ResourceType) -> bytes:
    """Return a list as YAML, item by item, since each takes about a millisecond."""
    encoding = json_items_encoding(served)
    chunks = ["apiVersion: ", served.resource.api_version, "\nitems:"]
    head_length = len(chunks)
    for entry in list_result.items:
        chunks.append(
            "\n- " + _to_yaml(orjson.loads(encoding.encode_item(entry))).replace("\n", "\n  ")
        )
        if len(chunks) % YAML_BATCH_SIZE == 0:
            await asyncio.sleep(0)
    is_empty = len(chunks) == head_length
    if is_empty:
        chunks.append(" []")
    chunks.append(
        "\n" + _to_yaml({"kind": served.list_kind, "metadata": list_result.metadata}) + "\n"
    )
    return "".join(chunks).encode()


def _to_yaml(tree: Json) -> str:
    return yaml_values.dump(tree, sort_keys=True).rstrip("\n")


def response(raw: bytes, form: Form, status: int = 200) -> Response:
    """Return a response for already encoded JSON.

    A document without a protobuf message, such as the version, falls back to JSON.
    """
    match form.media_type:
        case protobuf.MEDIA_TYPE:
            body = protobuf.encode_json(raw)
            if body is not None:
                return Response(status, body, PROTOBUF_TYPE)
        case decode.YAML_TYPE:
            return Response(status, f"{_to_yaml(orjson.loads(raw))}\n".encode(), decode.YAML_TYPE)
    if form.is_pretty and len(raw) <= PRETTY_BYTES_MAX:
        raw = msgspec.json.format(raw, indent=2)
    return Response(status, raw, JSON_TYPE)


def error_response(error: ApiError, form: Form) -> Response:
    """Return the Status response for an error."""
    return response(
        orjson.dumps(error.to_status(), option=orjson.OPT_APPEND_NEWLINE), form, error.http_code
    )


def _is_status(raw: bytes) -> bool:
    return raw.startswith(b'{"kind":"Status","apiVersion":"v1"')
