"""Differential test: random CEL expressions evaluate as in Google's reference implementation."""

import math
import random
from datetime import UTC, datetime, timedelta
from importlib import import_module
from typing import Any

import pytest

from pybernetes.cel import types
from pybernetes.cel.environment import Environment
from pybernetes.cel.errors import CompileError, CostExceeded, EvaluationError
from pybernetes.cel.values import Duration, Timestamp
from tests.support.requirements import require

require("cel-expr-python")
cel = import_module("cel_expr_python.cel")
ext_optional = import_module("cel_expr_python.ext.ext_optional")

VARIABLES = {
    "n": (types.INT, cel.Type.INT),
    "s": (types.STRING, cel.Type.STRING),
    "b": (types.BOOL, cel.Type.BOOL),
    "d": (types.DOUBLE, cel.Type.DOUBLE),
    "ns": (types.list_of(types.INT), cel.Type.List(cel.Type.INT)),
    "ss": (types.list_of(types.STRING), cel.Type.List(cel.Type.STRING)),
    "m": (types.map_of(types.STRING, types.INT), cel.Type.Map(cel.Type.STRING, cel.Type.INT)),
    "any": (types.DYN, cel.Type.DYN),
}
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class ExpressionGenerator:
    """Generates random CEL expressions of a given type."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.locals: list[tuple[str, str]] = []

    def pick(self, *choices: str) -> str:
        return self.random.choice(choices)

    def of(self, kind: str, depth: int) -> str:
        names = [name for name, local_kind in self.locals if local_kind == kind]
        if names and self.random.random() < 0.4:
            return self.random.choice(names)
        return str(getattr(self, kind)(depth - 1))

    def within(self, name: str, kind: str, result_type: str, depth: int) -> str:
        self.locals.append((name, kind))
        body = self.of(result_type, depth)
        self.locals.pop()
        return body

    def int(self, depth: int) -> str:
        if depth <= 0:
            return self.pick("0", "1", "-3", "7", "9223372036854775807", "n", "m.a", "int(any)")
        one = self.of("int", depth)
        other = self.of("int", depth)
        return self.pick(
            f"({one} {self.pick('+', '-', '*', '/', '%')} {other})",
            f"-({one})",
            f"size({self.of('string', depth)})",
            f"{self.of('ints', depth)}[{one}]",
            f"({self.of('bool', depth)} ? {one} : {other})",
            f"int(d + {self.of('double', depth)})",
            f"m[?{self.of('string', depth)}].orValue({one})",
            f"timestamp(n + {one}).{self.pick('getFullYear', 'getDayOfWeek', 'getDayOfYear')}()",
        )

    def double(self, depth: int) -> str:
        if depth <= 0:
            return self.pick("0.0", "1.5", "-2.25", "1e3", "d")
        one = self.of("double", depth)
        other = self.of("double", depth)
        sign = self.pick("+", "-", "*", "/")
        return self.pick(f"({one} {sign} {other})", f"double({self.of('int', depth)})")

    def string(self, depth: int) -> str:
        if depth <= 0:
            return self.pick("''", "'a'", "'b1'", "r'\\d'", '"é😀"', "s", "'17'")
        return self.pick(
            f"({self.of('string', depth)} + {self.of('string', depth)})",
            f"string({self.of('int', depth)})",
            f"string({self.of('bool', depth)})",
            f"{self.of('strings', depth)}[0]",
        )

    def bool(self, depth: int) -> str:
        if depth <= 0:
            return self.pick("true", "false", "b", "has(m.a)", "has(m.z)")
        kind = self.pick("int", "double", "string", "bool", "ints", "strings", "map")
        one = self.of(kind, depth)
        other = self.of(kind, depth)
        order = self.pick("<", "<=", ">", ">=")
        yes = self.of("bool", depth)
        no = self.of("bool", depth)
        macro = self.pick("all", "exists", "exists_one")
        return self.pick(
            f"({one} == {other})",
            f"({one} != {other})",
            f"(any {order} {self.of('int', depth)})",
            f"(dyn({one}) == dyn({other}))",
            f"(any + {self.of('int', depth)} == any)",
            f"({self.of('int', depth)} {order} {self.of('int', depth)})",
            f"({self.of('string', depth)} {order} {self.of('string', depth)})",
            f"({yes} && {no})",
            f"({yes} || {no} || {self.of('bool', depth)})",
            f"!{yes}",
            f"({self.of('int', depth)} in {self.of('ints', depth)})",
            f"({self.of('string', depth)} in {self.of('map', depth)})",
            f"{self.of('ints', depth)}.{macro}(x, {self.within('x', 'int', 'bool', depth)})",
            f"{self.of('map', depth)}.{macro}(k, {self.within('k', 'string', 'bool', depth)})",
            f"{self.of('string', depth)}.startsWith({self.of('string', depth)})",
            f"{self.of('string', depth)}.contains({self.of('string', depth)})",
            f"{self.of('string', depth)}.matches('{self.pick('a+', '^b', '[0-9]$', '(a|b)*')}')",
        )

    def ints(self, depth: int) -> str:
        if depth <= 0:
            return self.pick("ns", "[1, 2, 3]", "[0]")
        return self.pick(
            f"[{self.of('int', depth)}, {self.of('int', depth)}]",
            f"({self.of('ints', depth)} + {self.of('ints', depth)})",
            f"{self.of('ints', depth)}.map(y, {self.within('y', 'int', 'int', depth)})",
            f"{self.of('ints', depth)}.filter(z, {self.within('z', 'int', 'bool', depth)})",
        )

    def strings(self, depth: int) -> str:
        if depth <= 0:
            return self.pick("ss", "['a']")
        return f"{self.of('ints', depth)}.map(w, {self.within('w', 'int', 'string', depth)})"

    def map(self, depth: int) -> str:
        if depth <= 0:
            return self.pick("m", "{'a': 1}")
        return f"{{{self.of('string', depth)}: {self.of('int', depth)}}}"


def to_oracle_value(value: Any) -> Any:
    """Convert a value to the oracle's representation."""
    match value:
        case Timestamp(nanoseconds=moment):
            return EPOCH + timedelta(microseconds=moment // 1000)
        case Duration(nanoseconds=span):
            return timedelta(microseconds=span // 1000)
        case list():
            return [to_oracle_value(item) for item in value]
        case float() if math.isnan(value):
            return "nan"
    return value


@pytest.mark.sampled
@pytest.mark.parametrize("block", range(4))
def test_random_expressions_match_the_reference_implementation(block: int) -> None:
    environment = Environment({name: kind for name, (kind, _) in VARIABLES.items()})
    oracle = cel.NewEnv(
        variables={name: kind for name, (_, kind) in VARIABLES.items()},
        extensions=[ext_optional.ExtOptional()],
    )
    values = {"n": 5, "s": "ab", "b": True, "d": 2.5, "ns": [3, 1, 2], "ss": ["x", "17"]}
    values |= {"m": {"a": 1, "b": 2}, "any": 4}
    compared = 0
    for seed in range(block * 150, block * 150 + 150):
        generator = ExpressionGenerator(seed)
        text = generator.of(generator.pick("int", "bool", "string", "double", "ints"), 4)
        try:
            expected = oracle.compile(text).eval(data=values)
            expected_value = (
                "error"
                if expected.type() == cel.Type.ERROR
                else to_oracle_value(expected.plain_value())
            )
        except Exception:  # the oracle has no exception classes of its own
            expected_value = "error"
        try:
            actual = to_oracle_value(environment.compile(text).evaluate(values, 10_000_000)[0])
        except CompileError, EvaluationError, CostExceeded:
            actual = "error"
        assert (type(actual), actual) == (type(expected_value), expected_value), text
        compared += actual != "error"
    assert compared > 40
