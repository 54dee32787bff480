"""Computes the costs of CEL functions that read or copy their whole first argument.

The `_cost` functions compute a call's actual cost, and the `_estimate` functions its worst case.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/cost.go.
"""

from typing import Any, Final

from ..equality import Spend
from ..errors import CostExceeded
from ..overloads import COST_PER_CHARACTER, Argument, Estimate, bounded, traversal_cost

COST_MAX: Final = 1_000_000
"""Kubernetes' per-expression limit; a costlier call is rejected before it runs."""


def check_cost(cost: float) -> None:
    """Raise CostExceeded for a cost above the per-expression limit."""
    if cost > COST_MAX:
        raise CostExceeded


def check_length(length: int) -> None:
    """Raise CostExceeded for a string too long to traverse within the limit."""
    check_cost(length * COST_PER_CHARACTER)


def meter() -> Spend:
    """Return a function that charges comparison costs, raising CostExceeded at the limit."""
    remaining = COST_MAX

    def spend(cost: int) -> None:
        nonlocal remaining
        remaining -= cost
        if remaining < 0:
            raise CostExceeded

    return spend


def read_cost(_result: Any, text: str, *_more: Any) -> int:
    """Return the cost of reading a string."""
    return traversal_cost(text)


def read_estimate(text: Argument, *_more: Argument) -> Estimate:
    """Return the worst-case cost of reading a string."""
    return Estimate(text.size.worst_cost(COST_PER_CHARACTER))


def rewrite_estimate(text: Argument, *_more: Argument) -> Estimate:
    """Return the worst-case cost of building a string of the same length."""
    return Estimate(cost=text.size.worst_cost(COST_PER_CHARACTER), size=text.size)


def copy_cost(_result: Any, text: str, *_more: Any) -> int:
    """Return the cost of reading a string and writing one of the same length."""
    return traversal_cost(text, 2 * COST_PER_CHARACTER)


def write_cost(result: str, *_arguments: Any) -> int:
    """Return the cost of building a string."""
    return traversal_cost(result, 2 * COST_PER_CHARACTER)


def scan_cost(_result: Any, items: Any, *_more: Any) -> int:
    """Return the cost of visiting each item of a list, or character of a string."""
    return _deep_traversal(items)


def scan_estimate(items: Argument, *_more: Argument) -> Estimate:
    """Return the worst-case cost of visiting each item of a list, or character of a string."""
    item = items.item
    if item is None:  # the argument is not a list
        return Estimate(items.size.worst_cost(COST_PER_CHARACTER))
    item_cost = 1 + (
        item.size.worst_cost(COST_PER_CHARACTER) if item.type.kind in ("string", "bytes") else 0
    )
    return Estimate(bounded(items.size.most * item_cost))


def _deep_traversal(value: Any) -> int:
    """Return the cost of traversing a value recursively."""
    match value:
        case str():
            return int(
                (len(value) if value.isascii() else len(value.encode())) * COST_PER_CHARACTER
            )
        case bytes():
            return int(len(value) * COST_PER_CHARACTER)
        case list():
            return sum(map(_deep_traversal, value))
        case dict():
            return sum(_deep_traversal(key) + _deep_traversal(item) for key, item in value.items())
        case _:
            return 1
