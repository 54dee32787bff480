"""Validation of patterns and defaults in a CRD schema."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.custom import schema_rules


def schema_errors(**keywords: Any) -> list[tuple[str, str]]:
    """Return the errors of a schema whose `spec.a` has these keywords."""
    spec = {"type": "object", "properties": {"a": keywords}}
    tree: Json = {"type": "object", "properties": {"spec": spec}}
    errors = schema_rules.schema("s", tree, has_status=False)
    at = "s.properties[spec].properties[a]"
    return [(each.field.removeprefix(at), each.message) for each in errors]


def test_a_pattern_must_compile() -> None:
    message = "must be a valid regular expression, but isn't: error parsing regexp: "
    assert schema_errors(type="string", pattern="(a") == [
        (".pattern", f'Invalid value: "(a": {message}missing closing ): `(a`')
    ]


@pytest.mark.parametrize(
    ("schema", "field", "why"),
    [
        (
            {"type": "integer", "default": "x"},
            ".default",
            'Invalid value: "string":  in body must be of type integer: "string"',
        ),
        (
            {
                "type": "object",
                "default": {"b": 0},
                "properties": {"b": {"type": "integer", "minimum": 1}},
            },
            ".default.b",
            "Invalid value: 0: b in body should be greater than or equal to 1",
        ),
        (
            {"type": "object", "default": {"c": 1}, "properties": {"b": {"type": "integer"}}},
            ".default",
            'Invalid value: {"c":1}: must not have unknown fields',
        ),
    ],
)
def test_default_must_be_valid_against_its_schema(schema: Json, field: str, why: str) -> None:
    assert schema_errors(**schema) == [(field, why)]


def test_default_inside_metadata_must_be_valid_metadata() -> None:
    metadata = {
        "type": "object",
        "properties": {"labels": {"type": "object", "default": {"a b": "c"}}},
    }
    errors = schema_errors(
        **{"type": "object", "x-kubernetes-embedded-resource": True},
        properties={"metadata": metadata},
    )
    field, message = errors[0]
    assert field == ".properties[metadata].properties[labels].default"
    assert message.startswith('Invalid value: {"a b":"c"}: must result in valid metadata: metadata')
