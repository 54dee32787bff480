"""OpenAPI schemas of kinds: fields, list merge strategies and defaults.

The schemas are derived from our protobuf messages. Those of custom resources come from `published`.

Source: Kubernetes staging/src/k8s.io/kube-openapi/pkg/generators, whose conventions clients expect.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from pybernetes.machinery.resource import Json

from .published import Published
from .scheme import Scheme
from .types import ABSENT, ZERO, Field, Scalar, Type

REFERENCE: Final = "#/components/schemas/"
_API_PACKAGE: Final = "io.k8s.api."
_OTHER_PACKAGES: Final = {
    "apiextensions": "io.k8s.apiextensions-apiserver.pkg.apis.",
    "apiregistration": "io.k8s.kube-aggregator.pkg.apis.",
    "meta": "io.k8s.apimachinery.pkg.apis.",
    "metrics": "io.k8s.metrics.pkg.apis.",
}
_OTHER_NAMES: Final = {
    "meta.v1.Quantity": "io.k8s.apimachinery.pkg.api.resource.Quantity",
    "meta.v1.IntOrString": "io.k8s.apimachinery.pkg.util.intstr.IntOrString",
    "meta.v1.RawExtension": "io.k8s.apimachinery.pkg.runtime.RawExtension",
}
_FORM_SCHEMAS: Final[Mapping[str, Json]] = {
    "quantity": {"oneOf": [{"type": "string"}, {"type": "number"}]},
    "intorstring": {
        "format": "int-or-string",
        "oneOf": [{"type": "integer"}, {"type": "string"}],
    },
    "time": {"type": "string", "format": "date-time"},
    "microtime": {"type": "string", "format": "date-time"},
    "duration": {"type": "string"},
    "raw": {"type": "object"},
    "schema_or_bool": {},
    "schema_or_array": {},
    "schema_or_strings": {},
}
"""The schemas of the messages that have a special JSON form, by that form (`Type.json`)."""
_ANY_JSON_MESSAGE: Final = "apiextensions.v1.JSON"
"""The message that holds any JSON value. Its schema therefore has no `type`."""

_STRINGS_FORM: Final = "strings"
"""The JSON form of a message that stands for a list of strings. It has no schema of its own."""
_SCALAR_SCHEMAS: Final[Mapping[Scalar, Json]] = {
    Scalar.STRING: {"type": "string"},
    Scalar.BOOL: {"type": "boolean"},
    Scalar.INT32: {"type": "integer", "format": "int32"},
    Scalar.INT64: {"type": "integer", "format": "int64"},
    Scalar.DOUBLE: {"type": "number", "format": "double"},
    Scalar.BYTES: {"type": "string", "format": "byte"},
}
PATCH: Final = "io.k8s.apimachinery.pkg.apis.meta.v1.Patch"
PATCH_TYPES: Final = (
    "application/apply-patch+yaml",
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
)
"""The patch media types; strategic merge patch is for built-in kinds only."""
VERSION_INFO: Final = "io.k8s.apimachinery.pkg.version.Info"
_VERSION_KEYS: Final = {
    "buildDate": "When the server was built.",
    "compiler": "The Python implementation that runs the server.",
    "emulationMajor": "Major Kubernetes version that the server emulates.",
    "emulationMinor": "Minor Kubernetes version that the server emulates.",
    "gitCommit": "Git commit that the server was built from.",
    "gitTreeState": "State of the Git tree; clean if it had no uncommitted changes.",
    "gitVersion": "The full version, written as a Git tag.",
    "goVersion": "Always empty: the server is not written in Go.",
    "major": "Major version.",
    "minCompatibilityMajor": "Major part of the oldest compatible Kubernetes version.",
    "minCompatibilityMinor": "Minor part of the oldest compatible Kubernetes version.",
    "minor": "Minor version.",
    "platform": "Operating system and CPU architecture.",
}
_OPTIONAL_VERSION_KEYS: Final = ("emulation", "minCompatibility")
"""The prefixes of the keys that are not required."""
UNTYPED: Final[Mapping[str, Json]] = {
    PATCH: {"description": "A patch, in the format given by the Content-Type.", "type": "object"},
    VERSION_INFO: {
        "description": "Version information of the API server.",
        "type": "object",
        "properties": {
            name: {"type": "string", "default": "", "description": text}
            for name, text in _VERSION_KEYS.items()
        },
        "required": [name for name in _VERSION_KEYS if not name.startswith(_OPTIONAL_VERSION_KEYS)],
    },
}
"""Schemas that have no message in protos/kube."""
_IN_EVERY_GROUP: Final = frozenset(("meta.v1.DeleteOptions", "meta.v1.WatchEvent"))


def schema_name(type_: Type) -> str:
    """The name Kubernetes publishes a type under."""
    if isinstance(type_, Published):
        return type_.openapi_name
    name = type_.name
    if name in _OTHER_NAMES:
        return _OTHER_NAMES[name]
    return _OTHER_PACKAGES.get(name.partition(".")[0], _API_PACKAGE) + name


def schemas(types: Iterable[Type], scheme: Scheme, *untyped: str) -> Json:
    """Return the schemas of these types, and of these names in UNTYPED, by name."""
    by_name = {schema_name(type_): schema(type_, scheme) for type_ in types}
    by_name.update((name, UNTYPED[name]) for name in untyped)
    return dict(sorted(by_name.items()))


def schema(type_: Type, scheme: Scheme) -> Json:
    """The schema of one type."""
    if isinstance(type_, Published):
        return type_.schema
    type_schema: Json = {}
    if type_.comment:
        type_schema["description"] = type_.comment
    if type_.name == _ANY_JSON_MESSAGE:
        return type_schema
    if type_.json:
        return type_schema | _FORM_SCHEMAS[type_.json]
    type_schema["type"] = "object"
    comments = type_.field_comments
    properties = {
        name: _property_schema(field, comments.get(name, ""))
        for name, field in type_.fields.items()
    }
    if properties:
        type_schema["properties"] = dict(sorted(properties.items()))
    required = sorted(name for name, field in type_.fields.items() if field.required)
    if required:
        type_schema["required"] = required
    if type_.atomic:
        type_schema["x-kubernetes-map-type"] = "atomic"
    kinds = _group_version_kinds(type_, scheme)
    if kinds:
        type_schema["x-kubernetes-group-version-kind"] = kinds
    return type_schema


def _group_version_kinds(type_: Type, scheme: Scheme) -> list[Json]:
    if type_.name in _IN_EVERY_GROUP:
        group_versions: list[tuple[str, str]] = list(scheme.group_versions())
    elif type_.kind is None:
        return []
    else:
        group = "" if type_.package.startswith("meta.") else type_.group
        group_versions = [(group, type_.version)]
    return [
        {"group": group, "version": version, "kind": type_.short_name}
        for group, version in group_versions
    ]


def _property_schema(field: Field, comment: str) -> Json:
    property_schema: Json = {"description": comment} if comment else {}
    if field.map:
        property_schema |= {"type": "object", "additionalProperties": _item_schema(field)}
    elif field.repeated:
        property_schema |= {"type": "array", "items": _item_schema(field)}
    elif field.type is None:
        property_schema |= _SCALAR_SCHEMAS[field.scalar]
    elif field.type.json == _STRINGS_FORM:
        property_schema |= {"type": "array", "items": {"type": "string", "default": ""}}
    elif property_schema or _has_default_or_extensions(field):
        # A $ref cannot have sibling keys, such as a description, so it is wrapped.
        property_schema["allOf"] = [reference(field.type)]
    else:
        property_schema = reference(field.type)
    default = _published_default(field)
    if default is not ABSENT:
        property_schema["default"] = default
    if field.enum and not field.repeated:
        property_schema["enum"] = sorted(field.enum)
    return property_schema | dict(_extensions(field))


def _has_default_or_extensions(field: Field) -> bool:
    has_default = field.is_struct_by_value or field.default is not ABSENT
    return has_default or bool(field.merge_type or field.patch_strategies)


def _published_default(field: Field) -> Any:
    """Return the `default` of a field's schema, or ABSENT.

    Without a declared default, that is Go's zero value if Go always serializes the field: for a
    struct that is held by value, and for a scalar that is neither a pointer nor `omitempty`.
    """
    if field.default is not ABSENT:
        return field.default
    if not field.is_single:
        return ABSENT
    if field.type is not None:
        return {} if field.is_struct_by_value and not field.type.json else ABSENT
    if field.keeps_empty and not field.has_presence:
        return ZERO[field.scalar]
    return ABSENT


def _item_schema(field: Field) -> Json:
    """The schema of one value of a list or a map."""
    if field.type is None:
        item_schema: Json = dict(_SCALAR_SCHEMAS[field.scalar])
        if field.enum:
            item_schema["enum"] = sorted(field.enum)
        return item_schema | {"default": ZERO[field.scalar]}
    if field.type.json == _STRINGS_FORM:
        return {"type": "array", "items": {"type": "string", "default": ""}}
    if field.type.json:
        return reference(field.type)
    return {"allOf": [reference(field.type)], "default": {}}


def _extensions(field: Field) -> Iterator[tuple[str, Any]]:
    if field.merge_type:
        if field.repeated or field.scalar is Scalar.BYTES:  # a list of bytes, in Go
            yield "x-kubernetes-list-type", field.merge_type
        else:
            yield "x-kubernetes-map-type", field.merge_type
    if field.keys:
        yield "x-kubernetes-list-map-keys", list(field.keys)
    if field.merge_key:
        yield "x-kubernetes-patch-merge-key", field.merge_key
    if field.patch_strategies:
        yield "x-kubernetes-patch-strategy", ",".join(sorted(field.patch_strategies))


def reference(type_: Type) -> Json:
    """Return a `$ref` to a type."""
    return {"$ref": REFERENCE + schema_name(type_)}


def reachable(roots: Iterable[Type]) -> set[Type]:
    """Return the given types and all types that they reference transitively."""
    visited: set[Type] = set()
    stack = list(roots)
    while stack:
        type_ = stack.pop()
        if type_ in visited or type_.json == _STRINGS_FORM:
            continue
        visited.add(type_)
        if not type_.json:
            stack.extend(field.type for field in type_.fields.values() if field.type)
    return visited
