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
from . import coercion, faults, parts
from .coercion import EMBEDDED, IDENTITY, Found, Mode

Around = Callable[[Any], Any]
"""Wraps a value in the embedded resource whose metadata it belongs to."""

_ONLY_PRUNES: Final = Mode(fills_defaults=False)
_NAMED: Final = {"apiVersion": "validation/v1", "kind": "Validation"}


def judged(field: str, schema: Json, around: Around | None = None) -> Causes:
    """Validate the defaults of a schema and its subschemas."""
    default = schema.get("default")
    if default is not None:
        found = _in_metadata if around is not None else _plain
        yield from found(f"{field}.default", schema, default, around or _itself)
    items = schema.get("items")
    if isinstance(items, dict):
        inside = None if around is None else lambda value: around([value])
        yield from judged(f"{field}.items", items, inside)
    is_object = bool(schema.get(EMBEDDED))
    for name, below in (schema.get("properties") or {}).items():
        starts = is_object and name in IDENTITY
        wrapped = _member(name, _identified if starts else around) if starts or around else None
        yield from judged(f"{field}.properties[{name}]", below, wrapped)


def _itself(value: Any) -> Any:
    return value


def _identified(value: Json) -> Json:
    return {**_NAMED, **value}


def _member(name: str, around: Around | None) -> Around:
    outer = around or _itself
    return lambda value: outer({name: value})


def _plain(field: str, schema: Json, default: Any, around: Around) -> Causes:
    found = _coerced(schema, default)
    if any(not each.fault for each in found):
        yield checks.invalid(field, default, "must not have unknown fields")
    wrong = [
        checks.invalid(f"{field}.{each.path}", each.value, each.fault)
        for each in found
        if each.fault
    ]
    yield from (
        wrong or _embedded(schema, default, field) or faults.faults(schema, default, at=field)
    )


def _in_metadata(field: str, schema: Json, default: Any, around: Around) -> Causes:
    whole = {"type": "object", EMBEDDED: True, coercion.PRESERVE: True}
    obj = around(default)
    wrong = [coercion.unreadable(each) for each in _coerced(whole, obj) if each.fault]
    wrong = wrong or [f"{each.field}: {each.message}" for each in _embedded(whole, obj, "")]
    if wrong:
        yield checks.invalid(field, default, f"must result in valid metadata: {wrong[0]}")
    else:
        yield from faults.faults(schema, default, at=field)


def _coerced(schema: Json, value: Any) -> list[Found]:
    found: list[Found] = []
    coerce = coercion.compiled(schema, _ONLY_PRUNES)
    if coerce is not None:
        coerce(orjson.loads(orjson.dumps(value)), found)
    return found


def _embedded(schema: Json, value: Any, field: str) -> list[Cause]:
    causes: list[Cause] = []
    check = parts.embedded(schema)
    if check is not None:
        check(value, field, causes)
    return causes
