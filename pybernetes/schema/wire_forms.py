r"""Encodes and decodes the protobuf messages whose JSON form is not an object of their fields.

    form                    fields of the message
    time, microtime         1 seconds, 2 nanos
    quantity                1 the text
    duration                1 nanoseconds
    intorstring             1 type (0 for an integer, 1 for a string), 2 intVal, 3 strVal
    raw                     1 JSON text
    strings                 1 the items
    schema_or_bool          1 allows, 2 schema
    schema_or_array         1 schema, 2 a list of schemas
    schema_or_strings       1 schema, 2 a list of strings

The encoders write the tags as literals: `\x08` and `\x10` start the varint fields 1 and 2, and
`\x0a`, `\x12` and `\x1a` the length-delimited fields 1, 2 and 3.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/apis/meta/v1/time_proto.go and
pkg/api/resource/quantity_proto.go.
"""

from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import orjson

from pybernetes.machinery import durations, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import memoized

from . import opaque
from .types import Type
from .wire_parts import (
    BYTES,
    WireError,
    delimited,
    parts,
    read_varint,
    require_bytes,
    signed,
    skip,
    varint,
)

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_SECOND: Final = timedelta(seconds=1)
_INT32_RANGE: Final = 1 << 32
_FIELD_SET: Final = "meta.v1.FieldsV1"

_Encode = Callable[[Any], bytes]
_Decode = Callable[[bytes], Any]
_EncodeType = Callable[[Type], _Encode]
"""Returns the encoder of another type. Only the `schema_or_*` forms need it."""
_DecodeNested = Callable[[Type, bytes], Json]
"""Decodes a nested message of a type. Only the `schema_or_*` forms need it."""


