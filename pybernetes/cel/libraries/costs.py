"""Computes the costs of CEL functions that read or copy their whole first argument.

The `_cost` functions compute a call's actual cost from its result and arguments. Reading one
character costs TRAVERSAL (0.1). `traversal(text, factor)` is `len(text) * factor`, rounded up, and
the factor defaults to TRAVERSAL.

The `_estimate` functions compute the worst case at compile time. `size.most` is the largest size
that an argument can have, and `size.times(factor)` multiplies that size by the factor. `bounded`
caps a cost at the number that stands for "unbounded".

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/cost.go.
"""

from typing import Any, Final

from ..equality import Spend
from ..errors import CostExceeded
from ..overloads import TRAVERSAL, Argument, Estimate, bounded, traversal

COST_MAX: Final = 1_000_000
"""Kubernetes' per-expression limit; a costlier call is rejected before it runs."""


def check_cost(cost: float) -> None:
    """Raise CostExceeded for a cost above the per-expression limit."""
    if cost > COST_MAX:
        raise CostExceeded


def check_length(length: int) -> None:
    """Raise CostExceeded for a string too long to traverse within the limit."""
    check_cost(length * TRAVERSAL)


def meter() -> Spend:
    """Return a function that charges comparison costs, raising CostExceeded at the limit."""
    left = COST_MAX

    def spend(cost: int) -> None:
        nonlocal left
        left -= cost
        if left < 0:
            raise CostExceeded

    return spend


def read_cost(_result: Any, text: str, *_more: Any) -> int:
    """Return the cost of reading a string."""
    return traversal(text)


def read_estimate(text: Argument, *_more: Argument) -> Estimate:
    """Return the worst-case cost of reading a string."""
    return Estimate(text.size.times(TRAVERSAL))


def rewrite_estimate(text: Argument, *_more: Argument) -> Estimate:
    """Return the worst-case cost of building a string of the same length."""
    return Estimate(cost=text.size.times(TRAVERSAL), size=text.size)


def copy_cost(_result: Any, text: str, *_more: Any) -> int:
    """Return the cost of reading a string and writing one of the same length."""
    return traversal(text, 2 * TRAVERSAL)


def write_cost(result: str, *_arguments: Any) -> int:
    """Return the cost of building a string."""
    return traversal(result, 2 * TRAVERSAL)


def scan_cost(_result: Any, items: Any, *_more: Any) -> int:
    """Return the cost of visiting each item of a list, or character of a string."""
    return _deep_traversal(items)


def scan_estimate(items: Argument, *_more: Argument) -> Estimate:
    """Return the worst-case cost of visiting each item of a list, or character of a string."""
    item = items.item
    if item is None:  # the argument is not a list
        return Estimate(items.size.times(TRAVERSAL))
    item_cost = 1 + (item.size.times(TRAVERSAL) if item.type.kind in ("string", "bytes") else 0)
    return Estimate(bounded(items.size.most * item_cost))


def _deep_traversal(value: Any) -> int:
    """Return the cost of traversing a value recursively."""
    match value:
        case str():
            return int((len(value) if value.isascii() else len(value.encode())) * TRAVERSAL)
        case bytes():
            return int(len(value) * TRAVERSAL)
        case list():
            return sum(map(_deep_traversal, value))
        case dict():
            return sum(_deep_traversal(key) + _deep_traversal(item) for key, item in value.items())
        case _:
            return 1
