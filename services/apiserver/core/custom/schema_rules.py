"""Validates a CRD schema: the constructs that are forbidden anywhere in it.

Throughout, `tree` is a schema or subschema.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from .rule_lookup import has_rules
from .structural import junctors, validate_structure

_LIST_TYPE: Final = "x-kubernetes-list-type"
_MAP_TYPE: Final = "x-kubernetes-map-type"
_LIST_KEYS: Final = "x-kubernetes-list-map-keys"
_PRESERVE: Final = "x-kubernetes-preserve-unknown-fields"
_EMBEDDED: Final = "x-kubernetes-embedded-resource"
_RULES: Final = "x-kubernetes-validations"
_TYPES: Final = ("array", "boolean", "integer", "number", "object", "string")
_UNSUPPORTED: Final = (
    "additionalItems",
    "patternProperties",
    "definitions",
    "dependencies",
    "$ref",
)
_IDENTITY: Final = ("metadata", "kind", "apiVersion")
_ROOT_KEYWORDS_WITH_STATUS: Final = {
    "description": "Description",
    "type": "Type",
    "format": "Format",
    "title": "Title",
    "maximum": "Maximum",
    "exclusiveMaximum": "ExclusiveMaximum",
    "minimum": "Minimum",
    "exclusiveMinimum": "ExclusiveMinimum",
    "maxLength": "MaxLength",
    "minLength": "MinLength",
    "pattern": "Pattern",
    "maxItems": "MaxItems",
    "minItems": "MinItems",
    "uniqueItems": "UniqueItems",
    "multipleOf": "MultipleOf",
    "required": "Required",
    "items": "Items",
    "properties": "Properties",
    "externalDocs": "ExternalDocs",
    "example": "Example",
    _PRESERVE: "XPreserveUnknownFields",
    _RULES: "XValidations",
}
"""The fields allowed at the root with the status subresource, mapped to their Go names."""
_REASONS: Final = (
    "FieldValueDuplicate",
    "FieldValueForbidden",
    "FieldValueInvalid",
    "FieldValueRequired",
)


@dataclass(frozen=True, slots=True)
class _SchemaContext:
    """The position of a subschema, which determines the constructs it may use."""

    is_root: bool = False
    is_in_metadata: bool = False
    no_defaults_reason: str = ""
    """Why defaults are forbidden here; empty if they are allowed."""


def schema(field: str, tree: Json, *, has_status: bool, bounds_names: bool = False) -> Causes:
    """Validate the schema of a CRD version.

    `has_status` says that the status subresource is enabled, which restricts the keywords at the
    root. With `bounds_names`, the cost estimate of CEL rules assumes that `metadata.name` is no
    longer than a valid name.
    """
    if has_status:
        yield from _validate_root_with_status(field, tree)
    if tree.get("nullable"):
        yield checks.forbidden(f"{field}.nullable", "nullable cannot be true at the root")
    from . import defaults  # lazy: imports object validation, which only CRDs need

    errors: list[Cause] = []
    if not _has_unsupported_construct(tree):
        errors += validate_structure(field, tree)
        if not errors:
            errors += defaults.validate(field, tree)
    errors += _check_node(field, tree, _SchemaContext(is_root=True))
    yield from errors
    if not errors and has_rules(tree):
        from . import rule_definitions, rule_types  # lazy: imports all of CEL, which few CRDs need

        yield from rule_definitions.check(
            field, rule_types.with_name_limits(tree) if bounds_names else tree
        )


def _validate_root_with_status(field: str, tree: Json) -> Causes:
    """Report the first keyword at the root that the status subresource does not allow."""
    # Kubernetes looks at these three keywords before it looks at `type`.
    has_keyword_before_type = not tree.keys().isdisjoint(("id", "$schema", "$ref"))
    if tree.get("type", "object") != "object" and not has_keyword_before_type:
        detail = (
            'only "object" is allowed as the type at the root of the schema if the status '
            "subresource is enabled"
        )
        yield checks.invalid(f"{field}.type", tree["type"], detail)
    elif tree.keys() - _ROOT_KEYWORDS_WITH_STATUS.keys():
        allowed = " ".join(_ROOT_KEYWORDS_WITH_STATUS.values())
        detail = (
            f"only [{allowed}] fields are allowed at the root of the schema if the status "
            "subresource is enabled"
        )
        yield checks.invalid(field, tree, detail)


def has_schema_keyword(tree: Json) -> bool:
    """Return whether any part of a schema has `$schema`."""
    children = (child for _, child, _ in _subschemas(tree, _SchemaContext()))
    return bool(tree.get("$schema")) or any(map(has_schema_keyword, children))


def _has_unsupported_construct(tree: Json) -> bool:
    """Return whether a schema uses a construct on which the structural checks cannot work.

    `_check_node` reports these constructs.
    """
    if tree.get(_PRESERVE) is False or isinstance(tree.get("items"), list):
        return True
    children = (child for _, child, _ in _subschemas(tree, _SchemaContext()))
    has_unsupported_key = not tree.keys().isdisjoint(("id", *_UNSUPPORTED))
    return has_unsupported_key or any(map(_has_unsupported_construct, children))


def _check_node(field: str, tree: Json, context: _SchemaContext) -> Causes:
    """Validate one node of a schema, and all nodes below it."""
    yield from _validate_keywords(field, tree, context)
    if tree.get("uniqueItems"):
        detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"
        yield checks.forbidden(f"{field}.uniqueItems", detail)
    additional = tree.get("additionalProperties")
    if tree.get("properties") and additional is not None and additional is not True:
        detail = "additionalProperties and properties are mutual exclusive"
        yield checks.forbidden(f"{field}.additionalProperties", detail)
    for subpath, child, child_context in _subschemas(tree, context):
        yield from _check_node(f"{field}.{subpath}", child, child_context)
    if tree.get(_PRESERVE) is False:
        yield checks.invalid(f"{field}.{_PRESERVE}", False, "must be true or undefined")
    yield from _validate_map_type(field, tree)
    yield from _validate_list_type(field, tree)
    for subpath, rule in trees.indexed(tree, _RULES, f"{field}."):
        yield from _validate_rule(subpath, rule)


def _subschemas(tree: Json, context: _SchemaContext) -> Iterator[tuple[str, Json, _SchemaContext]]:
    """Yield (relative path, schema, context) for each direct subschema."""
    nested_context = replace(context, is_root=False)
    if isinstance(tree.get("additionalProperties"), dict):
        child_context = nested_context
        if context.is_in_metadata:
            reason = "inside additionalProperties applying to object metadata"
            child_context = replace(nested_context, no_defaults_reason=reason)
        yield "additionalProperties", tree["additionalProperties"], child_context
    for name, child in trees.dict_at(tree, "properties").items():
        child_context = nested_context
        if name in _IDENTITY and (context.is_root or tree.get(_EMBEDDED)):
            reason = (
                f"in top-level {name}" if context.is_root else nested_context.no_defaults_reason
            )
            child_context = _SchemaContext(is_in_metadata=True, no_defaults_reason=reason)
        yield f"properties[{name}]", child, child_context
    for subpath, child in junctors(tree):  # allOf, anyOf, oneOf and not
        yield subpath, child, nested_context
    for key in ("definitions", "dependencies"):
        for name, child in trees.dict_at(tree, key).items():
            if isinstance(child, dict):
                yield f"{key}[{name}]", child, nested_context
    if isinstance(tree.get("items"), dict):
        yield "items", tree["items"], nested_context


def _validate_keywords(field: str, tree: Json, context: _SchemaContext) -> Causes:
    type_ = tree.get("type") or ""
    yield from checks.one_of(f"{field}.type", type_, _TYPES)
    if "default" in tree and context.no_defaults_reason:
        yield checks.forbidden(f"{field}.default", f"must not be set {context.no_defaults_reason}")
    if tree.get("id"):
        yield checks.forbidden(f"{field}.id", "id is not supported")
    for key in _UNSUPPORTED:
        if tree.get(key) is not None:
            yield checks.forbidden(f"{field}.{key}", f"{key} is not supported")
    if type_ == "null":
        detail = "type cannot be set to null, use nullable as an alternative"
        yield checks.forbidden(f"{field}.type", detail)
    if isinstance(tree.get("items"), list):
        yield checks.forbidden(f"{field}.items", "items must be a schema object and not an array")
    if context.is_in_metadata and tree.get(_EMBEDDED):
        yield checks.forbidden(f"{field}.{_EMBEDDED}", "must not be used inside of resource meta")


def _require_type(field: str, tree: Json, expected: str, key: str) -> Causes:
    """Require the type `expected` if the schema has the extension `key`."""
    type_ = tree.get("type") or ""
    if tree.get(key) is not None and type_ != expected:
        subpath = f"{field}.type"
        detail = f"must be {expected} if {key} is specified"
        yield checks.invalid(subpath, type_, detail) if type_ else checks.required(subpath, detail)


def _validate_map_type(field: str, tree: Json) -> Causes:
    yield from _require_type(field, tree, "object", _MAP_TYPE)
    if tree.get(_MAP_TYPE) is not None:
        yield from checks.unset_or_one_of(
            f"{field}.{_MAP_TYPE}", tree[_MAP_TYPE], ("atomic", "granular")
        )


def _validate_list_type(field: str, tree: Json) -> Causes:
    list_type = tree.get(_LIST_TYPE)
    map_keys = trees.list_at(tree, _LIST_KEYS)
    item_schema = tree.get("items")
    yield from _require_type(field, tree, "array", _LIST_TYPE)
    if list_type == "set" and tree.get("type") == "array" and isinstance(item_schema, dict):
        detail = f"must be atomic as item of a list with {_LIST_TYPE}=set"
        if item_schema.get("type") == "array" and item_schema.get(_LIST_TYPE, "atomic") != "atomic":
            yield checks.invalid(f"{field}.items.{_LIST_TYPE}", item_schema[_LIST_TYPE], detail)
        if item_schema.get("type") == "object" and item_schema.get(_MAP_TYPE) != "atomic":
            # Kubernetes, too, reports the list type as the invalid value here.
            yield checks.invalid(f"{field}.items.{_MAP_TYPE}", item_schema.get(_LIST_TYPE), detail)
    if list_type is not None:
        yield from checks.unset_or_one_of(
            f"{field}.{_LIST_TYPE}", list_type, ("atomic", "set", "map")
        )
    if map_keys and list_type != "map":
        subpath = f"{field}.{_LIST_TYPE}"
        detail = f"must be map if {_LIST_KEYS} is non-empty"
        if list_type is None:
            yield checks.required(subpath, detail)
        else:
            yield checks.invalid(subpath, list_type, detail)
    if list_type == "map":
        yield from _validate_map_list(field, map_keys, item_schema)
    if list_type in ("set", "map") and isinstance(item_schema, dict):
        yield from _forbid_nullable(field, list_type, map_keys, item_schema)


def _validate_map_list(field: str, map_keys: list[Any], item_schema: Any) -> Causes:
    """Validate a list of type `map`."""
    if not map_keys:
        detail = f"must not be empty if {_LIST_TYPE} is map"
        yield checks.required(f"{field}.{_LIST_KEYS}", detail)
    if item_schema is None:
        yield checks.required(f"{field}.items", f"must have a schema if {_LIST_TYPE} is map")
    if not isinstance(item_schema, dict):
        return
    type_ = item_schema.get("type") or ""
    if type_ != "object":
        detail = f"must be object if parent array's {_LIST_TYPE} is map"
        yield checks.invalid(f"{field}.items.type", type_, detail)
        return
    for index, key in enumerate(map_keys):
        key_schema = trees.dict_at(item_schema, "properties").get(key)
        if key_schema is None:
            detail = "entries must all be names of item properties"
            yield checks.invalid(f"{field}.{_LIST_KEYS}", map_keys, detail)
        elif key_schema.get("type") in ("array", "object"):
            detail = f"must be a scalar type if parent array's {_LIST_TYPE} is map"
            yield checks.invalid(f"{field}.items.properties[{key}].type", type_, detail)
        if key in map_keys[:index]:
            yield checks.invalid(
                f"{field}.{_LIST_KEYS}", map_keys, "must not contain duplicate entries"
            )


def _forbid_nullable(field: str, list_type: str, map_keys: list[Any], item_schema: Json) -> Causes:
    """Forbid nullable items in a set or map list, and map keys that can be null or missing."""
    if item_schema.get("nullable"):
        detail = f"cannot be nullable when {_LIST_TYPE} is {list_type}"
        yield checks.forbidden(f"{field}.items.nullable", detail)
    if list_type != "map":
        return
    for key in map_keys:
        key_schema = trees.dict_at(item_schema, "properties").get(key)
        subpath = f"items.properties[{key}]"
        if key_schema is None:
            continue
        reason = f"this property is in {_LIST_KEYS}, so it"
        if key not in trees.list_at(item_schema, "required") and key_schema.get("default") is None:
            detail = f"{reason} must have a default or be a required property"
            yield checks.required(f"{field}.{subpath}.default", detail)
        if key_schema.get("nullable"):
            yield checks.forbidden(f"{field}.{subpath}.nullable", f"{reason} cannot be nullable")


def _validate_rule(field: str, rule: Json) -> Causes:
    """Validate one entry of x-kubernetes-validations, without compiling its CEL."""
    expression_source = rule.get("rule") or ""
    message = rule.get("message") or ""
    if not expression_source.strip():
        yield checks.required(f"{field}.rule", "rule is not specified")
    elif message and not message.strip():
        yield checks.invalid(f"{field}.message", message, "must be non-empty if specified")
    elif _has_line_breaks(message):
        yield checks.invalid(f"{field}.message", message, "must not contain line breaks")
    elif _has_line_breaks(expression_source) and not message:
        detail = "message must be specified if rule contains line breaks"
        yield checks.required(f"{field}.message", detail)
    message_expression = rule.get("messageExpression") or ""
    path = rule.get("fieldPath") or ""
    if message_expression and not message_expression.strip():
        detail = "messageExpression must be non-empty if specified"
        yield checks.required(f"{field}.messageExpression", detail)
    yield from checks.unset_or_one_of(f"{field}.reason", rule.get("reason"), _REASONS)
    if path and not path.strip():
        yield checks.invalid(f"{field}.fieldPath", path, "must be non-empty if specified")
    if _has_line_breaks(path, strip=False):
        yield checks.invalid(f"{field}.fieldPath", path, "must not contain line breaks")


def _has_line_breaks(text: str, *, strip: bool = True) -> bool:
    text = text.strip() if strip else text
    return "\n" in text or "\r" in text
