import threading

import pytest

from pybernetes.cel import inline_budget
from pybernetes.cel.environment import Environment
from pybernetes.cel.errors import CostExceeded
from pybernetes.cel.types import INT, list_of
from pybernetes.services.apiserver.writing.decision_runner import run_decision

_PAIRS = Environment({"items": list_of(INT)}).compile("items.all(x, items.all(y, x + y >= 0))")


async def test_expensive_decision_is_rerun_in_a_thread() -> None:
    threads: list[int] = []

    def decide(count: int) -> object:
        threads.append(threading.get_ident())
        return inline_budget.evaluate(_PAIRS, {"items": list(range(count))}, 1_000_000)[0]

    assert await run_decision(lambda: decide(10))
    assert threads == [threading.get_ident()]
    assert await run_decision(lambda: decide(200))
    assert threads[1] == threading.get_ident()
    assert threads[2] != threading.get_ident()


async def test_inline_budget_covers_all_expressions_of_a_decision() -> None:
    calls: list[None] = []

    def decide() -> None:
        calls.append(None)
        for _ in range(100):
            inline_budget.evaluate(_PAIRS, {"items": list(range(20))}, 1_000_000)

    await run_decision(decide)
    assert len(calls) == 2


async def test_cost_limit_also_applies_in_the_thread() -> None:
    with pytest.raises(CostExceeded):
        await run_decision(
            lambda: inline_budget.evaluate(_PAIRS, {"items": list(range(900))}, 1_000_000)
        )
