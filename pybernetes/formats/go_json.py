"""Reads another program's JSON as Go reads it into a struct.

A shape describes the Go type: `str`, `bool`, `int`, `bytes`, `object` (any value), `[item]`,
`{str: value}` for a map, and `{"field": shape}` for a struct.
"""

import base64
import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any


def unmarshal(value: Any, shape: Any, *, folds_case: bool = False, path: str = "") -> Any:
    """Check a parsed JSON value against a shape, and return the parts that the shape describes.

    For example, `{"a": 1, "b": 2}` with the shape `{"a": int}` gives `{"a": 1}`. A value of the
    wrong type raises ValueError.

    Unknown and null fields are dropped, and any other null becomes the zero value. Field names must
    match exactly, as in Kubernetes' decoder. With `folds_case`, their case is ignored, as in
    encoding/json. `path` is the value's position, for error messages.
    """

    def unmarshal_item(item: Any, item_shape: Any, name: str = "") -> Any:
        item_path = f"{path}.{name}" if name else path
        return unmarshal(item, item_shape, folds_case=folds_case, path=item_path)

    expected_type = shape if isinstance(shape, type) else type(shape)
    if expected_type is object:
        return value
    if value is None:
        return expected_type()
    if expected_type is bytes and isinstance(value, str | list):
        return _bytes(value)
    if type(value) is not expected_type:
        where = f"struct field {path}" if path else "value"
        raise ValueError(f"json: cannot unmarshal {go_type(value)} into Go {where}")
    if isinstance(value, list):
        return [unmarshal_item(item, shape[0]) for item in value]
    if not isinstance(value, dict):
        return value
    if str in shape:  # a map; any other dictionary describes a struct
        return {key: unmarshal_item(item, shape[str]) for key, item in value.items()}
    fold = str.lower if folds_case else str  # `str` leaves a name unchanged
    fields_by_folded_name = {fold(name): name for name in shape}
    struct = {}
    for key, item in value.items():
        if item is None:
            continue
        if name := fields_by_folded_name.get(fold(key)):
            struct[name] = unmarshal_item(item, shape[name], name)
    return struct


def _bytes(value: str | list[Any]) -> bytes:
    """Decode a Go `[]byte`, which is a base64 string or a list of numbers in JSON."""
    with suppress(ValueError, TypeError):
        if isinstance(value, list):
            return bytes(value)
        return base64.b64decode(value.replace("\r", "").replace("\n", ""), validate=True)
    raise ValueError("illegal base64 data")


def go_type(value: Any) -> str:
    """Return the name that Go's decoder uses for a JSON value's type."""
    match value:
        case bool():
            return "bool"
        case int() | float():
            return "number"
        case str():
            return "string"
        case list():
            return "array"
        case _:
            return "object"


def first_value(data: bytes) -> Any:
    """Parse the first JSON value and ignore what follows, as Go's json.Decoder does.

    Raises ValueError, whose message quotes nothing of the data.
    """
    text = data.decode(json.detect_encoding(data), "replace")
    start = len(text) - len(text.lstrip())
    try:
        value, _ = json.JSONDecoder().raw_decode(text, start)
        return value
    except json.JSONDecodeError as error:
        raise ValueError(f"invalid JSON: {error}") from None
    except RecursionError:
        raise ValueError("invalid JSON") from None


def fields(tree: Any) -> dict[str, Any]:
    """Return an object's members by lower-case name, without null ones; empty for a non-object.

    Go matches the keys of JSON in any case.
    """
    members = tree.items() if isinstance(tree, Mapping) else ()
    return {key.lower(): value for key, value in members if value is not None}
