from typing import Any

import pytest

from pybernetes.cel.errors import EvaluationError
from pybernetes.cel.libraries.string_format import format_string
from pybernetes.cel.types import INT, STRING
from pybernetes.cel.values import Duration, Timestamp, Uint

_MOMENT = Timestamp(1_675_467_080_000_000_000)


@pytest.mark.parametrize(
    ("pattern", "arguments", "expected"),
    [
        ("no substitution", [], "no substitution"),
        ("%d%% of %s", [10, "it"], "10% of it"),
        ("%s %s %s", [True, None, 1.5], "true null 1.5"),
        ("%s %s %s", [1e6, 123456.0, 1e-5], "1e+06 123456 1e-05"),
        ("%s", [b"abc"], "abc"),
        ("%s %s", [_MOMENT, Duration(6_347_500_000_000)], "2023-02-03T23:31:20Z 6347.5s"),
        ("%s %s", [STRING, INT], "string int"),
        ("%d %d", [-7, Uint(7)], "-7 7"),
        ("%f %.3f %.0f", [2.71828, 1234567.0, 1.5], "2.718280 1,234,567.000 2"),
        ("%f %f", ["Infinity", "-Infinity"], "∞ -∞"),
        ("%e", [1052.032911275], "1.052033×10⁰³"),
        ("%e", [0.00012], "1.200000×10⁻⁰⁴"),
        ("%b %b %b", [5, -5, True], "101 -101 1"),
        ("%x %X %x %x", [26, 30, "Hello", b"\xff"], "1a 1E 48656c6c6f ff"),
        ("%o", [11], "13"),
        ("%s", [["a", 3.14, None, [True]]], '["a", 3.140000, null, [true]]'),
        ("%s", [{"b": 1, "a": _MOMENT}], '{"a":timestamp("2023-02-03T23:31:20Z"), "b":1}'),
        ("%s", [{True: Duration(1_000_000_000), 2: b"x"}], '{2:b"x", true:duration("1s")}'),
        ("%s", ["first", "left over"], "first"),
    ],
)
def test_clauses_are_replaced_by_arguments(
    pattern: str, arguments: list[Any], expected: str
) -> None:
    assert format_string(pattern, arguments) == expected


@pytest.mark.parametrize(
    ("pattern", "arguments", "message"),
    [
        ("%d %d", [1], "index 1 out of range"),
        ("%", [1], "unexpected end of string"),
        ("%z", [1], 'could not parse formatting clause: unrecognized formatting clause "z"'),
        (
            "%.3",
            [1],
            "could not parse formatting clause: error while parsing precision: could not find end "
            "of precision specifier",
        ),
        (
            "%d",
            [True],
            "error during formatting: decimal clause can only be used on integers, was given bool",
        ),
        (
            "%f",
            [1],
            "error during formatting: fixed-point clause can only be used on doubles, was given "
            "int",
        ),
        (
            "%x",
            [None],
            "error during formatting: only integers, byte buffers, and strings can be formatted "
            "as hex, was given null_type",
        ),
    ],
)
def test_invalid_format_clause_has_an_error_message(
    pattern: str, arguments: list[Any], message: str
) -> None:
    with pytest.raises(EvaluationError) as raised:
        format_string(pattern, arguments)
    assert str(raised.value) == message
