"""Opaque JSON: the fields whose bytes Kubernetes keeps as a client has sent them.

They have the Go type RawExtension: a ControllerRevision's `data`, and the parameters and status
data of DRA devices. Clients compare and hash these bytes.

In a tree, such a value is an `Opaque`: the parsed object, with its text. It is never modified in
place. `loads` and `dumps` carry the text between trees and encoded JSON. Any other way of copying
a tree leaves a plain dict, which `marshal_missing_texts` then spells as Go does.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/runtime/extension.go.
"""

from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, Final

import orjson

from pybernetes.formats import go_marshal, json_parts
from pybernetes.machinery import json_values
from pybernetes.machinery.resource import Json

from .types import Field, Type

TYPE_NAME: Final = "meta.v1.RawExtension"

_Path = tuple[str | int, ...]


class Opaque(dict[str, Any]):
    """A JSON object with the text that it was parsed from. It compares as any other dict."""

    __slots__ = ("text",)

    def __init__(self, value: Json, text: bytes) -> None:
        super().__init__(value)
        self.text = text


class _ComparedByText(Opaque):
    """An `Opaque` that differs from another spelling of the same value."""

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Opaque) and self.text == other.text

    def __ne__(self, other: object) -> bool:
        return not self == other


def occurs_in(type_: Type) -> bool:
    """Return whether a value of the type can contain opaque JSON."""
    is_built_in = type_.handling is None
    return is_built_in and bool(_fields_with_opaque_json(type_))


def loads(type_: Type | None, text: bytes) -> Any:
    """Parse a JSON value of a type, keeping the texts of its opaque values."""
    tree = orjson.loads(text)
    if type_ is not None:
        attach_texts(type_, tree, text)
    return tree


def dumps(tree: Any, *, sort_keys: bool = False) -> bytes:
    """Encode a tree, in which each `Opaque` is written as its text."""
    sorting = orjson.OPT_SORT_KEYS if sort_keys else 0
    return orjson.dumps(tree, default=_fragment, option=orjson.OPT_PASSTHROUGH_SUBCLASS | sorting)


def text_of(value: Any) -> bytes:
    """Return the bytes that Kubernetes holds for an opaque value."""
    return value.text if isinstance(value, Opaque) else go_marshal.marshal(value)


def attach_texts(type_: Type, tree: Any, text: json_parts.Text) -> None:
    """Give a tree's opaque values their texts, from the JSON that the tree was parsed from."""
    if not isinstance(tree, dict) or not occurs_in(type_):
        return
    members = json_parts.members(text)
    for field, field_type in _fields_with_opaque_json(type_):
        value = tree.get(field.json)
        if field_type.name == TYPE_NAME:
            if isinstance(value, dict):  # validation refuses any other value
                tree[field.json] = Opaque(value, bytes(members[field.json]))
        elif isinstance(value, list):
            for item, item_text in zip(value, json_parts.items(members[field.json]), strict=True):
                attach_texts(field_type, item, item_text)
        elif value is not None:
            attach_texts(field_type, value, members[field.json])


def marshal_missing_texts(type_: Type, tree: Json) -> None:
    """Give Go's spelling to the opaque values that have no text."""
    _replace_all(type_, tree, lambda _, value: Opaque(value, text_of(value)))


def compare_by_text(type_: Type, tree: Json) -> None:
    """Make a tree differ from one whose opaque values are spelled otherwise, as in Kubernetes."""
    _replace_all(type_, tree, lambda _, value: _ComparedByText(value, text_of(value)))


def keep_stored_texts(type_: Type, new: Json, old: Json) -> None:
    """Give the opaque values of `new` the texts of `old`, where the values are equal."""
    stored = {path: holder[key] for path, holder, key in _places(type_, old)}

    def choose(path: _Path, value: Json) -> Json:
        return stored[path] if json_values.equal(value, stored.get(path)) else value

    _replace_all(type_, new, choose)


def _replace_all(type_: Type, tree: Json, replacement: Callable[[_Path, Json], Json]) -> None:
    for path, holder, key in _places(type_, tree):
        holder[key] = replacement(path, holder[key])


def _places(type_: Type, tree: Any, path: _Path = ()) -> Iterator[tuple[_Path, Json, str]]:
    """Yield the path of each opaque object, with the object that holds it and its key there."""
    if not isinstance(tree, dict) or not occurs_in(type_):
        return
    for field, field_type in _fields_with_opaque_json(type_):
        key = field.json
        value = tree.get(key)
        if field_type.name == TYPE_NAME:
            if isinstance(value, dict):
                yield (*path, key), tree, key
        elif isinstance(value, list):
            for index, item in enumerate(value):
                yield from _places(field_type, item, (*path, key, index))
        else:
            yield from _places(field_type, value, (*path, key))


@cache
def _fields_with_opaque_json(type_: Type) -> tuple[tuple[Field, Type], ...]:
    """Return the fields that are or contain opaque JSON, with their types."""
    if type_.json:  # a form has no members
        return ()
    return tuple(
        (field, field.type)
        for field in type_.fields.values()
        # A field of the type itself is skipped, since it would recurse forever.
        if field.type is not None
        and field.type != type_
        and (field.type.name == TYPE_NAME or occurs_in(field.type))
    )


def _fragment(value: Any) -> orjson.Fragment:
    if not isinstance(value, Opaque):
        raise TypeError(f"{type(value).__name__} is not a JSON value")
    return orjson.Fragment(value.text)
