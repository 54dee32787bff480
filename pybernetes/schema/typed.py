"""Checks that an apply configuration has only the schema's fields, with the right types.

Stricter than a create: no field is pruned, because the manager must own exactly what it sent.

Source: structured-merge-diff typed/{validate,helpers}.go.
"""

from collections.abc import Iterator
from typing import Any, Final

from . import golang
from .fieldsets import path_text
from .shapes import shape_of
from .types import Field, Scalar, Type

_NUMBERS: Final = (Scalar.INT32, Scalar.INT64, Scalar.DOUBLE)
_ANY: Final = ("raw", "schema_or_array", "schema_or_bool", "schema_or_strings")


def faults(type_: Type, value: Any) -> list[str]:
    """Return a value's schema violations, each with its path."""
    if type_.handling is not None:
        return type_.handling.faults(value)
    return [f"{path}: {reason}" if path else reason for path, reason in _object(type_, value, "")]


def listed(messages: list[str]) -> str:
    """Join errors into one message."""
    return messages[0] if len(messages) == 1 else "\n  ".join(["errors:", *messages])


_Faults = Iterator[tuple[str, str]]


def _object(type_: Type, value: Any, path: str) -> _Faults:
    if value is None or type_.json in _ANY:
        return
    if type_.json == "strings":
        if not isinstance(value, list):
            yield path, f"expected list, got {golang.pointer(value)}"
        return
    if type_.json:
        if isinstance(value, (dict, list)):
            yield path, f"expected any scalar, got {golang.pointer(value)}"
        return
    if not isinstance(value, dict):
        yield path, f"expected map, got {golang.pointer(value)}"
        return
    for name, part in value.items():
        field = type_.fields.get(name)
        if field is None:
            yield f"{path}.{name}", "field not declared in schema"
            return
        yield from _field(field, part, f"{path}.{name}")


def _field(field: Field, value: Any, path: str) -> _Faults:
    if value is None:
        return
    if field.map:
        if not isinstance(value, dict):
            yield path, f"expected map, got {golang.pointer(value)}"
            return
        for name, part in value.items():
            yield from _one(field, part, f"{path}.{name}")
    elif field.repeated:
        if not isinstance(value, list):
            yield path, f"expected list, got {golang.pointer(value)}"
            return
        yield from _items(field, value, path)
    else:
        yield from _one(field, value, path)


def _items(field: Field, items: list[Any], path: str) -> _Faults:
    to_step = shape_of(field).step
    seen: set[str] = set()
    for index, item in enumerate(items):
        if to_step is None:
            yield from _one(field, item, f"{path}[{index}]")
            continue
        try:
            step = to_step(item)
        except ValueError as error:
            yield path, f"element {index}: {error}"
            return
        element = path_text((step,))
        if step in seen:
            yield path, f"duplicate entries for key {element}"
        seen.add(step)
        yield from _one(field, item, path + element)


def _one(field: Field, value: Any, path: str) -> _Faults:
    if field.type is not None:
        yield from _object(field.type, value, path)
    elif value is None:
        return
    elif field.scalar in _NUMBERS:
        if isinstance(value, bool) or not isinstance(value, (int, float)):
            yield path, f"expected numeric (int or float), got {golang.type_of(value)}"
    elif field.scalar is Scalar.BOOL:
        if not isinstance(value, bool):
            yield path, f"expected boolean, got {golang.pointer(value)}"
    elif not isinstance(value, str):
        yield path, f"expected string, got &value.valueUnstructured{{Value:{golang.syntax(value)}}}"
