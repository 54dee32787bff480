"""Decodes Kubernetes' protobuf messages into JSON trees.

The trees have the fields that Go would serialize, and need normalising like any JSON input. Unknown
fields are skipped, a message split into several parts is merged, and repeated numbers may be
packed.

Each type gets one decoder, a closure with a table of field handlers by tag (see `wire_parts`). A
recursive type has one decoder per level, which bounds the nesting. Most varints are a single byte,
at most 0x7F, and are read inline to save a call. `wire_forms` decodes the types that have a form.

For example, an ObjectMeta that starts with `0a 03 77 65 62` has the tag 0x0a (field 1, wire type
BYTES) and the length 3, and so decodes to `{"name": "web"}`.

Source: Kubernetes staging/src/k8s.io/api/core/v1/generated.pb.go.
"""

import struct
from collections.abc import Callable
from functools import cache
from typing import Any, Final

from pybernetes.machinery.resource import Json

from .types import Field, Scalar, Type
from .wire_forms import FORM_DECODER_FACTORIES
from .wire_parts import BYTES, VARINT, WireError, read_varint, skip
from .wire_scalars import Reader, read_string, reader

LEVELS_MAX: Final = 64
"""Maximum recursion depth of a type."""

_Decoder = Callable[[bytes, int, int, Json], Json]
"""A message decoder: takes (data, start, end, target tree) and returns that tree."""
_Handler = Callable[[Json, bytes, int], int]
"""A field handler: takes (tree, data, offset after the tag), and returns the next offset."""

_VARINT_SCALARS: Final = (Scalar.BOOL, Scalar.INT32, Scalar.INT64)
_KEY_TAG: Final = 1 << 3 | BYTES
_STRING_TAG: Final = 2 << 3 | BYTES
"""The tags in a map entry: of its key, and of its value if that is a string."""


def decode(type_: Type, raw: bytes) -> Json:
    """Return the tree of a message. Raises WireError if it is malformed."""
    return decode_into({}, type_, raw)


def decode_into(tree: Json, type_: Type, raw: bytes) -> Json:
    """Add the fields of a message to a tree, and return it. Raises WireError as `decode`."""
    try:
        return _decoder(type_, 0)(raw, 0, len(raw), tree)
    except UnicodeDecodeError:
        raise WireError("proto: invalid UTF-8") from None
    except IndexError, struct.error:
        raise WireError("unexpected EOF") from None


@cache
def _decoder(type_: Type, level: int) -> _Decoder:
    """Return a type's decoder. `level` is the depth of recursion at which it is used.

    The decoder fills its tables when it is first called. Filling them here would build the decoders
    of every level of a recursive type.
    """
    string_names_by_tag: dict[int, str] = {}
    handlers_by_tag: dict[int, _Handler] = {}
    strings_kept_if_empty: set[str] = set()
    field_numbers: set[int] = set()
    is_ready = False

    def run(data: bytes, offset: int, end: int, tree: Json) -> Json:
        nonlocal is_ready
        if not is_ready:
            _fill_tables(type_, level, string_names_by_tag, strings_kept_if_empty, handlers_by_tag)
            field_numbers.update(tag >> 3 for tag in (*string_names_by_tag, *handlers_by_tag))
            is_ready = True
        while offset < end:
            tag = data[offset]
            offset += 1
            if tag > 0x7F:
                high = data[offset]
                if high > 0x7F:
                    tag, offset = read_varint(data, offset - 1)
                else:
                    # A two-byte tag. This equals `(tag & 0x7F) | high << 7`.
                    tag += (high - 1) << 7
                    offset += 1
            # Fast path: most fields are strings, so they are decoded inline.
            name = string_names_by_tag.get(tag)
            if name is not None:
                size = data[offset]
                offset += 1
                if size > 0x7F:
                    size, offset = read_varint(data, offset - 1)
                if size:
                    start = offset
                    offset += size
                    tree[name] = data[start:offset].decode()
                elif name in strings_kept_if_empty:
                    tree[name] = ""
                continue
            handle = handlers_by_tag.get(tag)
            if handle is not None:
                offset = handle(tree, data, offset)
            elif tag >> 3 in field_numbers:
                raise WireError(f"proto: wrong wireType = {tag & 7} for field {tag >> 3}")
            else:
                offset = skip(data, offset, tag, end)
        if offset != end:
            raise WireError("unexpected EOF")
        return tree

    return run


