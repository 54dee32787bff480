"""Derives CEL types and size limits from a CRD's structural schema.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/common/schemas.go.
"""

from typing import Any, Final

from pybernetes.cel.escaping import RESERVED, unescape
from pybernetes.cel.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DURATION,
    DYN,
    INT,
    STRING,
    TIMESTAMP,
    CelType,
    Field,
    list_of,
    map_of,
    object_of,
)
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

REQUEST_BYTES_MAX: Final = 3 * 1024 * 1024
"""The request size limit, which bounds the length of any string or list."""

_TEXT_MAX: Final = REQUEST_BYTES_MAX - 2
_CHARACTER_BYTES_MAX: Final = 4
_SCALARS: Final = {"boolean": (BOOL, 4), "number": (DOUBLE, 1), "integer": (INT, 1)}
_TIMES: Final = {
    "duration": (DURATION, 32, 3),
    "date": (TIMESTAMP, 12, 12),
    "date-time": (TIMESTAMP, 32, 21),
}
_TEXT: Final[Json] = {"type": "string"}
_IDENTITY: Final[Json] = {
    "apiVersion": _TEXT,
    "kind": _TEXT,
    "metadata": {"type": "object", "properties": {"name": _TEXT, "generateName": _TEXT}},
}


@dataclass(frozen=True, slots=True)
class Declared:
    """The CEL type declaration of a schema."""

    type: CelType
    bytes_min: int
    """The minimum JSON size of a value."""

    @property
    def times_max(self) -> int:
        """The maximum number of such values in one request."""
        return REQUEST_BYTES_MAX // (self.bytes_min + 1)


def declare(schema: Json, name: str = "selfType", *, is_resource: bool = False) -> Declared | None:
    """Return a schema's CEL declaration, or None if its values are untyped.

    `name` is the type name that error messages use for objects.
    """
    if schema.get("x-kubernetes-int-or-string"):
        return Declared(DYN.sized(_length(schema, _TEXT_MAX)), 1)
    match schema.get("type"):
        case "array":
            return _list(schema, name)
        case "object" if isinstance(schema.get("additionalProperties"), dict) and not is_resource:
            return _map(schema, name)
        case "object":
            return _object(schema, name, is_resource=is_resource)
        case "string":
            return _string(schema)
        case str() as scalar if scalar in _SCALARS:
            type_, bytes_min = _SCALARS[scalar]
            return Declared(type_.sized(0), bytes_min)
    return None


def properties_of(schema: Json, *, is_resource: bool) -> Json:
    """Return the properties visible to rules; resources also have apiVersion, kind and metadata."""
    properties = schema.get("properties") or {}
    if not is_resource:
        return properties
    metadata = (properties.get("metadata") or {}).get("properties") or {}
    declares_identity = {
        "name",
        "generateName",
    } <= metadata.keys() and properties.keys() >= _IDENTITY.keys()
    return properties if declares_identity else {**properties, **_IDENTITY}


def with_name_limits(schema: Json) -> Json:
    """Return a resource's schema with the longest valid name, unless it declares its identity."""
    own = schema.get("properties") or {}
    if (properties := properties_of(schema, is_resource=True)) is own:
        return schema
    metadata = {**properties["metadata"], **own.get("metadata", {})}
    fields = {**properties["metadata"]["properties"], **(metadata.get("properties") or {})}
    for key, most in (("name", 253), ("generateName", 252)):
        fields[key] = {**fields[key], "maxLength": min(most, fields[key].get("maxLength", most))}
    bounded = {**metadata, "properties": fields}
    return {**schema, "properties": {**properties, **own, "metadata": bounded}}


def is_resource(schema: Json) -> bool:
    """Return whether the schema is an embedded resource."""
    return bool(schema.get("x-kubernetes-embedded-resource"))


def _declare_child(schema: Json, name: str) -> Declared | None:
    return declare(schema, name, is_resource=is_resource(schema))


def _list(schema: Json, name: str) -> Declared | None:
    items = schema.get("items")
    item_type = _declare_child(items, f"{name}.@idx") if isinstance(items, dict) else None
    if item_type is None:
        return None
    size_max = _limit(schema, "maxItems", _TEXT_MAX // (item_type.bytes_min + 1))
    match schema.get("x-kubernetes-list-type"):
        case "set":
            keys: tuple[str, ...] | None = ()
        case "map":
            keys = tuple(schema.get("x-kubernetes-list-map-keys") or ())
        case _:
            keys = None
    return Declared(list_of(item_type.type, size_max, keys), 2)


def _map(schema: Json, name: str) -> Declared | None:
    value_type = _declare_child(schema["additionalProperties"], f"{name}.@elem")
    if value_type is None:
        return None
    size_max = _limit(schema, "maxProperties", _TEXT_MAX // (value_type.bytes_min + 6))
    return Declared(map_of(STRING, value_type.type, size_max), 2)


def _object(schema: Json, name: str, *, is_resource: bool) -> Declared:
    properties = properties_of(schema, is_resource=is_resource)
    cache: dict[str, Field | None] = {}

    def field(escaped: str) -> Field | None:
        if escaped not in cache:
            cache[escaped] = find(escaped)
        return cache[escaped]

    def find(escaped: str) -> Field | None:
        key = escaped if escaped in RESERVED else unescape(escaped)
        property_type = (
            _declare_child(properties[key], f"{name}.{escaped}") if key in properties else None
        )
        return (
            Field(key, property_type.type)
            if key is not None and property_type is not None
            else None
        )

    bytes_min = 2
    for key in schema.get("required") or ():
        if key in properties and properties[key].get("default") is None:
            property_type = _declare_child(properties[key], name)
            bytes_min += (
                len(key.encode()) + property_type.bytes_min + 4 if property_type is not None else 0
            )
    return Declared(object_of(name, field).sized(0), bytes_min)


def _string(schema: Json) -> Declared:
    format_ = schema.get("format")
    if format_ in _TIMES:
        type_, size, bytes_min = _TIMES[format_]
        return Declared(type_.sized(size), bytes_min)
    if format_ == "byte":
        return Declared(BYTES.sized(_limit(schema, "maxLength", _TEXT_MAX)), 2)
    return Declared(STRING.sized(_length(schema, _longest(schema.get("enum")))), 2)


def _longest(allowed: list[Any] | None) -> int:
    if not allowed:
        return _TEXT_MAX
    return max((len(each.encode()) for each in allowed if isinstance(each, str)), default=0)


def _length(schema: Json, default: int) -> int:
    if schema.get("maxLength") is None:
        return default
    return _limit(schema, "maxLength", 0) * _CHARACTER_BYTES_MAX


def _limit(schema: Json, key: str, default: int) -> int:
    limit = schema.get(key)
    return default if limit is None else max(int(limit), 0)
