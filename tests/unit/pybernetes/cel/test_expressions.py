"""Evaluation of CEL expressions."""

from typing import Any

import pytest

from pybernetes.cel import types
from pybernetes.cel.environment import Environment
from pybernetes.cel.errors import CostExceeded, EvaluationError
from pybernetes.cel.overloads import BINDINGS
from pybernetes.cel.values import Duration, Timestamp, Uint

BUDGET = 1_000_000


def run(text: str, budget: int = BUDGET, **values: Any) -> Any:
    environment = Environment(dict.fromkeys(values, types.DYN), [BINDINGS])
    return environment.compile(text).evaluate(values, budget)[0]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("1 + 2 * 3 - 4 / 2 % 3", 5),
        ("-7 / 2", -3),
        ("-7 % 3", -1),
        ("7 % -3", 1),
        ("--3", 3),
        ("2u + 3u", Uint(5)),
        ("0x1F", 31),
        ("1.5e3", 1500.0),
        ("1.0 / 0.0 > 1e300", True),
        ("'a' + \"b\" + r'\\n' + '''c''' + '\\u00e9\\x41\\101'", "ab\\ncéAA"),
        ("'\\u0041BC\\U00000041'", "ABCA"),
        ("string(18446744073709551615u / 1u)", "18446744073709551615"),
        ("18446744073709551614u % 18446744073709551615u > 0u", True),
        ("b'\\xff' + b'a'", b"\xffa"),
        ("[1, 2] + [3]", [1, 2, 3]),
        ("{'a': 1}.a + {'b': 2}['b']", 3),
        ("1 < 2 ? 'yes' : 'no'", "yes"),
        ("'b' in ['a', 'b'] && !('c' in {'a': 1})", True),
        ("dyn(1) == 1.0 && dyn(1) == 1u && dyn(1) != true", True),
        ("[1, 0] == dyn([true, false])", False),
        ("{1: 'a'}[1]", "a"),
        ("type(1) == int && type([1]) == list && type(null) == null_type", True),
        ("'é😀'.size() + size(b'é')", 4),
        ("'kubernetes'.matches('^k.*s$')", True),
        ("'abc'.startsWith('ab') && 'abc'.endsWith('bc') && 'abc'.contains('b')", True),
        ("[1, 2, 3].all(x, x > 0) && [1, 2].exists(x, x > 1)", True),
        ("[1, 2, 2].exists_one(x, x == 2)", False),
        ("[1, 2, 3].filter(x, x != 2).map(x, x * 10)", [10, 30]),
        ("[1, 2, 3].map(x, x > 1, x * 10)", [20, 30]),
        ("{'a': 1, 'b': 2}.map(key, key)", ["a", "b"]),
        ("[1, 2].map(x, [3, 4].map(y, x * y))", [[3, 4], [6, 8]]),
        ("['a', 'b'].all(i, v, i < 2 && v != 'c')", True),
        ("['a', 'b'].transformList(i, v, i == 1, v + 'x')", ["bx"]),
        ("{'a': 1, 'b': 2}.transformMap(k, v, v > 1, v * 2)", {"b": 4}),
        ("['a', 'b'].transformMapEntry(i, v, {v: i})", {"a": 0, "b": 1}),
        ("cel.bind(x, 2 + 3, x * x)", 25),
        ("has({'a': {'b': 1}}.a.b) && !has({'a': 1}.b)", True),
        ("{'a': 1}.?a.orValue(0) + {'a': 1}.?b.orValue(5)", 6),
        ("{'a': 1}[?'b'].or(optional.of(7)).value()", 7),
        ("[1][?3].hasValue()", False),
        ("[1, ?optional.none(), ?optional.of(2)]", [1, 2]),
        ("{'a': 1, ?'b': optional.none()}", {"a": 1}),
        ("optional.of(3).optMap(x, x * 2).value()", 6),
        ("optional.of([1]).optFlatMap(x, x[?0]).value()", 1),
        ("optional.ofNonZeroValue('').hasValue()", False),
        ("int('-12') + int(3.9) + int(5u)", -4),
        ("string(1000000.0) + string(0.5) + string(true) + string(b'x')", "1e+060.5truex"),
        ("double('1.5') + double(2)", 3.5),
        ("bool('t')", True),
        ("uint(3)", Uint(3)),
        ("duration('1h30m')", Duration(5_400_000_000_000)),
        ("string(duration('90m') - duration('1.5s'))", "5398.5s"),
        ("duration('3h').getMinutes()", 180),
        ("timestamp('2024-02-29T12:00:00.5Z') + duration('1s')", Timestamp(1709208001_500000000)),
        ("string(timestamp('2024-02-29T12:00:00+02:00'))", "2024-02-29T12:00:00+02:00"),
        ("timestamp('2024-03-01T01:00:00+02:00').getDate()", 29),
        ("timestamp('2024-02-29T23:30:00Z').getHours('Asia/Kathmandu')", 5),
        ("timestamp('2024-02-29T23:30:00Z').getDayOfYear('-09:30')", 59),
        ("timestamp('2024-03-03T00:00:00.123Z').getDayOfWeek()", 0),
        ("timestamp(60).getMinutes()", 1),
        ("int(timestamp('1970-01-01T00:01:00Z'))", 60),
        ("1 + 1 // a comment\n + 1", 3),
    ],
)
def test_expressions_evaluate_as_the_cel_spec_defines(text: str, value: Any) -> None:
    actual = run(text)
    assert (type(actual), actual) == (type(value), value)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("9223372036854775807 + 1", "integer overflow"),
        ("-9223372036854775808 * -1", "integer overflow"),
        ("0u - 1u", "unsigned integer overflow"),
        ("1 / 0", "division by zero"),
        ("1 % 0", "modulus by zero"),
        ("{'a': 1}.b", "no such key: b"),
        ("[1][1]", "index out of bounds: 1"),
        ("dyn('a') + 1", "no such overload"),
        ("dyn(1) && true", "no such overload"),
        ("optional.none().value()", "optional.none() dereference"),
        ("{'a': 1, ?'a': optional.of(2)}.a", "Failed with repeated key: a"),
        ("timestamp('9999-12-31T23:59:59Z') + duration('1s')", "timestamp overflow"),
        ("[1, 2].transformMapEntry(i, v, {'a': v})", "insert failed: key a already exists"),
    ],
)
def test_evaluation_errors_have_specific_messages(text: str, problem: str) -> None:
    with pytest.raises(EvaluationError) as raised:
        run(text, x=1)
    assert str(raised.value) == problem


