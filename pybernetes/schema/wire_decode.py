"""Kubernetes' protobuf messages to JSON trees.

The trees have the fields that Go would serialize, and need normalising like any JSON input. Unknown
fields are skipped, a message split into several parts is merged, and repeated numbers may be
packed.

One closure per type; a recursive type has one per level, which bounds the nesting.

Source: Kubernetes staging/src/k8s.io/api/core/v1/generated.pb.go.
"""

import struct
from collections.abc import Callable
from functools import cache
from typing import Any, Final

from pybernetes.machinery.resource import Json

from .types import Field, Scalar, Type
from .wire_forms import FORMS_DECODED
from .wire_parts import BYTES, VARINT, WireError, read_varint, skip
from .wire_scalars import Reader, read_string, reader

LEVELS_MAX: Final = 64
"""Maximum recursion depth of a type."""

_Decoder = Callable[[bytes, int, int, Json], Json]
"""A message decoder: takes (data, start, end, target tree) and returns that tree."""
_Handler = Callable[[Json, bytes, int], int]
"""A field handler: takes (tree, data, offset after the tag) and returns the offset after
the value.
"""

_VARINTS: Final = (Scalar.BOOL, Scalar.INT32, Scalar.INT64)


def decode(type_: Type, raw: bytes) -> Json:
    """Return the tree of a message. Raises WireError if it is malformed."""
    return decode_into({}, type_, raw)


def decode_into(tree: Json, type_: Type, raw: bytes) -> Json:
    """Add the fields of a message to a tree, and return it. Raises WireError as `decode`."""
    try:
        return _decoder(type_, 0)(raw, 0, len(raw), tree)
    except UnicodeDecodeError:
        raise WireError("proto: invalid UTF-8") from None
    except (IndexError, struct.error):
        raise WireError("unexpected EOF") from None


@cache
def _decoder(type_: Type, level: int) -> _Decoder:
    strings: dict[int, str] = {}
    handlers: dict[int, _Handler] = {}
    keep_empty: set[str] = set()  # strings that are kept even when empty
    numbers: set[int] = set()
    is_ready = False

    def run(data: bytes, at: int, end: int, tree: Json) -> Json:
        nonlocal is_ready
        if not is_ready:
            _fill(type_, level, strings, keep_empty, handlers)
            numbers.update(tag >> 3 for tag in (*strings, *handlers))
            is_ready = True
        while at < end:
            tag = data[at]
            at += 1
            if tag > 0x7F:
                high = data[at]
                if high > 0x7F:
                    tag, at = read_varint(data, at - 1)
                else:
                    tag += (high - 1) << 7
                    at += 1
            # Fast path: most fields are strings, so they are decoded inline.
            name = strings.get(tag)
            if name is not None:
                size = data[at]
                at += 1
                if size > 0x7F:
                    size, at = read_varint(data, at - 1)
                if size:
                    start = at
                    at = at + size
                    tree[name] = data[start:at].decode()
                elif name in keep_empty:
                    tree[name] = ""
                continue
            handle = handlers.get(tag)
            if handle is not None:
                at = handle(tree, data, at)
            elif tag >> 3 in numbers:
                raise WireError(f"proto: wrong wireType = {tag & 7} for field {tag >> 3}")
            else:
                at = skip(data, at, tag, end)
        if at != end:
            raise WireError("unexpected EOF")
        return tree

    return run


def _fill(
    type_: Type,
    level: int,
    strings: dict[int, str],
    keep_empty: set[str],
    handlers: dict[int, _Handler],
) -> None:
    for field in type_.own_fields:
        head = field.number << 3
        if field.single and field.scalar is Scalar.STRING:
            strings[head | BYTES] = field.json
            if field.keep or field.presence:
                keep_empty.add(field.json)
        elif field.map:
            handlers[head | BYTES] = _map(field, type_, level)
        elif field.repeated and field.scalar is not Scalar.MESSAGE:
            read, wire_type = reader(field)
            handlers[head | wire_type] = _list(field, read)
            if wire_type != BYTES:
                handlers[head | BYTES] = _packed(field, read)
        elif field.scalar is Scalar.MESSAGE:
            handlers[head | BYTES] = _message(field, type_, level)
        elif field.scalar in _VARINTS:
            handlers[head | VARINT] = _number(field)
        else:
            read, wire_type = reader(field)
            handlers[head | wire_type] = _single(field, read)


def _number(field: Field) -> _Handler:
    name = field.json
    is_bool = field.scalar is Scalar.BOOL
    drops_zero = not field.keep and not field.presence
    read, _ = reader(field)

    def run(tree: Json, data: bytes, at: int) -> int:
        value: int | bool = data[at]
        if value > 1:
            value, at = read(data, at)
            tree[name] = value
            return at
        if value or not drops_zero:
            tree[name] = value == 1 if is_bool else value
        return at + 1

    return run


def _single(field: Field, read: Reader) -> _Handler:
    name = field.json
    drops_zero = not field.keep and not field.presence

    def run(tree: Json, data: bytes, at: int) -> int:
        value, at = read(data, at)
        if value or not drops_zero:
            tree[name] = value
        return at

    return run


def _list(field: Field, read: Reader) -> _Handler:
    name = field.json

    def run(tree: Json, data: bytes, at: int) -> int:
        value, at = read(data, at)
        elements = tree.get(name)
        if elements is None:
            tree[name] = [value]
        else:
            elements.append(value)
        return at

    return run


