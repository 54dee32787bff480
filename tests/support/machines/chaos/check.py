"""The observations of a run, and its checks: pure functions from observations to violations."""

from collections.abc import Callable, Iterator
from dataclasses import field, replace

from pybernetes.primitives.dataclass import dataclass
from pybernetes.testing import linearizability
from pybernetes.testing.linearizability import (
    CompareAndSet,
    Operation,
    Read,
    Register,
    RegisterAnswer,
    RegisterRequest,
    Verdict,
)
from tests.support.chaos import check
from tests.support.chaos.history import History, State

RegisterOperation = Operation[RegisterRequest, RegisterAnswer]
LINEARIZABILITY = "linearizability"


@dataclass(slots=True)
class Observed:
    """The observations of one run."""

    history: History = field(default_factory=History)
    registers: dict[str, list[RegisterOperation]] = field(default_factory=dict)
    """The successful reads and writes, and the writes of unknown outcome, keyed by ConfigMap."""
    states: dict[str, State] = field(default_factory=dict)
    """The cluster state after the last fault as each API server reports it, keyed by machine."""


def registers_are_linearizable(observed: Observed) -> Iterator[str]:
    """Check that each register's operations are linearizable, without relying on
    resourceVersions.
    """
    for name, operations in sorted(observed.registers.items()):
        result = linearizability.check(_without_unseen_writes(operations), Register())
        if result.verdict != Verdict.LINEARIZABLE:
            explained = set(result.order)
            rest = (each for each in operations if each not in explained)
            stuck = min(rest, key=lambda each: each.returned)
            yield f"ConfigMap {name}: {result.verdict.value}; no order explains {stuck}"


def _without_unseen_writes(operations: list[RegisterOperation]) -> list[RegisterOperation]:
    """Drop writes of unknown outcome whose value was never observed: each would double the
    search.
    """
    observed_values = {each.answer[0] for each in operations if isinstance(each.answer, tuple)}
    observed_values |= {
        x.request.expected for x in operations if isinstance(x.request, CompareAndSet)
    }
    return [
        each
        for each in operations
        if isinstance(each.request, Read)
        or each.answer is not None
        or each.request.value in observed_values
    ]


def _on_each_server(
    checker: Callable[[History], Iterator[str]],
) -> Callable[[Observed], Iterator[str]]:
    def on_each(observed: Observed) -> Iterator[str]:
        for name, state in observed.states.items():
            yield from (f"{name}: {x}" for x in checker(replace(observed.history, last=state)))

    return on_each


CHECKERS: dict[str, Callable[[Observed], Iterator[str]]] = {
    "I1": _on_each_server(check.acknowledged_writes_stay),
    "I2": lambda observed: check.watches_are_complete(observed.history),
    "I6": lambda observed: check.ordinals_run_once(observed.history),
    "I8": _on_each_server(check.everything_converges),
    LINEARIZABILITY: registers_are_linearizable,
}


def violations(observed: Observed) -> dict[str, list[str]]:
    """Return the violations of each check that has any."""
    by_invariant = {name: list(checker(observed)) for name, checker in CHECKERS.items()}
    return {name: texts for name, texts in by_invariant.items() if texts}
