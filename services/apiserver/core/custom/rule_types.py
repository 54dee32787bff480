"""Derives CEL types and size limits from a CRD's structural schema.

Estimating the cost of a rule needs the largest size of every string, list and map. Where the schema
sets no limit, that is how many of the smallest possible items fit into one request. So each
declaration also carries the minimum size of its JSON.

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

_DELIMITER_BYTES: Final = 2  # the quotes, brackets or braces around a value
_FIELD_OVERHEAD_BYTES: Final = 4  # a name's quotes, a colon and a comma
_MAP_ENTRY_OVERHEAD_BYTES: Final = 6  # the same, with an allowance for the key
_CONTENT_BYTES_MAX: Final = REQUEST_BYTES_MAX - _DELIMITER_BYTES
_CHARACTER_BYTES_MAX: Final = 4
_SCALARS: Final = {"boolean": (BOOL, 4), "number": (DOUBLE, 1), "integer": (INT, 1)}
"""For each type, its CEL type and its minimum JSON size."""
_TIME_FORMATS: Final = {
    "duration": (DURATION, 32, 3),
    "date": (TIMESTAMP, 12, 12),
    "date-time": (TIMESTAMP, 32, 21),
}
"""For each string format, its CEL type and its maximum and minimum JSON size."""
_STRING_SCHEMA: Final[Json] = {"type": "string"}
_IDENTITY: Final[Json] = {
    "apiVersion": _STRING_SCHEMA,
    "kind": _STRING_SCHEMA,
    "metadata": {
        "type": "object",
        "properties": {"name": _STRING_SCHEMA, "generateName": _STRING_SCHEMA},
    },
}
"""The properties that rules can read in every resource, even if its schema omits them."""


@dataclass(frozen=True, slots=True)
class Declaration:
    """The CEL type declaration of a schema."""

    type: CelType
    bytes_min: int
    """The minimum JSON size of a value."""

    @property
    def cardinality_max(self) -> int:
        """The maximum number of such values in one request."""
        return REQUEST_BYTES_MAX // (self.bytes_min + 1)  # each is followed by a comma


def declare(
    schema: Json, type_name: str = "selfType", *, is_resource: bool = False
) -> Declaration | None:
    """Return a schema's CEL declaration, or None if its values are untyped.

    `type_name` is the type name that error messages use for objects.
    """
    if schema.get("x-kubernetes-int-or-string"):
        return Declaration(DYN.sized(_string_bytes_max(schema, _CONTENT_BYTES_MAX)), bytes_min=1)
    match schema.get("type"):
        case "array":
            return _declare_list(schema, type_name)
        case "object" if isinstance(schema.get("additionalProperties"), dict) and not is_resource:
            return _declare_map(schema, type_name)
        case "object":
            return _declare_object(schema, type_name, is_resource=is_resource)
        case "string":
            return _declare_string(schema)
        case str() as scalar if scalar in _SCALARS:
            type_, bytes_min = _SCALARS[scalar]
            # Scalars and objects have no length, so their maximum is 0.
            return Declaration(type_.sized(0), bytes_min)
    return None


def properties_of(schema: Json, *, is_resource: bool) -> Json:
    """Return the properties visible to rules; resources also have apiVersion, kind and metadata."""
    properties = schema.get("properties") or {}
    if not is_resource:
        return properties
    metadata = (properties.get("metadata") or {}).get("properties") or {}
    declares_names = "name" in metadata and "generateName" in metadata
    declares_identity = declares_names and properties.keys() >= _IDENTITY.keys()
    return properties if declares_identity else {**properties, **_IDENTITY}


def with_name_limits(schema: Json) -> Json:
    """Return a resource's schema with a maxLength on metadata.name and generateName.

    A schema that itself declares both of them, and apiVersion and kind, is returned unchanged.
    """
    own_properties = schema.get("properties") or {}
    properties = properties_of(schema, is_resource=True)
    if properties is own_properties:  # `properties_of` had nothing to add
        return schema
    # At each level, what the schema itself declares overrides what `_IDENTITY` supplies.
    metadata = {**properties["metadata"], **own_properties.get("metadata", {})}
    metadata_properties = {
        **properties["metadata"]["properties"],
        **(metadata.get("properties") or {}),
    }
    for key, limit in (("name", 253), ("generateName", 252)):
        metadata_properties[key] = {
            **metadata_properties[key],
            "maxLength": min(limit, metadata_properties[key].get("maxLength", limit)),
        }
    limited_metadata = {**metadata, "properties": metadata_properties}
    return {**schema, "properties": {**properties, **own_properties, "metadata": limited_metadata}}


def is_embedded_resource(schema: Json) -> bool:
    """Return whether the schema is an embedded resource."""
    return bool(schema.get("x-kubernetes-embedded-resource"))


def _declare_child(schema: Json, type_name: str) -> Declaration | None:
    return declare(schema, type_name, is_resource=is_embedded_resource(schema))


def _declare_list(schema: Json, type_name: str) -> Declaration | None:
    items = schema.get("items")
    item = _declare_child(items, f"{type_name}.@idx") if isinstance(items, dict) else None
    if item is None:
        return None
    size_max = _limit(schema, "maxItems", _CONTENT_BYTES_MAX // (item.bytes_min + 1))
    match schema.get("x-kubernetes-list-type"):
        case "set":
            keys: tuple[str, ...] | None = ()
        case "map":
            keys = tuple(schema.get("x-kubernetes-list-map-keys") or ())
        case _:
            keys = None
    return Declaration(list_of(item.type, size_max, keys), _DELIMITER_BYTES)


def _declare_map(schema: Json, type_name: str) -> Declaration | None:
    value = _declare_child(schema["additionalProperties"], f"{type_name}.@elem")
    if value is None:
        return None
    entry_bytes_min = value.bytes_min + _MAP_ENTRY_OVERHEAD_BYTES
    size_max = _limit(schema, "maxProperties", _CONTENT_BYTES_MAX // entry_bytes_min)
    return Declaration(map_of(STRING, value.type, size_max), _DELIMITER_BYTES)


def _declare_object(schema: Json, type_name: str, *, is_resource: bool) -> Declaration:
    """Declare an object. Each field is looked up only when a rule uses it.

    Rules escape names that are not CEL identifiers: `max-size` is written `max__dash__size`.
    """
    properties = properties_of(schema, is_resource=is_resource)
    cache: dict[str, Field | None] = {}

    def cached_field(escaped: str) -> Field | None:
        if escaped not in cache:
            cache[escaped] = find_field(escaped)
        return cache[escaped]

    def find_field(escaped: str) -> Field | None:
        # CEL's reserved words, such as `namespace`, may appear unescaped.
        key = escaped if escaped in RESERVED else unescape(escaped)
        if key is None or key not in properties:
            return None
        declaration = _declare_child(properties[key], f"{type_name}.{escaped}")
        return None if declaration is None else Field(key, declaration.type)

    # The smallest object has only the required properties that have no default.
    bytes_min = _DELIMITER_BYTES
    for key in schema.get("required") or ():
        if key in properties and properties[key].get("default") is None:
            declaration = _declare_child(properties[key], type_name)
            if declaration is not None:
                bytes_min += len(key.encode()) + declaration.bytes_min + _FIELD_OVERHEAD_BYTES
    return Declaration(object_of(type_name, cached_field).sized(0), bytes_min)


def _declare_string(schema: Json) -> Declaration:
    format_ = schema.get("format")
    if format_ in _TIME_FORMATS:
        type_, size, bytes_min = _TIME_FORMATS[format_]
        return Declaration(type_.sized(size), bytes_min)
    if format_ == "byte":
        return Declaration(
            BYTES.sized(_limit(schema, "maxLength", _CONTENT_BYTES_MAX)), _DELIMITER_BYTES
        )
    bytes_max = _string_bytes_max(schema, _enum_bytes_max(schema.get("enum")))
    return Declaration(STRING.sized(bytes_max), _DELIMITER_BYTES)


def _enum_bytes_max(allowed: list[Any] | None) -> int:
    """Return the size of the longest enum value, or else that of the longest possible string."""
    if not allowed:
        return _CONTENT_BYTES_MAX
    return max((len(choice.encode()) for choice in allowed if isinstance(choice, str)), default=0)


def _string_bytes_max(schema: Json, default: int) -> int:
    if schema.get("maxLength") is None:
        return default
    return _limit(schema, "maxLength", 0) * _CHARACTER_BYTES_MAX


def _limit(schema: Json, key: str, default: int) -> int:
    """Return the schema's limit `key`, such as `maxItems`, or `default` if it has none."""
    limit = schema.get(key)
    return default if limit is None else max(int(limit), 0)
