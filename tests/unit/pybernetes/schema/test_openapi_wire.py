"""OpenAPI as gnostic protobuf: round trips and field numbers."""

import json
from typing import Any

import pytest

from pybernetes.schema import openapi, openapi_v2, openapi_wire, scheme

LOADED = scheme.load()
V2 = openapi_v2.document(LOADED)
NAMED = {
    "additional_properties",
    "path",
    "response_code",
    "response_or_reference",
    "vendor_extension",
    "specification_extension",
}


def tree(message: Any) -> Any:
    """Convert a gnostic message back to JSON; only tests need this direction."""
    kind = message.DESCRIPTOR.name
    fields = message.ListFields()
    if kind == "Any":
        return json.loads(message.yaml)
    if message.DESCRIPTOR.oneofs:
        return value_of(*fields[0])
    if kind in ("TypeItem", "ItemsItem"):
        (item,) = value_of(*fields[0])
        return item
    if kind == "StringArray":
        return list(message.value)
    result: dict[str, Any] = {}
    for field, value in fields:
        if field.name in NAMED and field.message_type.name.startswith("Named"):
            result |= {entry.name: tree(entry.value) for entry in value}
        else:
            result["$ref" if field.name == "_ref" else field.json_name] = value_of(field, value)
    return result


def value_of(field: Any, value: Any) -> Any:
    if field.message_type is None:
        return list(value) if field.is_repeated else value
    return [tree(item) for item in value] if field.is_repeated else tree(value)


def parsed(document: Any, version: str) -> Any:
    return openapi_wire.message_class(version).FromString(openapi_wire.encode(document))


def without_object_defaults(value: Any) -> Any:
    """Return a v3 document without the object defaults that gnostic cannot represent.

    A dict with a description is a property named `default`, and is kept.
    """
    if isinstance(value, list):
        return [without_object_defaults(item) for item in value]
    if not isinstance(value, dict):
        return value
    return {
        key: without_object_defaults(item)
        for key, item in value.items()
        if key != "default" or not isinstance(item, dict | list) or "description" in item
    }


@pytest.mark.core
def test_v2_document_round_trips() -> None:
    assert tree(parsed(V2, "v2")) == V2


@pytest.mark.sampled
@pytest.mark.parametrize("name", sorted(openapi.documents(LOADED)))
def test_v3_document_round_trips_except_object_defaults(name: str) -> None:
    document = openapi.documents(LOADED)[name]()
    assert tree(parsed(document, "v3")) == without_object_defaults(document)


@pytest.mark.parametrize(
    ("version", "message", "expected"),
    [
        ("v2", "Schema", "_ref:1 format:2 description:4 required:19 enum:20"),
        ("v2", "Schema", "additional_properties:21 type:22 items:23 properties:25"),
        ("v2", "Schema", "vendor_extension:31"),
        ("v2", "Operation", "operation_id:5 produces:6 consumes:7 parameters:8 responses:9"),
        ("v2", "Document", "swagger:1 info:2 paths:8 definitions:9 parameters:10"),
        ("v2", "Document", "security:12 security_definitions:13"),
        ("v3", "Schema", "required:23 enum:24 type:25 all_of:26 one_of:27 items:30"),
        ("v3", "Schema", "properties:31 additional_properties:32 default:33 description:34"),
        ("v3", "Schema", "format:35 specification_extension:36"),
        ("v3", "Operation", "operation_id:5 parameters:6 request_body:7 responses:8"),
        ("v3", "PathItem", "get:4 put:5 post:6 delete:7 patch:10 parameters:13"),
        ("v3", "Document", "openapi:1 info:2 paths:4 components:5"),
    ],
)
def test_field_numbers_match_gnostic(version: str, message: str, expected: str) -> None:
    file = openapi_wire.message_class(version).DESCRIPTOR.file
    numbers = {field.name: field.number for field in file.message_types_by_name[message].fields}
    for pair in expected.split():
        name, number = pair.split(":")
        assert numbers[name] == int(number)