@memoized
def _encode_time(text: str) -> bytes:
    if not text:
        return b""
    return b"\x08%b\x10\0" % varint((timestamps.parse(text) - _EPOCH) // _SECOND)


@memoized
def _encode_micro_time(text: str) -> bytes:
    if not text:
        return b""
    timestamp = timestamps.parse(text)
    seconds = varint((timestamp - _EPOCH) // _SECOND)
    return b"\x08%b\x10%b" % (seconds, varint(timestamp.microsecond * 1000))


@memoized
def _encode_quantity(text: str) -> bytes:
    return b"\x0a" + delimited(text.encode())


def _encode_int_or_string(value: int | str) -> bytes:
    if value.__class__ is str:
        return b"\x08\x01\x10\0\x1a" + delimited(value.encode())
    assert isinstance(value, int)
    return b"\x08\0\x10%b\x1a\0" % varint(value)


def _encode_duration(text: str) -> bytes:
    return b"\x08" + varint(durations.parse(text))


def _raw_encoder(type_: Type, _encoder: _EncodeType) -> _Encode:
    # managedFields are half of most objects, so their field sets are dumped directly.
    text_of = orjson.dumps if type_.name == _FIELD_SET else opaque.text_of
    return lambda value: b"\x0a" + delimited(text_of(value))


def _encode_strings(values: list[str]) -> bytes:
    return b"".join([b"\x0a" + delimited(value.encode()) for value in values])


def _decode_time(raw: bytes) -> str | None:
    timestamp = _decode_timestamp(raw)
    return timestamps.format(timestamp) if timestamp is not None else None


def _decode_micro_time(raw: bytes) -> str | None:
    timestamp = _decode_timestamp(raw)
    return timestamps.format_micro(timestamp) if timestamp is not None else None


def _decode_timestamp(raw: bytes) -> datetime | None:
    """Decode a Timestamp; None if the message is empty."""
    if not raw:
        return None
    wire_fields = parts(raw)
    seconds = signed(_varint_field(wire_fields, 1))
    nanos = signed(_varint_field(wire_fields, 2))
    try:
        return _EPOCH + timedelta(seconds=seconds, microseconds=nanos // 1000)
    except OverflowError:
        raise WireError("Time.MarshalJSON: year outside of range [0,9999]") from None


def _decode_quantity(raw: bytes) -> str:
    if not raw:
        return "0"
    return _string_field(parts(raw), 1)


def _decode_int_or_string(raw: bytes) -> int | str:
    wire_fields = parts(raw)
    match _varint_field(wire_fields, 1):
        case 0:  # an integer
            value = _varint_field(wire_fields, 2)
            if not value and (text := _string_field(wire_fields, 3)):
                return text  # the sender left `type` unset; Go would drop the string
            # Read the low 32 bits as a signed integer.
            value &= _INT32_RANGE - 1
            return value - _INT32_RANGE if value >> 31 else value
        case 1:  # a string
            return _string_field(wire_fields, 3)
        case _:
            raise WireError("impossible IntOrString.Type")


def _decode_duration(raw: bytes) -> str:
    return durations.format(signed(_varint_field(parts(raw), 1)))


def _raw_decoder(type_: Type, _decode_nested: _DecodeNested) -> _Decode:
    keeps_text = type_.name == opaque.TYPE_NAME

    def run(raw: bytes) -> Any:
        text = parts(raw).get(1, b"")
        if not isinstance(text, bytes):
            raise WireError("proto: wrong wireType = 0 for field Raw")
        try:
            value = orjson.loads(text) if text else None
        except orjson.JSONDecodeError as error:
            raise WireError(f"json parse error: {error}") from None
        if keeps_text and isinstance(value, dict):
            return opaque.Opaque(value, text.strip())
        return value

    return run


def _decode_strings(raw: bytes) -> list[str]:
    strings: list[str] = []
    offset = 0
    end = len(raw)
    while offset < end:
        tag, offset = read_varint(raw, offset)
        if tag == 1 << 3 | BYTES:  # field 1, length-delimited
            size, offset = read_varint(raw, offset)
            strings.append(raw[offset : offset + size].decode())
            offset += size
        else:
            offset = skip(raw, offset, tag, end)
    if offset != end:
        raise WireError("unexpected EOF")
    return strings


def _varint_field(wire_fields: Mapping[int, int | bytes], field_number: int) -> int:
    value = wire_fields.get(field_number, 0)
    if not isinstance(value, int):
        raise WireError(f"proto: wrong wireType = {BYTES} for field {field_number}")
    return value


def _string_field(wire_fields: Mapping[int, int | bytes], field_number: int) -> str:
    value = wire_fields.get(field_number, b"")
    if not isinstance(value, bytes):
        raise WireError(f"proto: wrong wireType = 0 for field {field_number}")
    return value.decode()


def _schema_encoder(type_: Type, encoder: _EncodeType) -> _Encode:
    """Return the encoder of JSONSchemaPropsOrBool, …OrArray or …OrStringArray."""
    schema_type, item_type = _schema_fields(type_)
    encode = encoder(schema_type)

    def run(value: Any) -> bytes:
        if type_.json == "schema_or_bool":
            if isinstance(value, dict):
                return b"\x08\x01\x12" + delimited(encode(value))
            return b"\x08\x01" if value else b"\x08\0"
        if isinstance(value, dict):
            return b"\x0a" + delimited(encode(value))
        if item_type is not None:
            return b"".join([b"\x12" + delimited(encode(item)) for item in value])
        return b"".join([b"\x12" + delimited(item.encode()) for item in value])

    return run


def _schema_decoder(type_: Type, decode_nested: _DecodeNested) -> _Decode:
    """Return the decoder of JSONSchemaPropsOrBool, …OrArray or …OrStringArray."""
    schema_type, item_type = _schema_fields(type_)

    def run(raw: bytes) -> Any:
        wire_fields = _repeated_parts(raw)
        if type_.json == "schema_or_bool":
            if 2 in wire_fields:
                return decode_nested(schema_type, require_bytes(wire_fields[2][-1]))
            return bool(_varint_field(parts(raw), 1))
        if 1 in wire_fields:
            return decode_nested(schema_type, require_bytes(wire_fields[1][-1]))
        items = [require_bytes(item) for item in wire_fields.get(2, [])]
        if item_type is not None:
            return [decode_nested(schema_type, item) for item in items]
        return [item.decode() for item in items]

    return run


def _schema_fields(type_: Type) -> tuple[Type, Type | None]:
    """Return the type of the schema, and that of the list's items if they are schemas, too."""
    types = {field.number: field.type for field in type_.own_fields}
    schema_type = types[2] if type_.json == "schema_or_bool" else types[1]
    assert schema_type is not None
    return schema_type, types[2]


def _repeated_parts(raw: bytes) -> dict[int, list[int | bytes]]:
    """Return every value of each field, by number; `parts` keeps only the last."""
    wire_fields: dict[int, list[int | bytes]] = {}
    offset = 0
    while offset < len(raw):
        start = offset
        tag, offset = read_varint(raw, offset)
        offset = skip(raw, offset, tag, len(raw))
        for field_number, value in parts(raw[start:offset]).items():
            wire_fields.setdefault(field_number, []).append(value)
    return wire_fields


def _plain_encoder(encode: _Encode) -> Callable[[Type, _EncodeType], _Encode]:
    """Return the factory for an encoder that does not depend on the type."""
    return lambda type_, encoder: encode


def _plain_decoder(decode: _Decode) -> Callable[[Type, _DecodeNested], _Decode]:
    return lambda type_, decode_nested: decode


FORM_ENCODER_FACTORIES: Final[Mapping[str, Callable[[Type, _EncodeType], _Encode]]] = {
    "quantity": _plain_encoder(_encode_quantity),
    "time": _plain_encoder(_encode_time),
    "microtime": _plain_encoder(_encode_micro_time),
    "duration": _plain_encoder(_encode_duration),
    "intorstring": _plain_encoder(_encode_int_or_string),
    "strings": _plain_encoder(_encode_strings),
    "raw": _raw_encoder,
    "schema_or_bool": _schema_encoder,
    "schema_or_array": _schema_encoder,
    "schema_or_strings": _schema_encoder,
}
"""The encoder factory of each special JSON form."""

FORM_DECODER_FACTORIES: Final[Mapping[str, Callable[[Type, _DecodeNested], _Decode]]] = {
    "quantity": _plain_decoder(memoized(_decode_quantity)),
    "time": _plain_decoder(memoized(_decode_time)),
    "microtime": _plain_decoder(memoized(_decode_micro_time)),
    "duration": _plain_decoder(_decode_duration),
    "intorstring": _plain_decoder(memoized(_decode_int_or_string)),
    "strings": _plain_decoder(_decode_strings),
    "raw": _raw_decoder,
    "schema_or_bool": _schema_decoder,
    "schema_or_array": _schema_decoder,
    "schema_or_strings": _schema_decoder,
}
"""The decoder factory of each special JSON form."""
