"""No user-supplied CEL expression hangs or crashes the process."""

import time
from typing import Any

import pytest

from pybernetes.cel import types
from pybernetes.cel.environment import Environment
from pybernetes.cel.errors import CompileError, CostExceeded, EvaluationError

SECONDS_MAX = 20
"""Generous for a slow machine, but far below the time of a runaway evaluation."""


def attempt(text: str, **values: Any) -> str:
    """Return an expression's value or error as text, and check its CPU time."""
    started = time.process_time()
    environment = Environment(dict.fromkeys(values, types.DYN))
    try:
        value, _ = environment.compile(text).evaluate(values, 1_000_000)
    except (CompileError, EvaluationError, CostExceeded) as error:
        return str(error)
    finally:
        assert time.process_time() - started < SECONDS_MAX
    return str(value)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("text", "outcome"),
    [
        ("1" + " + 1" * 200, "201"),
        ("true" + " && true" * 10_000, "True"),
        ("(" * 5_000 + "1" + ")" * 5_000, "expression recursion limit exceeded: 250"),
        ("[" * 5_000 + "1" + "]" * 5_000, "expression recursion limit exceeded: 250"),
        ("-" * 50_000 + "1", "1"),
        ("x" + ".a" * 40_000, "expression recursion limit exceeded: 250"),
        ("'" + "a" * 100_000 + "'", "size: 100002, limit 100000"),
        (" " * 50_000 + "@", "token recognition error at: '@'"),
        ("'''" * 30_000 + "@", "token recognition error at: '@'"),
        ("'" + "a" * 40 + "!'.matches('(a*)*b')", "False"),
        ("1" * 90_000, "invalid int literal"),
    ],
)
def test_pathological_expressions_finish_quickly(text: str, outcome: str) -> None:
    assert outcome in attempt(text, x={})


@pytest.mark.core
def test_deep_comparison_and_list_concatenation_count_toward_the_cost() -> None:
    deep = [[list(range(100_000))]]
    assert "cost limit exceeded" in attempt("m.all(x, a == b)", m=[0] * 100_000, a=deep, b=deep)
    lists = attempt("m.all(x, size(n + n) > 0)", m=[0] * 100_000, n=[0] * 100_000)
    assert "cost limit exceeded" in lists


def test_string_growth_is_limited_by_cost() -> None:
    text = "[1, 1, 1, 1, 1, 1, 1, 1].map(i, s + s).map(t, t + t + t + t)"
    assert "cost limit exceeded" in attempt(text, s="a" * 1_000_000)
