"""String formats and numeric constraints of CRD schemas."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.custom import faults, formats


@pytest.mark.parametrize(
    ("name", "good", "bad"),
    [
        ("byte", "YWJj", "YW=j"),
        ("bsonobjectid", "507f1f77bcf86cd799439011", "507f"),
        ("cidr", "10.0.0.0/8", "10.0.0.0/33"),
        ("cidr", "fd00::/64", "fd00::"),
        ("creditcard", "4111 1111 1111 1111", "4111 1111 1111 1112"),
        ("date", "2024-02-29", "2023-02-29"),
        ("date-time", "2026-01-31T12:00:00.5+01:00", "2026-01-31 12:00:00Z"),
        ("datetime", "2026-01-31t12:00:00z", "2026-01-31T24:00:00Z"),
        ("duration", "1h30m", "soon"),
        ("duration", "22 ns", ""),
        ("email", "me@example.com", "me"),
        ("hexcolor", "#FFFFFF", "#FFFFF"),
        ("hostname", "a-b.example.com", "-a.example.com"),
        ("ipv4", "010.0.0.1", "256.0.0.1"),
        ("ipv6", "::1", "10.0.0.1"),
        ("isbn", "978-0321751041", "978-0321751042"),
        ("isbn10", "0321751043", "0321751044"),
        ("k8s-long-name", "a.b-c", "a..b"),
        ("k8s-short-name", "a-b", "A"),
        ("mac", "01:23:45:67:89:ab", "01:23:45-67:89:ab"),
        ("rgbcolor", "rgb(255, 0,1)", "rgb(256,0,1)"),
        ("ssn", "111-22-3333", "111223333"),
        ("uri", "https://example.com/a?b", "example.com"),
        ("uri", "/a b", "http://a b"),
        ("uuid", "F47AC10B-58CC-4372-A567-0E02B2C3D479", "f47ac10b"),
        ("uuid4", "f47ac10b-58cc-4372-a567-0e02b2c3d479", "f47ac10b-58cc-3372-a567-0e02b2c3d479"),
    ],
)
def test_formats_accept_valid_and_reject_invalid_strings(name: str, good: str, bad: str) -> None:
    assert formats.matches(name, good)
    assert not formats.matches(name, bad)


def test_unknown_or_mismatched_format_is_ignored() -> None:
    assert formats.of({"type": "string", "format": "colour"}) == ""
    assert formats.of({"type": "string", "format": "int32"}) == ""
    assert formats.of({"type": "object", "format": "date"}) == ""
    assert formats.of({"type": "integer", "format": "int32"}) == "int32"


@pytest.mark.parametrize(
    ("schema", "value", "messages"),
    [
        ({"type": "integer"}, 1.0, []),
        (
            {"type": "integer"},
            1.5,
            [
                'a in body must be of type integer: "number"',
                "Checked value must be of type integer (default format) in a",
            ],
        ),
        (
            {"type": "integer", "format": "int32"},
            2**31,
            ["Checked value must be of type integer with format int32 in a"],
        ),
        ({"type": "integer", "multipleOf": 3}, 9, []),
        (
            {"type": "number", "minimum": 0.5},
            0.25,
            ["a in body should be greater than or equal to 0.5"],
        ),
        ({"type": "number", "enum": [1, 2]}, 2.0, []),
        ({"enum": [True]}, 1, ['supported values: "true"']),
    ],
)
def test_numbers_are_compared_as_in_go(schema: Json, value: Any, messages: list[str]) -> None:
    object_schema = {"type": "object", "properties": {"a": schema}}
    actual = [cause.message for cause in faults.faults(object_schema, {"a": value})]
    assert len(actual) == len(messages)
    for message, expected in zip(actual, messages, strict=True):
        assert message.endswith(expected)