def _packed(field: Field, read: Reader) -> _Handler:
    name = field.json

    def run(tree: Json, data: bytes, at: int) -> int:
        size, at = read_varint(data, at)
        end = at + size
        elements = tree.setdefault(name, [])
        while at < end:
            value, at = read(data, at)
            elements.append(value)
        if at != end:
            raise WireError("unexpected EOF")
        return at

    return run


def _message(field: Field, parent: Type, level: int) -> _Handler:
    assert field.type is not None
    name = field.json
    type_ = field.type
    if type_.json:
        return _form(field, parent, level)
    run_inner = _inner(type_, parent, level)

    def inlined(tree: Json, data: bytes, at: int) -> int:
        size, at = read_varint(data, at)
        run_inner(data, at, at + size, tree)
        return at + size

    def elements(tree: Json, data: bytes, at: int) -> int:
        size = data[at]
        at += 1
        if size > 0x7F:
            size, at = read_varint(data, at - 1)
        end = at + size
        item = run_inner(data, at, end, {})
        items = tree.get(name)
        if items is None:
            tree[name] = [item]
        else:
            items.append(item)
        return end

    def single(tree: Json, data: bytes, at: int) -> int:
        size = data[at]
        at += 1
        if size > 0x7F:
            size, at = read_varint(data, at - 1)
        end = at + size
        before = tree.get(name)
        tree[name] = run_inner(data, at, end, {} if before is None else before)
        return end

    return inlined if field.inline else elements if field.repeated else single


def _form(field: Field, parent: Type, level: int) -> _Handler:
    name = field.json
    is_list = field.repeated
    read = _form_reader(field, parent, level)

    def run(tree: Json, data: bytes, at: int) -> int:
        value, at = read(data, at)
        if is_list:
            tree.setdefault(name, []).append(value)
        elif value is not None:
            tree[name] = value
        return at

    return run


def _form_reader(field: Field, parent: Type, level: int) -> Reader:
    assert field.type is not None
    type_ = field.type

    def nested(inner: Type, raw: bytes) -> Json:
        return _inner(inner, parent, level)(raw, 0, len(raw), {})

    decode_form = FORMS_DECODED[type_.json](type_, nested)

    def read(data: bytes, at: int) -> tuple[Any, int]:
        size = data[at]
        at += 1
        if size > 0x7F:
            size, at = read_varint(data, at - 1)
        end = at + size
        if end > len(data):
            raise WireError("unexpected EOF")
        return decode_form(data[at:end]), end

    return read


def _inner(type_: Type, parent: Type, level: int) -> _Decoder:
    """Return the decoder of a message within another."""
    if type_ not in _reachable(type_):
        return _decoder(type_, 0)
    if level >= LEVELS_MAX:
        return _too_deep
    return _decoder(type_, level + 1)


def _too_deep(data: bytes, at: int, end: int, tree: Json) -> Json:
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


def _map(field: Field, parent: Type, level: int) -> _Handler:
    name = field.json
    entry = _entry_reader(field, parent, level)
    is_of_strings = field.scalar is Scalar.STRING

    def run(tree: Json, data: bytes, at: int) -> int:
        items = tree.get(name)
        if items is None:
            items = tree[name] = {}
        if is_of_strings:
            # Fast path for labels and the like: one short key and one short value.
            size = data[at]
            end = at + 1 + size
            if size <= 0x7F and size and data[at + 1] == _KEY_TAG:
                middle = at + 3 + data[at + 2]
                if middle + 1 < end and data[middle] == _STRING_TAG:
                    start = middle + 2
                    if start + data[middle + 1] == end:
                        items[data[at + 3 : middle].decode()] = data[start:end].decode()
                        return end
        return entry(items, data, at)

    return run


_KEY_TAG: Final = 1 << 3 | BYTES
_STRING_TAG: Final = 2 << 3 | BYTES


def _entry_reader(field: Field, parent: Type, level: int) -> _Handler:
    """Return the handler that decodes any map entry (the slow path)."""
    if field.type is None:
        read, wire_type = reader(field)
        empty = bytes(1 if field.scalar is not Scalar.DOUBLE else 8)
    else:
        read = _message_reader(field, parent, level)
        wire_type = BYTES
        empty = b"\0"
    value_tag = 2 << 3 | wire_type

    def run(items: Json, data: bytes, at: int) -> int:
        size, at = read_varint(data, at)
        end = at + size
        key = ""
        value = None
        has_value = False
        while at < end:
            tag, at = read_varint(data, at)
            if tag == _KEY_TAG:
                key, at = read_string(data, at)
            elif tag == value_tag:
                value, at = read(data, at)
                has_value = True
            else:
                at = skip(data, at, tag, end)
        if at != end:
            raise WireError("unexpected EOF")
        items[key] = value if has_value else read(empty, 0)[0]
        return at

    return run


def _message_reader(field: Field, parent: Type, level: int) -> Reader:
    assert field.type is not None
    if field.type.json:
        return _form_reader(field, parent, level)
    run_inner = _inner(field.type, parent, level)

    def read(data: bytes, at: int) -> tuple[Any, int]:
        size, at = read_varint(data, at)
        return run_inner(data, at, at + size, {}), at + size

    return read
