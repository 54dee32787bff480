"""Checks that an apply configuration has only the schema's fields, with the right types.

This is stricter than a create: an unknown field is an error and is not pruned, because the field
manager must own exactly what it sent.

Source: structured-merge-diff typed/{validate,helpers}.go.
"""

from collections.abc import Sequence
from typing import Any, Final

from . import golang
from .fieldsets import path_text
from .shapes import shape_of
from .types import Field, Scalar, Type

_NUMBERS: Final = (Scalar.INT32, Scalar.INT64, Scalar.DOUBLE)
_FREE_FORMS: Final = ("raw", "schema_or_array", "schema_or_bool", "schema_or_strings")
"""The special JSON forms (`Type.json`) that accept any value."""


def faults(type_: Type, value: Any) -> list[str]:
    """Return a value's schema violations, each with its path."""
    if type_.handling is not None:
        return type_.handling.faults(value)
    return [f"{path}: {reason}" if path else reason for path, reason in _check_object(type_, value)]


def faults_with_paths(type_: Type, value: Any) -> Sequence[tuple[str, str]]:
    """Return the path and the reason of each violation of a built-in type's schema.

    The path of the value itself is "".
    """
    return _check_object(type_, value)


def listed(messages: list[str]) -> str:
    """Join errors into one message."""
    return messages[0] if len(messages) == 1 else "\n  ".join(["errors:", *messages])


_Violations = Sequence[tuple[str, str]]
"""Violations, each with its path below the value. Paths are formatted only for violations."""


def _with_prefix(prefix: str, violations: _Violations) -> _Violations:
    return [(prefix + path, reason) for path, reason in violations]


def _wrong_kind(kind: str, value: Any) -> _Violations:
    return [("", f"expected {kind}, got {golang.pointer(value)}")]


def _check_object(type_: Type, value: Any) -> _Violations:
    if value is None or type_.json in _FREE_FORMS:
        return ()
    if type_.json == "strings":
        return () if isinstance(value, list) else _wrong_kind("list", value)
    if type_.json:
        return _wrong_kind("any scalar", value) if isinstance(value, (dict, list)) else ()
    if not isinstance(value, dict):
        return _wrong_kind("map", value)
    result: list[tuple[str, str]] = []
    fields = type_.fields
    for name, member in value.items():
        field = fields.get(name)
        if field is None:
            return [*result, (f".{name}", "field not declared in schema")]
        if member is None:
            continue
        if field.map:
            violations = _check_map(field, member)
        elif field.repeated:
            violations = _check_list(field, member)
        else:
            violations = _check_value(field, member)
        if violations:
            result += _with_prefix(f".{name}", violations)
    return result


def _check_map(field: Field, value: Any) -> _Violations:
    if not isinstance(value, dict):
        return _wrong_kind("map", value)
    result: list[tuple[str, str]] = []
    for name, member in value.items():
        if violations := _check_value(field, member):
            result += _with_prefix(f".{name}", violations)
    return result


def _check_list(field: Field, items: Any) -> _Violations:
    if not isinstance(items, list):
        return _wrong_kind("list", items)
    result: list[tuple[str, str]] = []
    # The items of an atomic list have no steps.
    to_step = shape_of(field).step
    seen: set[str] = set()
    for index, item in enumerate(items):
        try:
            step = to_step(item) if to_step else ""
        except ValueError as error:
            return [*result, ("", f"element {index}: {error}")]
        if step and step in seen:
            result.append(("", f"duplicate entries for key {path_text((step,))}"))
        seen.add(step)
        if violations := _check_value(field, item):
            result += _with_prefix(path_text((step,)) if step else f"[{index}]", violations)
    return result


def _check_value(field: Field, value: Any) -> _Violations:
    if field.type is not None:
        return _check_object(field.type, value)
    if value is None:
        return ()
    if field.scalar in _NUMBERS:
        if isinstance(value, bool) or not isinstance(value, (int, float)):
            return [("", f"expected numeric (int or float), got {golang.type_of(value)}")]
    elif field.scalar is Scalar.BOOL:
        if not isinstance(value, bool):
            return _wrong_kind("boolean", value)
    elif not isinstance(value, str):
        got = f"&value.valueUnstructured{{Value:{golang.syntax(value)}}}"
        return [("", f"expected string, got {got}")]
    return ()
