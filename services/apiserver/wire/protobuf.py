"""Request and response bodies in Kubernetes' protobuf encoding.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/runtime/serializer/protobuf/protobuf.go.
"""

from functools import cache

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import memoized
from pybernetes.schema import opaque, scheme, wire
from pybernetes.schema.types import Field, Type
from pybernetes.schema.wire_parts import BYTES, WireError, read_varint, skip

from .json_bodies import NODE_BYTES_MIN, NODES_MAX

MEDIA_TYPE = "application/vnd.kubernetes.protobuf"
WATCH_TYPE = MEDIA_TYPE + ";stream=watch"

_META = "meta.k8s.io"
_MAP_VALUE = 2
"""The field number of the value in a map's entry."""

MAGIC = wire.PREFIX
"""The prefix of every body in this encoding."""

_FieldTable = dict[int, tuple[bool, Type | None, bool]]
"""By field number: whether it counts as a value, its message type, and whether it is a map."""
_UNKNOWN_FIELD = (False, None, False)


def decode(body: bytes, type_: Type) -> Json:
    """Return the object in a request body. Raises WireError if it is malformed or too large.

    For an object of another kind, only apiVersion and kind are returned.
    """
    envelope = wire.unwrap(body)
    tree: Json = {}
    if envelope.api_version:
        tree["apiVersion"] = envelope.api_version
    if envelope.kind:
        tree["kind"] = envelope.kind
    if envelope.kind in ("", type_.short_name):
        _check_value_count(type_, envelope.raw)
        wire.decode_into(tree, type_, envelope.raw)
    return tree


def decode_any(body: bytes, *, is_response: bool = False) -> Json:
    """Return the object in a body, of any kind. Raises WireError as `decode` does.

    For an unknown kind, only apiVersion and kind are returned. With `is_response`, the number of
    values is not limited.
    """
    envelope = wire.unwrap(body)
    tree: Json = {"kind": envelope.kind, "apiVersion": envelope.api_version}
    type_ = _type_of(envelope.api_version, envelope.kind)
    if type_ is not None:
        if not is_response:
            _check_value_count(type_, envelope.raw)
        wire.decode_into(tree, type_, envelope.raw)
    return tree


def _check_value_count(type_: Type, raw: bytes) -> None:
    """Raise WireError for a message with more than `NODES_MAX` values, without building them.

    Only objects and the items of lists and maps are counted, so a message never has more values
    than its JSON form. The loop walks through nested messages without recursion: `end` and `fields`
    belong to the current message, and `enclosing` is a stack of these pairs for the messages around
    it.
    """
    if len(raw) <= NODES_MAX * NODE_BYTES_MIN:
        return  # the message is too short to hold that many values
    count = 0
    offset = 0
    end = len(raw)
    fields = _field_table(type_)
    enclosing: list[tuple[int, _FieldTable]] = []
    try:
        while offset < end or enclosing:
            if offset >= end:
                end, fields = enclosing.pop()
                continue
            tag, offset = read_varint(raw, offset)
            field_number = tag >> 3
            wire_type = tag & 7
            is_counted, message_type, is_map = fields.get(field_number, _UNKNOWN_FIELD)
            count += is_counted
            if count > NODES_MAX:
                raise WireError(f"more than {NODES_MAX} values")
            if message_type is None or wire_type != BYTES:
                offset = skip(raw, offset, tag, end)
                continue
            enclosing.append((end, fields))
            size, offset = read_varint(raw, offset)
            end = offset + size
            # A map's entry was counted above, so the message that is its value does not count
            # again.
            fields = (
                {_MAP_VALUE: (False, message_type, False)} if is_map else _field_table(message_type)
            )
    except IndexError:
        raise WireError("unexpected EOF") from None


@cache
def _field_table(type_: Type) -> _FieldTable:
    return {
        field.number: (_counts_as_value(field), field.type, field.map) for field in type_.own_fields
    }


def _counts_as_value(field: Field) -> bool:
    """Return whether each occurrence of a field counts toward `NODES_MAX`."""
    # A message is not a JSON object if it is inlined, or has a special form such as a timestamp.
    is_object = field.type is not None and not (field.inline or field.type.json)
    return is_object or field.repeated or field.map


def encode(tree: Json) -> bytes | None:
    """Return the body that carries an object, None if its kind has no message."""
    api_version = str(tree.get("apiVersion", ""))
    kind = str(tree.get("kind", ""))
    type_ = _type_of(api_version, kind)
    return wire.wrap(api_version, kind, wire.encode(type_, tree)) if type_ is not None else None


def encode_json(raw: bytes) -> bytes | None:
    """Like `encode`, but for an object's JSON, whose opaque values keep their texts."""
    tree = orjson.loads(raw)
    type_ = _type_of(str(tree.get("apiVersion", "")), str(tree.get("kind", "")))
    if type_ is not None:
        opaque.attach_texts(type_, tree, raw)
    return encode(tree)


@memoized
def _type_of(api_version: str, kind: str) -> Type | None:
    group, _, version = api_version.rpartition("/")
    if group == _META and version == "v1beta1":
        version = "v1"  # this version has the same protobuf messages as v1
    return scheme.load().kind(group, version, kind)
