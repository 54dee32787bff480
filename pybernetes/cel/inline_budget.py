"""A cost budget for CEL on the event loop; costlier expressions are rerun in a thread.

An event loop calls `begin()` before it evaluates, and `end()` afterwards. It leaves what raised
`InlineBudgetExceeded` to a thread, which has time.
"""

from collections.abc import Mapping
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

from .errors import CostExceeded

if TYPE_CHECKING:
    from .environment import Program  # the compiler is loaded only when it is needed

INLINE_COST_MAX: Final = 50_000
"""What may be spent while others wait: some milliseconds."""

_left: ContextVar[list[int] | None] = ContextVar("cel_cost_left", default=None)


class InlineBudgetExceeded(Exception):
    """What was to be evaluated takes long."""


def begin() -> None:
    """Let what this task evaluates end early from now on."""
    _left.set([INLINE_COST_MAX])


def end() -> None:
    """Let what this task evaluates take its time again."""
    _left.set(None)


def evaluate(program: "Program", values: Mapping[str, Any], budget: int) -> tuple[Any, int]:
    """Do as `Program.evaluate` does; raise InlineBudgetExceeded if others would wait for long."""
    left = _left.get()
    if left is None:
        return program.evaluate(values, budget)
    try:
        value, cost = program.evaluate(values, min(budget, left[0]))
    except CostExceeded:
        if left[0] < budget:
            raise InlineBudgetExceeded from None
        raise
    left[0] -= cost
    return value, cost
