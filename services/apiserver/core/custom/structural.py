"""Checks that a CRD schema is structural, which pruning and defaulting require.

Every field must be declared outside of the "junctors" `anyOf`, `allOf`, `oneOf` and `not`. Those
may only constrain values.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema.
"""

from collections.abc import Iterator
from enum import Enum
from typing import Any, Final

from pybernetes.formats import regexps
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes

_PRESERVE: Final = "x-kubernetes-preserve-unknown-fields"
_EMBEDDED: Final = "x-kubernetes-embedded-resource"
_INT_OR_STRING: Final = "x-kubernetes-int-or-string"
_INT_OR_STRING_TYPES: Final = [{"type": "integer"}, {"type": "string"}]
"""The anyOf that spells out int-or-string: the only types allowed within a junctor."""
_CONSTRAINABLE_METADATA: Final = {"name", "generateName"}


class _Level(Enum):
    """A schema's position; the value is the error for a missing type there."""

    ROOT = "must not be empty at the root"
    ITEM = "must not be empty for specified array items"
    FIELD = "must not be empty for specified object fields"


_FORBIDDEN_IN_JUNCTORS: Final = {
    "type": "must be empty to be structural",
    "additionalProperties": "must be undefined to be structural",
    "default": "must be undefined to be structural",
    "title": "must be empty to be structural",
    "description": "must be empty to be structural",
    "nullable": "must be false to be structural",
    _PRESERVE: "must be false to be structural",
    _EMBEDDED: "must be false to be structural",
    _INT_OR_STRING: "must be false to be structural",
    "x-kubernetes-list-map-keys": "must be empty to be structural",
    "x-kubernetes-list-type": "must be undefined to be structural",
}


def validate_structure(field: str, schema: Json) -> Causes:
    """Yield the structural schema violations, sorted as in Kubernetes."""
    causes = [
        *_validate_invariants(field, schema, _Level.ROOT),
        *_validate_completeness(field, schema),
    ]
    yield from sorted(causes, key=lambda cause: f"{cause.field}: {cause.message}")


def junctors(schema: Json) -> Iterator[tuple[str, Json]]:
    """Yield the allOf, anyOf, oneOf and not subschemas, each with its relative path."""
    for key in ("allOf", "anyOf", "oneOf"):
        if key in schema:
            yield from trees.indexed(schema, key)
    if schema.get("not") is not None:
        yield "not", schema["not"]


def _validate_invariants(field: str, schema: Json, level: _Level) -> Causes:
    """Check the rules that hold for each schema outside of junctors, recursively."""
    type_ = schema.get("type") or ""
    items = schema.get("items")
    if type_ == "array" and items is None:
        yield checks.required(f"{field}.items", "must be specified")
    if isinstance(items, dict):
        yield from _validate_invariants(f"{field}.items", items, _Level.ITEM)
    for name, child in trees.dict_at(schema, "properties").items():
        yield from _validate_invariants(f"{field}.properties[{name}]", child, _Level.FIELD)
    additional = schema.get("additionalProperties")
    if additional is not None and level is _Level.ROOT:
        yield checks.forbidden(f"{field}.additionalProperties", "must not be used at the root")
    if isinstance(additional, dict):
        yield from _validate_invariants(f"{field}.additionalProperties", additional, _Level.FIELD)
    if schema.get(_INT_OR_STRING):
        for key in (_PRESERVE, _EMBEDDED):
            if schema.get(key):
                detail = f"must be false if {_INT_OR_STRING} is true"
                yield checks.invalid(f"{field}.{key}", True, detail)
    yield from _validate_junctors(field, schema)
    yield from _validate_type(field, schema, level)
    if level is _Level.ROOT or schema.get(_EMBEDDED):
        yield from _validate_identity(field, schema, is_root=level is _Level.ROOT)


def _validate_type(field: str, schema: Json, level: _Level) -> Causes:
    type_ = schema.get("type") or ""
    path = f"{field}.type"
    if schema.get(_EMBEDDED):
        if type_ != "object":
            detail = f"must be object if {_EMBEDDED} is true"
            yield checks.invalid(path, type_, detail) if type_ else checks.required(path, detail)
        if schema.get("additionalProperties") is not None:
            detail = f"must not be used if {_EMBEDDED} is set"
            yield checks.forbidden(f"{field}.additionalProperties", detail)
        if not schema.get(_PRESERVE) and not schema.get("properties"):
            detail = f"must not be empty if {_EMBEDDED} is true without {_PRESERVE}"
            yield checks.required(f"{field}.properties", detail)
    elif not type_ and not schema.get(_INT_OR_STRING) and not schema.get(_PRESERVE):
        yield checks.required(path, level.value)
    if level is _Level.ROOT and type_ and type_ != "object":
        yield checks.invalid(path, type_, "must be object at the root")