def _fill_tables(
    type_: Type,
    level: int,
    string_names_by_tag: dict[int, str],
    strings_kept_if_empty: set[str],
    handlers_by_tag: dict[int, _Handler],
) -> None:
    """Fill a decoder's tables by tag: the names of plain strings, and handlers for all else."""
    for field in type_.own_fields:
        tag_base = field.number << 3
        if field.is_single and field.scalar is Scalar.STRING:
            string_names_by_tag[tag_base | BYTES] = field.json
            if field.keeps_empty or field.has_presence:
                strings_kept_if_empty.add(field.json)
        elif field.map:
            handlers_by_tag[tag_base | BYTES] = _map_handler(field, level)
        elif field.repeated and field.scalar is not Scalar.MESSAGE:
            read, wire_type = reader(field)
            handlers_by_tag[tag_base | wire_type] = _list_handler(field, read)
            if wire_type != BYTES:
                handlers_by_tag[tag_base | BYTES] = _packed_handler(field, read)
        elif field.scalar is Scalar.MESSAGE:
            handlers_by_tag[tag_base | BYTES] = _message_handler(field, level)
        elif field.scalar in _VARINT_SCALARS:
            handlers_by_tag[tag_base | VARINT] = _number_handler(field)
        else:
            read, wire_type = reader(field)
            handlers_by_tag[tag_base | wire_type] = _scalar_handler(field, read)


def _number_handler(field: Field) -> _Handler:
    """Return the handler of an integer or a boolean, which reads 0 and 1 without a call."""
    name = field.json
    is_bool = field.scalar is Scalar.BOOL
    drops_zero = not field.keeps_empty and not field.has_presence
    read, _ = reader(field)

    def run(tree: Json, data: bytes, offset: int) -> int:
        value: int | bool = data[offset]
        if value > 1:
            value, offset = read(data, offset)
            tree[name] = value
            return offset
        if value or not drops_zero:
            tree[name] = value == 1 if is_bool else value
        return offset + 1

    return run


def _scalar_handler(field: Field, read: Reader) -> _Handler:
    name = field.json
    drops_zero = not field.keeps_empty and not field.has_presence

    def run(tree: Json, data: bytes, offset: int) -> int:
        value, offset = read(data, offset)
        if value or not drops_zero:
            tree[name] = value
        return offset

    return run


def _list_handler(field: Field, read: Reader) -> _Handler:
    name = field.json

    def run(tree: Json, data: bytes, offset: int) -> int:
        value, offset = read(data, offset)
        elements = tree.get(name)
        if elements is None:
            tree[name] = [value]
        else:
            elements.append(value)
        return offset

    return run


def _packed_handler(field: Field, read: Reader) -> _Handler:
    """Return the handler of a packed list: a length in bytes, and then numbers without tags."""
    name = field.json

    def run(tree: Json, data: bytes, offset: int) -> int:
        size, offset = read_varint(data, offset)
        end = offset + size
        elements = tree.setdefault(name, [])
        while offset < end:
            value, offset = read(data, offset)
            elements.append(value)
        if offset != end:
            raise WireError("unexpected EOF")
        return offset

    return run


def _message_handler(field: Field, level: int) -> _Handler:
    """Return the handler of a nested message: inlined in its parent, a list item, or single."""
    assert field.type is not None
    name = field.json
    type_ = field.type
    if type_.json:
        return _form_handler(field, level)
    decode_inner = _nested_decoder(type_, level)

    def read_inlined(tree: Json, data: bytes, offset: int) -> int:
        size, offset = read_varint(data, offset)
        decode_inner(data, offset, offset + size, tree)
        return offset + size

    def read_list_item(tree: Json, data: bytes, offset: int) -> int:
        size = data[offset]
        offset += 1
        if size > 0x7F:
            size, offset = read_varint(data, offset - 1)
        end = offset + size
        item = decode_inner(data, offset, end, {})
        items = tree.get(name)
        if items is None:
            tree[name] = [item]
        else:
            items.append(item)
        return end

    def read_single(tree: Json, data: bytes, offset: int) -> int:
        size = data[offset]
        offset += 1
        if size > 0x7F:
            size, offset = read_varint(data, offset - 1)
        end = offset + size
        earlier_part = tree.get(name)
        tree[name] = decode_inner(data, offset, end, {} if earlier_part is None else earlier_part)
        return end

    if field.inline:
        return read_inlined
    return read_list_item if field.repeated else read_single


