"""Compile errors have cel-go's messages, which users and test suites rely on."""

import pytest

from pybernetes.cel import types
from pybernetes.cel.environment import Environment
from pybernetes.cel.errors import CompileError

FIELDS = {"replicas": types.INT, "name": types.STRING}
SELF = types.object_of(
    "selfType", lambda name: types.Field(name, FIELDS[name]) if name in FIELDS else None
)
EXPRESSION = (
    "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, "
    "BYTES, IDENTIFIER}"
)


def compile_error(text: str, result_type: types.CelType | None = None) -> str:
    with pytest.raises(CompileError) as raised:
        Environment({"self": SELF}).compile(text, result_type)
    return str(raised.value)


def test_compile_error_shows_its_source_line() -> None:
    assert compile_error("1 +\n  x") == (
        "ERROR: <input>:2:3: undeclared reference to 'x' (in container '')\n |   x\n | ..^"
    )


def test_wide_characters_are_counted_as_one() -> None:
    assert compile_error("'é' + x").splitlines()[1:] == [" | 'é' + x", " | .．....^"]


@pytest.mark.parametrize(
    ("text", "problems"),
    [
        ("self.z", ["1:5: undefined field 'z'"]),
        ("self.replicas.x", ["1:14: type 'int' does not support field selection"]),
        (
            "self.replicas == 'a'",
            ["1:15: found no matching overload for '_==_' applied to '(int, string)'"],
        ),
        (
            "self.name.startsWith(1)",
            ["1:21: found no matching overload for 'startsWith' applied to 'string.(int)'"],
        ),
        ("self.name.f()", ["1:12: undeclared reference to 'f' (in container '')"]),
        ("f(1)", ["1:2: undeclared reference to 'f' (in container '')"]),
        ("1 && true", ["1:1: expected type 'bool' but found 'int'"]),
        ("[1, 'a']", ["1:5: expected type 'int' but found 'string'"]),
        (
            "1.all(x, true)",
            [
                "1:1: expression of type 'int' cannot be range of a comprehension "
                "(must be list, map, or dynamic)"
            ],
        ),
        ("[1].all(2, true)", ["1:9: argument must be a simple name"]),
        ("[1].map(a.b, true)", ["1:10: argument is not an identifier"]),
        ("has(self)", ["1:5: invalid argument to has() macro"]),
        ("while", ["1:1: reserved identifier: while"]),
        ("self.true == 1", ["1:6: Syntax error: mismatched input 'true' expecting IDENTIFIER"]),
        ("timestamp(-62135596801)", ["1:11: invalid timestamp argument"]),
        ("duration('x') > duration('1s')", ["1:10: invalid duration argument"]),
        ("self.name.matches('(')", ["1:19: invalid matches argument"]),
        ("9223372036854775808", ["1:1: invalid int literal"]),
        ("1 +", [f"1:4: Syntax error: mismatched input '<EOF>' expecting {EXPRESSION}"]),
        ("(1", ["1:3: Syntax error: mismatched input '<EOF>' expecting ')'"]),
        (
            "self = 42",
            [
                "1:6: Syntax error: token recognition error at: '= '",
                "1:8: Syntax error: extraneous input '42' expecting <EOF>",
            ],
        ),
        (
            "*@a | b",
            [
                f"1:1: Syntax error: extraneous input '*' expecting {EXPRESSION}",
                "1:2: Syntax error: token recognition error at: '@'",
                "1:5: Syntax error: token recognition error at: '| '",
                "1:7: Syntax error: extraneous input 'b' expecting <EOF>",
            ],
        ),
    ],
)
def test_compile_errors_match_cel_go(text: str, problems: list[str]) -> None:
    lines = compile_error(text).splitlines()
    errors = [line.removeprefix("ERROR: <input>:") for line in lines if line.startswith("ERROR")]
    assert errors == problems


def test_result_type_is_checked() -> None:
    assert compile_error("self.replicas", types.BOOL) == "must evaluate to bool but got int"
    assert Environment({"self": SELF}).compile("self.replicas > 1", types.BOOL).type == types.BOOL


def test_mixed_list_literal_is_rejected_outside_format() -> None:
    assert "expected type 'int' but found 'string'" in compile_error("[1, 'a'].size() == 2")
