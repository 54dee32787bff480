"""The CEL sets library, which works on lists: `sets.contains(self.allowed, self.used)`.

Source: cel-go, ext/sets.go.
"""

from collections.abc import Callable
from typing import Any, Final

from .. import equality
from ..overloads import Argument, Estimate, Library, Overload, bounded
from ..types import BOOL, list_of, parameter
from . import costs

_ANY_LIST: Final = list_of(parameter("T"))


def contains(items: list[Any], others: list[Any]) -> bool:
    """Return whether a list contains every item of another."""
    costs.check_cost(len(items) * len(others))
    spend = costs.meter()
    return all(equality.contains(items, other, spend) for other in others)


def equivalent(items: list[Any], others: list[Any]) -> bool:
    """Return whether two lists have the same items, ignoring order and duplicates."""
    return contains(items, others) and contains(others, items)


def intersects(items: list[Any], others: list[Any]) -> bool:
    """Return whether two lists have an item in common."""
    costs.check_cost(len(items) * len(others))
    spend = costs.meter()
    return any(equality.contains(others, item, spend) for item in items)


def _set_function(name: str, function: Callable[..., bool], passes: int = 1) -> Overload:
    """Declare a function of two lists, whose cost is `passes` comparisons per pair of items."""

    def cost(_result: bool, items: list[Any], others: list[Any]) -> int:
        return len(items) * len(others) * passes + 1

    def estimate(items: Argument, others: Argument) -> Estimate:
        pairs_max = items.size.product(others.size).most
        return Estimate(bounded(pairs_max * passes + 1))

    return Overload(name, (_ANY_LIST, _ANY_LIST), BOOL, function, cost=cost, estimate=estimate)


SETS: Final = Library(
    (
        _set_function("sets.contains", contains),
        _set_function("sets.equivalent", equivalent, passes=2),
        _set_function("sets.intersects", intersects),
    )
)