@pytest.mark.parametrize(
    "text",
    [
        "1 / 0 == 1 || true",
        "true || 1 / 0 == 1",
        "!(1 / 0 == 1 && false)",
        "!(false && x.absent)",
        "x.absent == 1 || x.a == 1",
        "[0, 1].exists(i, 1 / i == 1)",
        "![1, 0].all(i, 1 / i == 2)",
        "x.none > 1 || x.a == 1",
    ],
)
def test_logical_operators_absorb_an_error_if_the_other_operand_decides(text: str) -> None:
    assert run(text, x={"a": 1, "none": None}) is True


def test_cost_limit_error_is_never_absorbed() -> None:
    many = list(range(1000))
    with pytest.raises(CostExceeded, match="actual cost limit exceeded") as raised:
        run("many.all(x, x >= 0) || true", 500, many=many)
    assert raised.value.cost == 500
    assert run("many.all(x, x >= 0) || true", many=many) is True


def test_variables_are_json_trees() -> None:
    pod = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"image": "nginx:1"}]}}
    text = "object.metadata.labels.app == 'web' && object.spec.containers.all(c, has(c.image))"
    assert run(text, object=pod) is True


def test_mutating_a_result_does_not_change_the_program() -> None:
    program = Environment({}).compile("[{'a': [1]}]")
    first = program.evaluate({}, BUDGET)[0]
    first[0]["a"].append(2)
    first[0]["b"] = []
    assert program.evaluate({}, BUDGET)[0] == [{"a": [1]}]
