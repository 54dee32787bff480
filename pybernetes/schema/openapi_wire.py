"""Encodes OpenAPI documents as gnostic protobuf, which Go clients request.

The messages (protos/openapi) follow the JSON with four rules: maps are lists of names and values,
`x-` keys are extensions, values of any type are JSON text, and alternatives are wrapped in a oneof
message.

Source: github.com/google/gnostic openapiv2, openapiv3.
"""

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, Final

import orjson
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from pybernetes.machinery.resource import Json

from .scheme import PROTOS

MEDIA_TYPES: Final = {
    version: (
        f"application/com.github.proto-openapi.spec.{version}.v1.0+protobuf",
        f"application/com.github.proto-openapi.spec.{version}@v1.0+protobuf",
    )
    for version in ("v2", "v3")
}
"""By version: the response media type, and the one that client-go sends in Accept."""

_EXTENSION_PREFIX: Final = "x-"
_EXTENSION_FIELDS: Final = frozenset(("vendor_extension", "specification_extension"))
"""The names of the field that takes a message's `x-` keys, in v2 and in v3."""
_MAP_FIELDS: Final = frozenset(
    ("additional_properties", "path", "response_code", "response_or_reference")
)
"""A message whose only field has one of these names is a map: a list of names and values."""
_LIST_WRAPPERS: Final = frozenset(("TypeItem", "ItemsItem", "StringArray"))
"""Messages that wrap a list, used where JSON allows one value or several."""


def _default_field(value: Any) -> str:
    """Return the field of the `DefaultType` message that holds a schema's default value."""
    if isinstance(value, bool):
        return "boolean"
    return "string" if isinstance(value, str) else "number"


_ONEOF_CHOOSERS: Final[Mapping[str, Callable[[Any], str]]] = {
    "ParametersItem": lambda tree: "json_reference" if "$ref" in tree else "parameter",
    "Parameter": lambda tree: "body_parameter" if tree["in"] == "body" else "non_body_parameter",
    "NonBodyParameter": lambda tree: f"{tree['in']}_parameter_sub_schema",
    "ResponseValue": lambda tree: "json_reference" if "$ref" in tree else "response",
    "SchemaItem": lambda tree: "schema",
    "SecurityDefinitionsItem": lambda tree: "api_key_security",
    "DefaultType": _default_field,
}
"""For each oneof message, the function that names the field for a JSON value."""


def encode(document: Json) -> bytes:
    """Return a document as protobuf. Raises KeyError for a key that the messages lack."""
    message = message_class("v2" if "swagger" in document else "v3")()
    _fill(message, document)
    raw: bytes = message.SerializeToString(deterministic=True)
    return raw


@cache
def _pool() -> descriptor_pool.DescriptorPool:
    data = (PROTOS / "openapi.fds").read_bytes()
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(data).file:
        pool.Add(file)
    return pool


@cache
def message_class(version: str) -> Any:
    """Return the Document message class of v2 or v3."""
    return message_factory.GetMessageClass(
        _pool().FindMessageTypeByName(f"openapi.{version}.Document")
    )


def _fill(message: Any, tree: Any) -> None:
    """Write a JSON value into its corresponding message."""
    descriptor = message.DESCRIPTOR
    if descriptor.name == "Any":
        message.yaml = orjson.dumps(tree).decode()  # JSON is valid YAML
    elif descriptor.oneofs:
        _set_field(message, _oneof_field(descriptor, tree), tree)
    elif descriptor.name in _LIST_WRAPPERS:
        _set_field(message, descriptor.fields[0].name, tree if isinstance(tree, list) else [tree])
    elif _is_map(descriptor):
        entries = getattr(message, descriptor.fields[0].name)
        for name, value in tree.items():
            _add_named(entries, name, value)
    else:
        field_names = _fields_by_json_key(descriptor)
        for key, value in tree.items():
            if key.startswith(_EXTENSION_PREFIX):
                _add_named(getattr(message, field_names[_EXTENSION_PREFIX]), key, value)
            else:
                _set_field(message, field_names[key], value)


def _oneof_field(descriptor: Any, tree: Any) -> str:
    """Return the oneof field that a value belongs in."""
    if descriptor.name in _ONEOF_CHOOSERS:
        return _ONEOF_CHOOSERS[descriptor.name](tree)
    # The other oneofs hold a boolean, a reference, or the object itself in their first field.
    if isinstance(tree, bool):
        return "boolean"
    if "$ref" in tree and "reference" in descriptor.fields_by_name:
        return "reference"
    return str(descriptor.fields[0].name)


@cache
def _is_map(descriptor: Any) -> bool:
    fields = descriptor.fields
    return len(fields) == 1 and fields[0].name in _MAP_FIELDS


def _add_named(entries: Any, name: str, value: Any) -> None:
    entry = entries.add()
    entry.name = name
    _fill(entry.value, value)


def _set_field(message: Any, name: str, value: Any) -> None:
    """Write a JSON value into one field of a message: a scalar, a list or another message."""
    field = message.DESCRIPTOR.fields_by_name[name]
    if name == "default" and isinstance(value, (dict, list)):
        return  # gnostic has no message for it
    if field.message_type is None:
        if isinstance(value, list):
            getattr(message, name).extend(value)
        else:
            setattr(message, name, value)
    elif isinstance(value, list) and field.message_type.name not in _LIST_WRAPPERS:
        entries = getattr(message, name)
        for item in value:
            _fill(entries.add(), item)
    else:
        target = getattr(message, name)
        target.SetInParent()  # so that an empty object is encoded too
        _fill(target, value)


@cache
def _fields_by_json_key(descriptor: Any) -> Mapping[str, str]:
    """Return the fields of a message by their keys in JSON."""
    field_names: dict[str, str] = {}
    for field in descriptor.fields:
        if field.name in _EXTENSION_FIELDS:
            field_names[_EXTENSION_PREFIX] = field.name
        else:
            field_names["$ref" if field.name == "_ref" else field.json_name] = field.name
    return field_names
