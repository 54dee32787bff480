"""Encodes JSON trees as Kubernetes' protobuf messages, byte for byte as Go writes them.

Go writes fields in number order and maps in key order. Non-pointer fields (strings, numbers, most
structs) are written even when empty, pointer fields only when set.

Each type gets one encoder, a closure that is built on first use. It holds a list with the encoding
of each field when absent, copies that list, and overwrites the entries of the fields that are
present. A head is what precedes a field's value: its tag, and in `_heads` also its length.

For example, a type with the non-pointer strings `name = 1` and `value = 2` has the list
`[0a 00, 12 00]`: two tags, each with the length 0. Encoding `{"value": "x"}` replaces the second
entry, and joins the list to `0a 00 12 01 78`.

`wire_forms` encodes the types that have a form.

Source: Kubernetes staging/src/k8s.io/api/core/v1/generated.pb.go.
"""

import base64
import struct
from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, Final

from pybernetes.machinery.resource import Json

from .types import Field, Scalar, Type
from .wire_forms import FORM_ENCODER_FACTORIES
from .wire_parts import BYTES, FIELD_1, FIELD_2, FIXED64, VARINT, delimited, tag, varint

_Encoder = Callable[[Any], bytes]
_Slot = tuple[int, _Encoder, tuple[bytes, ...] | None]
"""A field's index in the output, its encoder, and for a string its `_heads`."""
_Inlined = tuple[int, bytes, frozenset[str], _Encoder]
"""A struct whose fields JSON puts into the parent: its index, tag, JSON names and encoder."""

ONE_BYTE_LENGTHS: Final = 128
"""Lengths below this take one byte."""

_HELD_BY_VALUE: Final = frozenset({("meta.v1.ObjectMeta", "creationTimestamp")})
"""Non-pointer structs in Go that are nevertheless omitted from JSON when empty."""
_ADDED_LATER: Final = frozenset({("storage.v1.CSINode", "status")})
"""Non-pointer structs that are omitted when absent, because older releases lack the field.

CSINode has a status since 1.37. If an absent one were written as an empty message, like other
non-pointer structs, a cluster that emulates an older release would send a field that it lacks.
"""


@cache
def encoder(type_: Type) -> _Encoder:
    """Return the encoder of a type, which takes a normalised tree."""
    if type_.json:
        return FORM_ENCODER_FACTORIES[type_.json](type_, encoder)
    slots: dict[str, _Slot] = {}
    absent_encodings: list[bytes] = []
    inlined: list[_Inlined] = []
    is_ready = False  # the tables are filled on first use, because a type may contain itself

    def run(tree: Json) -> bytes:
        nonlocal is_ready
        if not is_ready:
            _fill_tables(type_, slots, absent_encodings, inlined)
            is_ready = True
        chunks = absent_encodings[:]
        find_slot = slots.get
        for key, value in tree.items():
            slot = find_slot(key)
            if slot is None or value is None:
                continue
            index, encode, heads = slot
            if heads is None:
                chunks[index] = encode(value)
                continue
            # Fast path: most fields are strings, so they are encoded inline.
            raw = value.encode()
            size = len(raw)
            if size < ONE_BYTE_LENGTHS:
                chunks[index] = heads[size] + raw
            else:  # the first head without its length is the tag
                chunks[index] = heads[0][:-1] + varint(size) + raw
        for index, head, names, encode in inlined:
            raw = encode({key: value for key, value in tree.items() if key in names})
            chunks[index] = head + delimited(raw)
        return b"".join(chunks)

    return run


@cache
def _heads(number: int) -> tuple[bytes, ...]:
    """Return a field's tag followed by each length that takes one byte, indexed by length."""
    head = tag(number, BYTES)
    return tuple(head + varint(size) for size in range(ONE_BYTE_LENGTHS))


def _fill_tables(
    type_: Type,
    slots: dict[str, _Slot],
    absent_encodings: list[bytes],
    inlined: list[_Inlined],
) -> None:
    """Fill the three empty tables of a type's encoder, in the order of the field numbers."""
    for index, field in enumerate(sorted(type_.own_fields, key=lambda field: field.number)):
        absent_encodings.append(_encode_absent(type_, field))
        if field.inline and field.type is not None:
            names = frozenset(field.type.fields)
            inlined.append((index, tag(field.number, BYTES), names, encoder(field.type)))
        else:
            is_string = field.is_single and field.scalar is Scalar.STRING
            heads = _heads(field.number) if is_string else None
            slots[field.json] = (index, _field_encoder(field), heads)


