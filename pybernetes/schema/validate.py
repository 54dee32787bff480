"""Structural validation: required values, enums, duplicates and immutable fields.

Kind-specific rules (a selector must match its template, a port must be in range) are elsewhere.
Status is not validated, because components report observed state.

Each type gets one checker, a closure that is built on first use. A type with no rules at any depth
has none, so its values are not walked.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from typing import Any, Final

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.json_values import equal
from pybernetes.machinery.resource import Json

from .types import Field, Scalar, Type

_Checker = Callable[[Json, str, list[Cause]], None]
"""A validator; it takes the tree, the path prefix with its trailing dot, and the causes so far."""
_FieldChecker = Callable[[Any, str, list[Cause]], None]
"""The validator of one field; its path has no trailing dot."""
_STATUS: Final = "status"
_REQUIRED_MESSAGE: Final = "Required value"


def validate(type_: Type, tree: Json, path: str = "") -> list[Cause]:
    """Return the structural errors of a normalised tree; `path` is the tree's field path."""
    # The types of custom resources are skipped, because `@cache` below would keep them alive
    # forever.
    if type_.handling is not None:
        return []
    causes: list[Cause] = []
    check = _checker(type_)
    if check is not None:
        check(tree, f"{path}." if path else "", causes)
    return causes


def validate_update(type_: Type, new: Json, old: Json) -> list[Cause]:
    """Return the errors for immutable fields that an update changes."""
    if type_.handling is not None:
        return []
    causes = []
    for path in _immutable_paths(type_):
        before = _value_at(old, path)
        after = _value_at(new, path)
        if before is not None and not equal(before, after):
            message = f"Invalid value: {_json_text(after)}: field is immutable"
            causes.append(Cause(".".join(path), "FieldValueInvalid", message))
    return causes


def required(field: str) -> Cause:
    """The cause for a value that is missing."""
    return Cause(field, "FieldValueRequired", _REQUIRED_MESSAGE)


def not_supported(field: str, value: Any, supported: Sequence[str]) -> Cause:
    """The cause for a value that is not one of those allowed."""
    allowed = ", ".join(f'"{item}"' for item in sorted(supported))
    message = f"Unsupported value: {_json_text(value)}: supported values: {allowed}"
    return Cause(field, "FieldValueNotSupported", message)


def duplicate(field: str, value: Any) -> Cause:
    """The cause for a duplicate item."""
    return Cause(field, "FieldValueDuplicate", f"Duplicate value: {_json_text(value)}")


def _json_text(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


@cache
def _has_rules(type_: Type) -> bool:
    """Whether the type has any validation rules, at any depth."""
    return _search_for_rules(type_, set())


def _search_for_rules(type_: Type, seen: set[Type]) -> bool:
    if type_.json or type_ in seen:  # a form has no fields
        return False
    seen.add(type_)
    return any(
        _needs_value(field)
        or field.enum
        or field.unique
        or (field.type is not None and _search_for_rules(field.type, seen))
        for field in _checked_fields(type_)
    )


@cache
def _checker(type_: Type) -> _Checker | None:
    """Return a type's checker; None if the type has no rules.

    The checkers of its fields are built only when it first runs, because a type may contain itself.
    """
    if not _has_rules(type_):
        return None
    required_keys = [field.json for field in _checked_fields(type_) if _needs_value(field)]
    field_checks: dict[str, _FieldChecker] = {}
    is_ready = False

    def run(tree: Json, path: str, causes: list[Cause]) -> None:
        nonlocal is_ready
        if not is_ready:
            for field in _checked_fields(type_):
                if (check := _field_checker(field)) is not None:
                    field_checks[field.json] = check
            is_ready = True
        for key in required_keys:
            if not tree.get(key):
                causes.append(required(path + key))
        for key, value in tree.items():
            field_check = field_checks.get(key)
            if field_check is not None:
                field_check(value, path + key, causes)

    return run


def _checked_fields(type_: Type) -> Iterator[Field]:
    """Yield a type's fields, except the `status` of a top-level kind."""
    for field in type_.fields.values():
        if field.json != _STATUS or type_.kind is None:
            yield field


def _needs_value(field: Field) -> bool:
    """Whether an absent or empty value is invalid; numbers and booleans are never empty."""
    if not field.required or field.may_be_empty or field.is_struct_by_value:
        return False
    return not field.is_single or field.scalar in (Scalar.STRING, Scalar.BYTES, Scalar.MESSAGE)


def _field_checker(field: Field) -> _FieldChecker | None:
    if field.enum:
        return _enum_checker(field)
    check = _checker(field.type) if field.type is not None else None
    if field.repeated:
        return _list_checker(field, check) if check is not None or field.unique else None
    if check is None:
        return None
    if field.map:

        def check_map(value: Json, path: str, causes: list[Cause]) -> None:
            for key, item in value.items():
                check(item, f"{path}[{key}].", causes)

        return check_map

    def check_object(value: Json, path: str, causes: list[Cause]) -> None:
        check(value, path + ".", causes)

    return check_object


def _enum_checker(field: Field) -> _FieldChecker:
    allowed = frozenset(field.enum)
    if field.repeated:

        def check_items(value: list[Any], path: str, causes: list[Cause]) -> None:
            for index, item in enumerate(value):
                if item not in allowed:
                    causes.append(not_supported(f"{path}[{index}]", item, field.enum))

        return check_items

    def check_value(value: Any, path: str, causes: list[Cause]) -> None:
        if value not in allowed and value != "":
            causes.append(not_supported(path, value, field.enum))

    return check_value


def _list_checker(
    field: Field, check: _Checker | None
) -> Callable[[list[Json], str, list[Cause]], None]:
    keys = field.keys if field.unique else ()

    def run(value: list[Json], path: str, causes: list[Cause]) -> None:
        if check is not None:
            for index, item in enumerate(value):
                check(item, f"{path}[{index}].", causes)
        if keys and len(value) > 1:
            _check_unique(value, keys, path, causes)

    return run


def _check_unique(items: list[Json], keys: tuple[str, ...], path: str, causes: list[Cause]) -> None:
    seen: set[tuple[Any, ...]] = set()
    for index, item in enumerate(items):
        identity = tuple(item.get(key) for key in keys)
        if identity not in seen:
            seen.add(identity)
        elif len(keys) == 1:
            if identity[0]:  # an empty key is reported as missing
                causes.append(duplicate(f"{path}[{index}].{keys[0]}", identity[0]))
        else:
            key_fields = {key: item[key] for key in keys if key in item}
            causes.append(duplicate(f"{path}[{index}]", key_fields))


@cache
def _immutable_paths(type_: Type) -> tuple[tuple[str, ...], ...]:
    """Return the paths of immutable fields that are not inside a list or a map."""
    return tuple(_immutable_below(type_, ()))


def _immutable_below(type_: Type, ancestors: tuple[Type, ...]) -> Iterator[tuple[str, ...]]:
    if type_.json or type_ in ancestors:
        return
    for field in _checked_fields(type_):
        if field.immutable:
            yield (field.json,)
        elif field.type is not None and field.is_single:
            for rest in _immutable_below(field.type, (*ancestors, type_)):
                yield (field.json, *rest)


def _value_at(tree: Json, path: tuple[str, ...]) -> Any:
    value: Any = tree
    for key in path:
        if value.__class__ is not dict:
            return None
        value = value.get(key)
    return value
