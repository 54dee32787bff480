"""Parses the little that the fault proxy must know from requests, responses and watch events.

Bodies can be JSON, YAML or Kubernetes' protobuf. This module also builds the few watch events that
the proxy makes up itself.

A protobuf body starts with `wire.PREFIX`, followed by an envelope with the kind and the `raw`
message. `parts` splits such a message into its fields, by number.
"""

from contextlib import suppress
from typing import Final

import msgspec
import orjson

from pybernetes.formats import yaml_values
from pybernetes.machinery import errors, names, well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import wire
from pybernetes.schema.wire_parts import parts
from pybernetes.services.apiserver.http import paths
from pybernetes.transport.http.query import Query

from ..core.requests import RANDOM_SUFFIX, STREAM_SUBRESOURCES, WRITE_VERBS, Request

_REVIEW_GROUPS: Final = ("authentication.k8s.io", "authorization.k8s.io")
"""The API groups in which a create only asks a question."""
_SUBRESOURCES_WITHOUT_STORAGE: Final = (*STREAM_SUBRESOURCES, "proxy", "token")
"""The subresources whose writes store no object."""
_EXPIRED_MESSAGE: Final = "too old resource version: injected fault"

# Field numbers of Kubernetes' protobuf messages, which are read without a schema.
_METADATA_FIELD: Final = 1  # the same in every kind
_META_NAME: Final = 1
_META_GENERATE_NAME: Final = 2
_META_RESOURCE_VERSION: Final = 6
_META_DELETION_TIMESTAMP: Final = 9
_META_FINALIZERS: Final = 14
_LIST_META_RESOURCE_VERSION: Final = 2
_STATUS_MESSAGE: Final = 3
_DELETE_OPTIONS_DRY_RUN: Final = 5
_WATCH_EVENT_TYPE: Final = 1
_WATCH_EVENT_OBJECT: Final = 2
_RAW_EXTENSION_BYTES: Final = 1


class _Metadata(msgspec.Struct, rename="camel"):
    name: str | None = None
    generate_name: str | None = None
    resource_version: str | None = None
    deletion_timestamp: object = None
    finalizers: object = None


class _Object(msgspec.Struct):
    kind: str | None = None
    metadata: _Metadata | None = None
    message: object = None


class _Event(msgspec.Struct):
    type: str = ""
    object: _Object = msgspec.field(default_factory=_Object)


@dataclass(frozen=True, slots=True)
class Content:
    """The metadata of an object or a list, or the message of a Status."""

    name: str = ""
    generate_name: str = ""
    """The prefix, if the API server generated the name or will do so."""
    revision: int = 0
    """The resourceVersion as a number; 0 if there is none."""
    is_terminating: bool = False
    has_finalizers: bool = False
    message: str = ""


def describe(method: str, path: str, query: Query, body: bytes) -> Request:
    """Return the log entry for an arriving request.

    A name that the API server has yet to generate ends in RANDOM_SUFFIX: `web-?????`.
    """
    parsed = paths.parse(path)
    if parsed is None:  # not the path of a resource
        return Request(method.lower(), name=path)
    verb = paths.verb_of(method, parsed, query)
    content = content_of(body) if verb == "create" and not parsed.name else Content()
    name_pattern = content.generate_name + RANDOM_SUFFIX if content.generate_name else ""
    stores_object = (
        parsed.group not in _REVIEW_GROUPS
        and parsed.subresource not in _SUBRESOURCES_WITHOUT_STORAGE
    )
    has_delete_options = method == "DELETE" and bool(body)  # the server then ignores the query
    is_dry_run = _asks_for_dry_run(body) if has_delete_options else "dryRun" in query
    version = query.text("resourceVersion")
    is_streaming_list = verb == "watch" and query.text("sendInitialEvents").lower() == "true"
    is_cached_list = verb == "list" and version == "0"
    may_have_version = verb == "update" or (verb == "patch" and b"resourceVersion" in body)
    return Request(
        verb=verb,
        group=parsed.group,
        resource=parsed.resource,
        subresource=parsed.subresource,
        namespace=parsed.namespace,
        name=parsed.name or content.name or name_pattern,
        is_write=verb in WRITE_VERBS and stores_object and not is_dry_run,
        generate_name=content.generate_name,
        allows_stale=is_cached_list or (is_streaming_list and version in ("", "0")),
        is_conditional=may_have_version and content_of(body).revision > 0,
    )


def _asks_for_dry_run(delete_options: bytes) -> bool:
    with suppress(ValueError, IndexError, AttributeError):
        if delete_options.startswith(wire.PREFIX):
            return _DELETE_OPTIONS_DRY_RUN in parts(wire.unwrap(delete_options).raw)
        return bool(orjson.loads(delete_options).get("dryRun"))
    return False


def content_of(body: bytes) -> Content:
    """Parse a body. A malformed one counts as empty, and is left to the API server to refuse."""
    with suppress(ValueError, IndexError, RecursionError, msgspec.MsgspecError):
        if body.startswith(wire.PREFIX):
            return _content_of_decoded(_from_protobuf(body))
        if body.lstrip().startswith(b"{"):
            return _content_of_decoded(msgspec.json.decode(body, type=_Object))
        return _content_of_decoded(msgspec.convert(yaml_values.load(body), _Object))
    return Content()


