"""Compiles CEL's `&&`, `||` and `? :` into closures, for `compiler.py`.

An operand is charged only if it is evaluated. Unlike in Python, an error in one operand of `&&` or
`||` is dropped if another operand decides the result.
"""

from typing import Any, NamedTuple

from .access import Frame, Run
from .loops import EXPRESSION_ERRORS, require_bool


class Operand(NamedTuple):
    """A compiled subexpression and the cost of evaluating it."""

    run: Run
    cost: int


def logic(terms: list[Operand], *, stop_at: bool, is_bool: bool) -> Run:
    """Compile `||`, which stops at `true`, or `&&`, which stops at `false`.

    `is_bool` says that the checker has found all terms to be bool. The caller charges the cost of
    the first term.
    """
    if len(terms) == 2 and is_bool:
        left, right = terms
        return _two_terms(left.run, right.run, right.cost, stop_at=stop_at)
    first, *rest = terms
    charged_terms = (Operand(first.run, cost=0), *rest)
    otherwise = not stop_at

    def run(frame: Frame) -> Any:
        first_error: Exception | None = None
        for term, cost in charged_terms:
            frame[0] -= cost
            try:
                term_value = term(frame)
                if term_value is stop_at:
                    return stop_at
                if term_value is not otherwise:
                    require_bool(term_value)  # raises, as the value is neither True nor False
            except EXPRESSION_ERRORS as error:
                first_error = first_error or error
        if first_error:
            raise first_error
        return otherwise

    return run


def _two_terms(left: Run, right: Run, right_cost: int, *, stop_at: bool) -> Run:
    """Compile the most common case without a loop."""

    def run(frame: Frame) -> Any:
        try:
            if left(frame) is stop_at:
                return stop_at
        except EXPRESSION_ERRORS:
            frame[0] -= right_cost
            if right(frame) is stop_at:
                return stop_at
            raise
        frame[0] -= right_cost
        return right(frame)

    return run


def conditional(
    condition: Run, if_true: Operand, if_false: Operand, *, is_bool: bool
) -> tuple[Run, int]:
    """Compile `a ? b : c`; return its closure and the cost of the cheaper branch.

    The caller charges that cost. The closure charges only what the chosen branch costs beyond it.
    """
    run_condition = condition if is_bool else lambda frame: require_bool(condition(frame))
    run_if_true = if_true.run
    run_if_false = if_false.run
    cheaper_cost = min(if_true.cost, if_false.cost)
    if if_true.cost == if_false.cost:
        return (
            lambda frame: run_if_true(frame) if run_condition(frame) else run_if_false(frame),
            cheaper_cost,
        )
    extra_if_true = if_true.cost - cheaper_cost
    extra_if_false = if_false.cost - cheaper_cost

    def run(frame: Frame) -> Any:
        if run_condition(frame):
            frame[0] -= extra_if_true
            return run_if_true(frame)
        frame[0] -= extra_if_false
        return run_if_false(frame)

    return run, cheaper_cost
