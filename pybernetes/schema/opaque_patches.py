"""How a JSON patch and a merge patch spell the opaque values (`opaque.py`) of their result.

A value's *spelling* is its exact text: the order of its keys, its escapes and its number formats.

Kubernetes applies these two patches to an object's compact JSON, and parses only as deep as it
must. An object that it has parsed comes out sorted. Everything else keeps its spelling.

Source: gopkg.in/evanphx/json-patch.v4.
"""

from typing import Any

import orjson

from pybernetes.formats import go_marshal, json_parts
from pybernetes.machinery.resource import Json

from . import opaque
from .opaque import Opaque
from .types import Type


def load_json_patch(body: bytes) -> list[Json]:
    """Parse a valid JSON patch. Its values keep their texts, as they may become opaque values."""
    operations: list[Json] = orjson.loads(body)
    for operation, text in zip(operations, json_parts.items(body), strict=True):
        if "value" in operation:
            operation["value"] = _with_text(operation["value"], json_parts.members(text)["value"])
    return operations


def load_merge_patch(body: bytes) -> Any:
    """Parse a valid merge patch, except for its strings and numbers, which stay encoded."""
    return _with_encoded_scalars(orjson.loads(body), body)


def copy_of_patched(type_: Type, patched: Any) -> Any:
    """Return a deep copy of a patch's result, in which every opaque value has its text."""
    if not opaque.occurs_in(type_):
        return orjson.loads(orjson.dumps(patched))
    return opaque.loads(type_, go_marshal.compact(opaque.dumps(patched, sort_keys=True)))


def _with_text(value: Any, text: json_parts.Text) -> Any:
    if isinstance(value, dict):
        return Opaque(value, bytes(text))
    if isinstance(value, list):
        return [_with_text(*pair) for pair in zip(value, json_parts.items(text), strict=True)]
    return value


def _with_encoded_scalars(value: Any, text: json_parts.Text) -> Any:
    if isinstance(value, dict):
        members = json_parts.members(text)
        return {key: _with_encoded_scalars(value[key], members[key]) for key in value}
    if isinstance(value, list):
        pairs = zip(value, json_parts.items(text), strict=True)
        return [_with_encoded_scalars(*pair) for pair in pairs]
    return None if value is None else orjson.Fragment(bytes(text))
