"""Validates the defaults in a CRD schema against that schema.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/defaulting/
validation.go.
"""

from collections.abc import Callable
from typing import Any, Final

import orjson

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

from ..rules import checks
from ..rules.checks import Causes
from . import coercion, faults, list_and_embedded_checks
from .coercion import EMBEDDED, IDENTITY, Mode, Violation

Wrap = Callable[[Any], Any]
"""Wraps a value in the embedded resource whose metadata it belongs to."""

_ONLY_PRUNES: Final = Mode(fills_defaults=False)
_TYPE_META: Final = {"apiVersion": "validation/v1", "kind": "Validation"}


def validate(field: str, schema: Json, wrap: Wrap | None = None) -> Causes:
    """Validate the defaults of a schema and its subschemas."""
    default = schema.get("default")
    if default is not None:
        validator = _in_metadata if wrap is not None else _plain
        yield from validator(f"{field}.default", schema, default, wrap or _unwrapped)
    items = schema.get("items")
    if isinstance(items, dict):
        wrap_item = None if wrap is None else lambda value: wrap([value])
        yield from validate(f"{field}.items", items, wrap_item)
    is_object = bool(schema.get(EMBEDDED))
    for name, child in (schema.get("properties") or {}).items():
        is_identity = is_object and name in IDENTITY
        wrapped = (
            _member(name, _with_type_meta if is_identity else wrap) if is_identity or wrap else None
        )
        yield from validate(f"{field}.properties[{name}]", child, wrapped)


def _unwrapped(value: Any) -> Any:
    return value


def _with_type_meta(value: Json) -> Json:
    return {**_TYPE_META, **value}


def _member(name: str, wrap: Wrap | None) -> Wrap:
    outer = wrap or _unwrapped
    return lambda value: outer({name: value})


def _plain(field: str, schema: Json, default: Any, wrap: Wrap) -> Causes:
    coerced = _coerced(schema, default)
    if any(not each.fault for each in coerced):
        yield checks.invalid(field, default, "must not have unknown fields")
    errors = [
        checks.invalid(f"{field}.{each.path}", each.value, each.fault)
        for each in coerced
        if each.fault
    ]
    yield from (
        errors or _embedded(schema, default, field) or faults.faults(schema, default, at=field)
    )


def _in_metadata(field: str, schema: Json, default: Any, wrap: Wrap) -> Causes:
    embedded_schema = {"type": "object", EMBEDDED: True, coercion.PRESERVE: True}
    obj = wrap(default)
    errors = [
        coercion.format_violation(each) for each in _coerced(embedded_schema, obj) if each.fault
    ]
    errors = errors or [
        f"{each.field}: {each.message}" for each in _embedded(embedded_schema, obj, "")
    ]
    if errors:
        yield checks.invalid(field, default, f"must result in valid metadata: {errors[0]}")
    else:
        yield from faults.faults(schema, default, at=field)


def _coerced(schema: Json, value: Any) -> list[Violation]:
    violations: list[Violation] = []
    coerce = coercion.compiled(schema, _ONLY_PRUNES)
    if coerce is not None:
        coerce(orjson.loads(orjson.dumps(value)), violations)
    return violations


def _embedded(schema: Json, value: Any, field: str) -> list[Cause]:
    causes: list[Cause] = []
    check = list_and_embedded_checks.embedded(schema)
    if check is not None:
        check(value, field, causes)
    return causes