def _form_handler(field: Field, level: int) -> _Handler:
    name = field.json
    is_list = field.repeated
    read = _form_reader(field, level)

    def run(tree: Json, data: bytes, offset: int) -> int:
        value, offset = read(data, offset)
        if is_list:
            tree.setdefault(name, []).append(value)
        elif value is not None:
            tree[name] = value
        return offset

    return run


def _form_reader(field: Field, level: int) -> Reader:
    """Return a reader that turns a form's message into its JSON value, such as "100m"."""
    assert field.type is not None
    type_ = field.type

    def decode_nested(inner: Type, raw: bytes) -> Json:
        return _nested_decoder(inner, level)(raw, 0, len(raw), {})

    decode_form = FORM_DECODER_FACTORIES[type_.json](type_, decode_nested)

    def read(data: bytes, offset: int) -> tuple[Any, int]:
        size = data[offset]
        offset += 1
        if size > 0x7F:
            size, offset = read_varint(data, offset - 1)
        end = offset + size
        if end > len(data):
            raise WireError("unexpected EOF")
        return decode_form(data[offset:end]), end

    return read


def _nested_decoder(type_: Type, level: int) -> _Decoder:
    """Return the decoder of a message within another."""
    is_recursive = type_ in _reachable(type_)
    if not is_recursive:
        return _decoder(type_, 0)
    if level >= LEVELS_MAX:
        return _too_deep
    return _decoder(type_, level + 1)


def _too_deep(data: bytes, offset: int, end: int, tree: Json) -> Json:
    raise WireError("exceeded max depth")


@cache
def _reachable(type_: Type) -> frozenset[Type]:
    """Return every type that a message of a type can contain, at any depth."""
    visited: set[Type] = set()
    stack = [type_]
    while stack:
        for field in stack.pop().own_fields:
            if field.type is not None and field.type not in visited:
                visited.add(field.type)
                stack.append(field.type)
    return frozenset(visited)


def _map_handler(field: Field, level: int) -> _Handler:
    name = field.json
    decode_entry = _entry_reader(field, level)
    is_of_strings = field.scalar is Scalar.STRING

    def run(tree: Json, data: bytes, offset: int) -> int:
        items = tree.get(name)
        if items is None:
            items = tree[name] = {}
        if is_of_strings:
            # Fast path for labels and the like. In a short entry, each tag and length is one byte:
            # entry length, key tag, key length, key, value tag, value length, value.
            size = data[offset]
            end = offset + 1 + size
            if size <= 0x7F and size and data[offset + 1] == _KEY_TAG:
                key_end = offset + 3 + data[offset + 2]
                if key_end + 1 < end and data[key_end] == _STRING_TAG:
                    value_start = key_end + 2
                    if value_start + data[key_end + 1] == end:
                        items[data[offset + 3 : key_end].decode()] = data[value_start:end].decode()
                        return end
        return decode_entry(items, data, offset)

    return run


def _entry_reader(field: Field, level: int) -> _Handler:
    """Return the handler that decodes any map entry (the slow path).

    An entry without a value gets the zero value, which is made by decoding `encoded_zero`.
    """
    if field.type is None:
        read, wire_type = reader(field)
        encoded_zero = bytes(1 if field.scalar is not Scalar.DOUBLE else 8)
    else:
        read = _message_reader(field, level)
        wire_type = BYTES
        encoded_zero = b"\0"
    value_tag = 2 << 3 | wire_type

    def run(items: Json, data: bytes, offset: int) -> int:
        size, offset = read_varint(data, offset)
        end = offset + size
        key = ""
        value = None
        has_value = False
        while offset < end:
            tag, offset = read_varint(data, offset)
            if tag == _KEY_TAG:
                key, offset = read_string(data, offset)
            elif tag == value_tag:
                value, offset = read(data, offset)
                has_value = True
            else:
                offset = skip(data, offset, tag, end)
        if offset != end:
            raise WireError("unexpected EOF")
        if not has_value:
            value, _ = read(encoded_zero, 0)
        items[key] = value
        return offset

    return run


def _message_reader(field: Field, level: int) -> Reader:
    assert field.type is not None
    if field.type.json:
        return _form_reader(field, level)
    decode_inner = _nested_decoder(field.type, level)

    def read(data: bytes, offset: int) -> tuple[Any, int]:
        size, offset = read_varint(data, offset)
        return decode_inner(data, offset, offset + size, {}), offset + size

    return read