def _encode_absent(type_: Type, field: Field) -> bytes:
    """Return the encoding of an unset field."""
    if not field.is_single or field.inline or (type_.name, field.json) in _ADDED_LATER:
        return b""
    if field.type is not None:  # a message
        if field.is_struct_by_value:
            form = field.type.json
            zero = _ZERO_FORMS[form] if form else encoder(field.type)({})
            return tag(field.number, BYTES) + delimited(zero)
        is_by_value = (type_.name, field.json) in _HELD_BY_VALUE
        return tag(field.number, BYTES) + b"\0" if is_by_value else b""
    if field.has_presence or field.scalar is Scalar.BYTES:  # nil in Go
        return b""
    return _ZERO_ENCODERS[field.scalar](field.number)


_ZERO_FORMS: Final[Mapping[str, bytes]] = {
    "quantity": b"\x0a\x010",  # the string "0"
    "intorstring": b"\x08\0\x10\0\x1a\0",  # type 0, intVal 0, strVal ""
    "duration": b"\x08\0",  # 0 nanoseconds
    "time": b"",
    "microtime": b"",
    "raw": b"",
    "strings": b"",
}
"""The encoded zero value of each special JSON form."""
_ZERO_ENCODERS: Final[Mapping[Scalar, Callable[[int], bytes]]] = {
    Scalar.STRING: lambda number: tag(number, BYTES) + b"\0",
    Scalar.BOOL: lambda number: tag(number, VARINT) + b"\0",
    Scalar.INT32: lambda number: tag(number, VARINT) + b"\0",
    Scalar.INT64: lambda number: tag(number, VARINT) + b"\0",
    Scalar.DOUBLE: lambda number: tag(number, FIXED64) + bytes(8),
}
"""For each scalar type, a function from a field number to that field with its zero value."""


def _field_encoder(field: Field) -> _Encoder:
    if field.map:
        return _map_encoder(field)
    encode_item = _item_encoder(field, field.number)
    if not field.repeated:
        return encode_item

    def run(values: list[Any]) -> bytes:
        return b"".join([encode_item(value) for value in values])

    return run


def _map_encoder(field: Field) -> _Encoder:
    head = tag(field.number, BYTES)
    # An entry is a message: the key is field 1, and the value is field 2.
    encode_item = _item_encoder(field, number=2)
    if field.scalar is Scalar.STRING:
        return _string_map_encoder(head)

    def run(values: Json) -> bytes:
        chunks = []
        for key in sorted(values):
            entry = FIELD_1 + delimited(key.encode()) + encode_item(values[key])
            chunks.append(head + delimited(entry))
        return b"".join(chunks)

    return run


def _string_map_encoder(head: bytes) -> _Encoder:
    def run(values: Json) -> bytes:
        chunks = []
        for key in sorted(values):
            entry = b"".join(
                (FIELD_1, delimited(key.encode()), FIELD_2, delimited(values[key].encode()))
            )
            chunks.append(head + delimited(entry))
        return b"".join(chunks)

    return run


def _item_encoder(field: Field, number: int) -> _Encoder:
    """Return the encoder of one value of a field, including its tag."""
    head = tag(number, BYTES)
    match field.scalar:
        case Scalar.STRING:
            return lambda value: head + delimited(value.encode())
        case Scalar.BYTES:
            return lambda value: head + delimited(base64.b64decode(value))
        case Scalar.BOOL:
            true = tag(number, VARINT) + b"\1"
            false = tag(number, VARINT) + b"\0"
            return lambda value: true if value else false
        case Scalar.INT32 | Scalar.INT64:
            varint_head = tag(number, VARINT)
            return lambda value: varint_head + varint(value)
        case Scalar.DOUBLE:
            return _double_encoder(tag(number, FIXED64))
        case Scalar.MESSAGE:
            assert field.type is not None
            return _message_encoder(number, encoder(field.type))


def _double_encoder(head: bytes) -> _Encoder:
    pack = struct.Struct("<d").pack

    def run(value: float) -> bytes:
        return head + pack(value)

    return run


def _message_encoder(number: int, encode: _Encoder) -> _Encoder:
    head = tag(number, BYTES)
    heads = _heads(number)

    def run(value: Any) -> bytes:
        raw = encode(value)
        size = len(raw)
        return (heads[size] if size < ONE_BYTE_LENGTHS else head + varint(size)) + raw

    return run
