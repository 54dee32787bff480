"""Values in error messages are formatted as in Go."""

from typing import Any

import pytest

from pybernetes.schema import golang

VALUE: dict[str, Any] = {"b": [1, "x", None], "a": {"c": True}, "d": {}}


def test_values_are_formatted_like_go() -> None:
    assert golang.text(VALUE) == "map[a:map[c:true] b:[1 x <nil>] d:map[]]"
    assert golang.pointer([1.5]) == "&{[1.5]}"
    assert golang.syntax(VALUE) == (
        'map[string]interface {}{"a":map[string]interface {}{"c":true}, '
        '"b":[]interface {}{1, "x", interface {}(nil)}, "d":map[string]interface {}{}}'
    )


@pytest.mark.parametrize(
    ("value", "type_", "string"),
    [
        ("a", "string", "a"),
        (3, "int64", "%!s(int64=3)"),
        (1.5, "float64", "%!s(float64=1.5)"),
        (True, "bool", "%!s(bool=true)"),
        (None, "%!s(<nil>)", "%!s(<nil>)"),
        (["a"], "[]interface {}", "[a]"),
        ({"a": "b"}, "map[string]interface {}", "map[a:b]"),
    ],
)
def test_type_names_and_string_verbs_match_go(value: Any, type_: str, string: str) -> None:
    assert golang.type_of(value) == type_
    assert golang.string(value) == string
