"""A cost budget for CEL on the event loop; costlier expressions are rerun in a thread.

Code on the event loop calls `begin()` before evaluating and `end()` afterwards. On
`InlineBudgetExceeded` it repeats the work in a thread, where this budget does not apply.
"""

from collections.abc import Mapping
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

from .errors import CostExceeded

if TYPE_CHECKING:
    from .environment import Program  # the compiler is loaded only when it is needed

INLINE_COST_MAX: Final = 50_000
"""Maximum cost on the event loop: a few milliseconds."""


class _Budget:
    """The cost that a task may still spend on the event loop."""

    def __init__(self) -> None:
        self.remaining = INLINE_COST_MAX


_inline_budget: ContextVar[_Budget | None] = ContextVar("cel_cost_left", default=None)


class InlineBudgetExceeded(Exception):
    """The evaluation is too expensive for the event loop."""


def begin() -> None:
    """Apply the inline budget to this task's evaluations."""
    _inline_budget.set(_Budget())


def end() -> None:
    """Remove the inline budget from this task."""
    _inline_budget.set(None)


def evaluate(program: "Program", values: Mapping[str, Any], budget: int) -> tuple[Any, int]:
    """Evaluate a program within `budget`, the caller's own cost limit; return its value and cost.

    Raises CostExceeded if `budget` runs out, or InlineBudgetExceeded if the inline budget does
    first.
    """
    inline = _inline_budget.get()
    if inline is None:
        return program.evaluate(values, budget)
    try:
        value, cost = program.evaluate(values, min(budget, inline.remaining))
    except CostExceeded:
        if inline.remaining < budget:
            raise InlineBudgetExceeded from None
        raise
    inline.remaining -= cost
    return value, cost