def _validate_identity(field: str, schema: Json, *, is_root: bool) -> Causes:
    """Check the schemas of apiVersion, kind and metadata.

    At the root, the schema of metadata may constrain only name and generateName.
    """
    properties = trees.dict_at(schema, "properties")
    for name, expected in (("kind", "string"), ("apiVersion", "string"), ("metadata", "object")):
        property_schema = properties.get(name)
        if property_schema is not None and property_schema.get("type") != expected:
            path = f"{field}.properties[{name}].type"
            yield checks.invalid(path, property_schema.get("type") or "", f"must be {expected}")
    metadata = properties.get("metadata")
    if metadata is not None and is_root:
        # Remove everything that is allowed. Whatever remains is an error.
        remaining = trees.without(metadata, "type", "default")
        if set(remaining.get("properties") or ()) <= _CONSTRAINABLE_METADATA:
            remaining.pop("properties", None)
        if any(remaining.values()):
            yield checks.forbidden(
                f"{field}.properties[metadata]",
                "must not specify anything other than name and generateName, but metadata is "
                "implicitly specified",
            )


def _validate_junctors(field: str, schema: Json) -> Causes:
    """Check that the junctors contain only value validations, and that the pattern is valid.

    There is one exception: `anyOf: [{type: integer}, {type: string}]` may name types, either
    directly in the schema or in the first item of its `allOf`.
    """
    all_of = trees.list_at(schema, "allOf")
    for path, nested in junctors(schema):
        if path.startswith("anyOf") and schema.get("anyOf") == _INT_OR_STRING_TYPES:
            continue
        is_int_or_string = (
            path == "allOf[0]" and trees.list_at(all_of[0], "anyOf") == _INT_OR_STRING_TYPES
        )
        yield from _validate_in_junctor(
            f"{field}.{path}", nested, allows_int_or_string=is_int_or_string
        )
    yield from _validate_pattern(field, schema)


def _validate_pattern(field: str, schema: Json) -> Causes:
    pattern = schema.get("pattern")
    try:
        regexps.compile(pattern or "")
    except regexps.RegexpError as error:
        detail = f"must be a valid regular expression, but isn't: {error}"
        yield checks.invalid(f"{field}.pattern", pattern, detail)


def _validate_in_junctor(field: str, schema: Json, *, allows_int_or_string: bool = False) -> Causes:
    """Validate a schema within a junctor."""
    for path, nested in junctors(schema):
        if not (allows_int_or_string and path.startswith("anyOf")):
            yield from _validate_in_junctor(f"{field}.{path}", nested)
    yield from _validate_pattern(field, schema)
    if isinstance(schema.get("items"), dict):
        yield from _validate_in_junctor(f"{field}.items", schema["items"])
    properties = trees.dict_at(schema, "properties")
    for name, child in properties.items():
        yield from _validate_in_junctor(f"{field}.properties[{name}]", child)
    for key, detail in _FORBIDDEN_IN_JUNCTORS.items():
        # These two keys are forbidden even with a false or empty value.
        if schema.get(key) or (key in ("additionalProperties", "default") and key in schema):
            yield checks.forbidden(f"{field}.{key}", detail)
    if "metadata" in properties:
        detail = "must not be specified in a nested context"
        yield checks.forbidden(f"{field}.properties[metadata]", detail)


def _validate_completeness(field: str, schema: Json) -> Causes:
    for path, nested in junctors(schema):
        yield from _require_declared(field, schema, f"{field}.{path}", nested)


def _require_declared(outside_field: str, outside: Any, inside_field: str, inside: Json) -> Causes:
    """Require every field that a junctor constrains to be declared outside of it too.

    `inside` is a schema in a junctor. `outside` is its counterpart, or None if that is missing.
    """
    if not isinstance(outside, dict):
        yield checks.required(outside_field, f"because it is defined in {inside_field}")
        return
    for subpath, subschema in junctors(inside):
        yield from _require_declared(outside_field, outside, f"{inside_field}.{subpath}", subschema)
    if isinstance(inside.get("items"), dict):
        yield from _require_declared(
            f"{outside_field}.items", outside.get("items"), f"{inside_field}.items", inside["items"]
        )
    properties = trees.dict_at(outside, "properties")
    for name, subschema in trees.dict_at(inside, "properties").items():
        segment = f"properties[{name}]"
        yield from _require_declared(
            f"{outside_field}.{segment}",
            properties.get(name),
            f"{inside_field}.{segment}",
            subschema,
        )
