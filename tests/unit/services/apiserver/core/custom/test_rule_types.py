from typing import Any

import pytest

from pybernetes.cel.types import DOUBLE, DYN, INT, STRING, TIMESTAMP, list_of, map_of
from pybernetes.services.apiserver.core.custom.rule_types import declare

_LONGEST = 3 * 1024 * 1024 - 2


@pytest.mark.parametrize(
    ("schema", "type_", "size", "bytes_min"),
    [
        ({"type": "string"}, STRING, _LONGEST, 2),
        ({"type": "string", "maxLength": 10}, STRING, 40, 2),
        ({"type": "string", "enum": ["a", "abc"]}, STRING, 3, 2),
        ({"type": "string", "format": "date-time"}, TIMESTAMP, 32, 21),
        ({"type": "number"}, DOUBLE, 0, 1),
        ({"x-kubernetes-int-or-string": True, "maxLength": 5}, DYN, 20, 1),
        ({"type": "array", "items": {"type": "integer"}}, list_of(INT), _LONGEST // 2, 2),
        ({"type": "array", "maxItems": 7, "items": {"type": "integer"}}, list_of(INT), 7, 2),
        (
            {"type": "object", "additionalProperties": {"type": "string"}},
            map_of(STRING, STRING),
            _LONGEST // 8,
            2,
        ),
    ],
)
def test_schema_maps_to_a_cel_type_with_size_bounds(
    schema: dict[str, Any], type_: Any, size: int, bytes_min: int
) -> None:
    declared = declare(schema)
    assert declared is not None
    assert (declared.type, declared.type.size_max, declared.bytes_min) == (type_, size, bytes_min)


def test_fields_are_looked_up_by_escaped_name() -> None:
    schema = {
        "type": "object",
        "required": ["a-b", "namespace"],
        "properties": {
            "a-b": {"type": "integer"},
            "namespace": {"type": "string", "default": "x"},
            "open": {"x-kubernetes-preserve-unknown-fields": True},
        },
    }
    declared = declare(schema, is_resource=True)
    assert declared is not None
    assert declared.type.fields is not None
    fields = declared.type.fields
    names = ("a__dash__b", "namespace", "__namespace__", "kind", "open", "none")
    assert [(field.key if field else None) for field in map(fields, names)] == [
        "a-b",
        "namespace",
        "namespace",
        "kind",
        None,
        None,
    ]
    assert declared.bytes_min == 2 + 3 + 1 + 4
