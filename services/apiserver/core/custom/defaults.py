"""Validates the defaults in a CRD schema against that schema.

An embedded resource is an object whose schema has `x-kubernetes-embedded-resource`. A default
within its apiVersion, kind or metadata (the IDENTITY fields) must also make a valid resource. To
check this, a `Wrap` function builds a minimal resource around the default: "web" for
`metadata.name` becomes `{"apiVersion": ..., "kind": ..., "metadata": {"name": "web"}}`.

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
from . import coercion, list_and_embedded_checks
from .coercion import EMBEDDED_RESOURCE, IDENTITY, Mode, Violation
from .faults import faults

Wrap = Callable[[Any], Any]
"""Wraps a value in the embedded resource whose metadata it belongs to."""

_ONLY_PRUNES: Final = Mode(fills_defaults=False)
_TYPE_META: Final = {"apiVersion": "validation/v1", "kind": "Validation"}


def validate(field: str, schema: Json, wrap: Wrap | None = None) -> Causes:
    """Validate the defaults of a schema and its subschemas.

    `wrap` is set within the apiVersion, kind and metadata of an embedded resource.
    """
    default = schema.get("default")
    if default is not None:
        if wrap is None:
            yield from _validate_default(f"{field}.default", schema, default)
        else:
            yield from _validate_metadata_default(f"{field}.default", schema, default, wrap)
    items = schema.get("items")
    if isinstance(items, dict):
        wrap_item = None if wrap is None else lambda value: wrap([value])
        yield from validate(f"{field}.items", items, wrap_item)
    for name, child in (schema.get("properties") or {}).items():
        wrap_child = None
        if schema.get(EMBEDDED_RESOURCE) and name in IDENTITY:
            wrap_child = _field_wrapper(name, _with_type_meta)
        elif wrap is not None:
            wrap_child = _field_wrapper(name, wrap)
        yield from validate(f"{field}.properties[{name}]", child, wrap_child)


def _with_type_meta(value: Json) -> Json:
    return {**_TYPE_META, **value}


def _field_wrapper(name: str, wrap_parent: Wrap) -> Wrap:
    return lambda value: wrap_parent({name: value})


def _validate_default(field: str, schema: Json, default: Any) -> Causes:
    """Validate a default: its unknown fields and metadata, and then its value by the schema."""
    violations = _pruning_violations(schema, default)
    has_unknown_fields = any(violation.is_unknown_field for violation in violations)
    if has_unknown_fields:
        yield checks.invalid(field, default, "must not have unknown fields")
    errors = [
        checks.invalid(f"{field}.{violation.path}", violation.value, violation.message)
        for violation in violations
        if not violation.is_unknown_field
    ]
    if not errors:
        errors = _embedded_resource_errors(schema, default, field)
    if not errors:
        errors = faults(schema, default, root_field=field)
    yield from errors


def _validate_metadata_default(field: str, schema: Json, default: Any, wrap: Wrap) -> Causes:
    """Validate the minimal resource around a default, and then the default by its schema."""
    embedded_schema = {
        "type": "object",
        EMBEDDED_RESOURCE: True,
        coercion.PRESERVE_UNKNOWN_FIELDS: True,
    }
    obj = wrap(default)
    violations = _pruning_violations(embedded_schema, obj)
    errors = [
        coercion.format_violation(violation)
        for violation in violations
        if not violation.is_unknown_field
    ]
    if not errors:
        causes = _embedded_resource_errors(embedded_schema, obj, "")
        errors = [f"{cause.field}: {cause.message}" for cause in causes]
    if errors:
        yield checks.invalid(field, default, f"must result in valid metadata: {errors[0]}")
    else:
        yield from faults(schema, default, root_field=field)


def _pruning_violations(schema: Json, value: Any) -> list[Violation]:
    """Prune a copy of a value, and return its unknown fields and malformed metadata."""
    violations: list[Violation] = []
    coerce = coercion.compile_schema(schema, _ONLY_PRUNES)
    if coerce is not None:  # None means that this schema prunes nothing
        value_copy = orjson.loads(orjson.dumps(value))
        coerce(value_copy, violations)
    return violations


def _embedded_resource_errors(schema: Json, value: Any, field: str) -> list[Cause]:
    causes: list[Cause] = []
    check = list_and_embedded_checks.compile_embedded(schema)
    if check is not None:
        check(value, field, causes)
    return causes