def _from_protobuf(body: bytes) -> _Object:
    envelope = wire.unwrap(body)
    message = parts(envelope.raw)
    metadata = parts(_bytes_field(message, _METADATA_FIELD))
    if envelope.kind == "Status":
        return _Object(envelope.kind, message=_bytes_field(message, _STATUS_MESSAGE).decode())
    if envelope.kind.endswith("List"):
        version = _bytes_field(metadata, _LIST_META_RESOURCE_VERSION).decode()
        return _Object(metadata=_Metadata(resource_version=version))
    return _Object(
        metadata=_Metadata(
            name=_bytes_field(metadata, _META_NAME).decode(),
            generate_name=_bytes_field(metadata, _META_GENERATE_NAME).decode(),
            resource_version=_bytes_field(metadata, _META_RESOURCE_VERSION).decode(),
            deletion_timestamp=metadata.get(_META_DELETION_TIMESTAMP),
            finalizers=metadata.get(_META_FINALIZERS),
        )
    )


def _bytes_field(message: dict[int, int | bytes], number: int) -> bytes:
    value = message.get(number)
    return value if isinstance(value, bytes) else b""


def _content_of_decoded(obj: _Object) -> Content:
    """Extract the `Content` from a decoded body."""
    metadata = obj.metadata or _Metadata()
    name = metadata.name or ""
    version = metadata.resource_version or ""
    # The API server shortens a long generateName, to leave room for the suffix. To get the
    # shortened prefix, generate a name in the same way, and remove the suffix again.
    sample_name = names.generated(metadata.generate_name or "", RANDOM_SUFFIX)
    prefix = sample_name.removesuffix(RANDOM_SUFFIX)
    # A StatefulSet's pods have a generateName too, but are named by the controller.
    is_generated = not name or name[: -len(RANDOM_SUFFIX)] == prefix
    return Content(
        name=name,
        generate_name=prefix if is_generated else "",
        revision=int(version) if version.isdecimal() else 0,
        is_terminating=bool(metadata.deletion_timestamp),
        has_finalizers=bool(metadata.finalizers),
        message=str(obj.message or "") if obj.kind == "Status" else "",
    )


def has_changed(verb: str, response: Content, revision_before: int) -> bool:
    """Return whether a successful write had an effect.

    A write without effect returns the object's old resourceVersion. `revision_before` is the
    highest resourceVersion that the proxy had seen when the write was sent, so any higher one
    counts as a change. That is wrong only if the proxy had not seen the object's old version yet.
    """
    is_deleted = not response.has_finalizers and (response.is_terminating or verb == "delete")
    if is_deleted or verb in ("create", "deletecollection"):
        return True
    is_no_op = 0 < response.revision <= revision_before
    return not is_no_op


def take_events(buffer: bytearray, *, is_protobuf: bool) -> list[bytes]:
    """Remove the complete watch events from the start of a buffer, and return them."""
    events: list[bytes] = []
    start = 0
    while True:
        if is_protobuf:
            body_start = start + wire.FRAME_HEAD_BYTES
            end = body_start + int.from_bytes(buffer[start:body_start], "big")
        else:
            end = buffer.find(b"\n", start) + 1
        if not start < end <= len(buffer):  # no newline was found, or the frame is incomplete
            del buffer[:start]
            return events
        events.append(bytes(buffer[start:end]))
        start = end


def read_event(event: bytes, *, is_protobuf: bool) -> tuple[str, int]:
    """Return the type and the resourceVersion of a watch event; "" and 0 if it is malformed."""
    with suppress(ValueError, IndexError, msgspec.MsgspecError):
        if is_protobuf:
            message = parts(event[wire.FRAME_HEAD_BYTES :])
            raw_extension = parts(_bytes_field(message, _WATCH_EVENT_OBJECT))
            body = _bytes_field(raw_extension, _RAW_EXTENSION_BYTES)
            return _bytes_field(message, _WATCH_EVENT_TYPE).decode(), content_of(body).revision
        decoded = msgspec.json.decode(event, type=_Event)
        return decoded.type, _content_of_decoded(decoded.object).revision
    return "", 0


def initial_events(list_body: bytes) -> list[bytes]:
    """Return a list in JSON as the events with which a streaming list begins."""
    tree = orjson.loads(list_body)
    type_meta = {"apiVersion": tree["apiVersion"], "kind": tree["kind"].removesuffix("List")}
    end_marker = tree["metadata"] | {"annotations": {well_known.INITIAL_EVENTS_END: "true"}}
    events = [("ADDED", item) for item in tree["items"] or ()]
    events.append(("BOOKMARK", {"metadata": end_marker}))
    return [orjson.dumps({"type": kind, "object": type_meta | obj}) + b"\n" for kind, obj in events]


def expired_event(*, is_protobuf: bool) -> bytes:
    """Return the event that ends a watch whose resourceVersion has been compacted."""
    status: Json = errors.Gone(_EXPIRED_MESSAGE).to_status()
    if not is_protobuf:
        return orjson.dumps({"type": "ERROR", "object": status}) + b"\n"
    from pybernetes.services.apiserver.wire import protobuf  # loads the schema

    body = protobuf.encode(status)
    assert body is not None
    return wire.watch_frame("ERROR", body)
