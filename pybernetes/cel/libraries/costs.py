"""Costs of functions that traverse or copy their whole first argument.

`cost` functions get the result and the arguments, `estimate` functions what is known of these.
Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/cost.go.
"""

from typing import Any, Final

from ..equality import Spend
from ..errors import CostExceeded
from ..overloads import TRAVERSAL, Argument, Estimate, bounded, traversal

COST_MAX: Final = 1_000_000
"""What costs more is refused before it begins: no expression of Kubernetes may."""


def affordable(cost: float) -> None:
    """Refuse what costs more than any expression may."""
    if cost > COST_MAX:
        raise CostExceeded


def checked(length: int) -> None:
    """Refuse to make a string that would cost too much to read."""
    affordable(length * TRAVERSAL)


def meter() -> Spend:
    """Return what takes the cost of comparisons, and refuses them when it is too much."""
    left = COST_MAX

    def spend(cost: int) -> None:
        nonlocal left
        left -= cost
        if left < 0:
            raise CostExceeded

    return spend


def reading(_result: Any, text: str, *_more: Any) -> int:
    """Return the cost of reading a string."""
    return traversal(text)


def estimated_reading(text: Argument, *_more: Argument) -> Estimate:
    """Return the highest cost of reading a string."""
    return Estimate(text.size.times(TRAVERSAL))


def estimated_rewriting(text: Argument, *_more: Argument) -> Estimate:
    """Return the highest cost of making a string of the same length."""
    return Estimate(text.size.times(TRAVERSAL), text.size)


def copying(_result: Any, text: str, *_more: Any) -> int:
    """Return the cost of reading a string, and of writing as much."""
    return traversal(text, 2 * TRAVERSAL)


def writing(result: str, *_arguments: Any) -> int:
    """Return the cost of putting a string together."""
    return traversal(result, 2 * TRAVERSAL)


def comparing(_result: Any, items: Any, *_more: Any) -> int:
    """Return the cost of looking at each item of a list, or character of a string."""
    return _through(items)


def estimated_comparing(items: Argument, *_more: Argument) -> Estimate:
    """Return the highest cost of looking at each item of a list, or character of a string."""
    item = items.item
    if item is None:
        return Estimate(items.size.times(TRAVERSAL))
    each = 1 + (item.size.times(TRAVERSAL) if item.type.kind in ("string", "bytes") else 0)
    return Estimate(bounded(items.size.most * each))


def _through(value: Any) -> int:
    """Return the cost of reading a value with all that is in it."""
    match value:
        case str():
            return int((len(value) if value.isascii() else len(value.encode())) * TRAVERSAL)
        case bytes():
            return int(len(value) * TRAVERSAL)
        case list():
            return sum(map(_through, value))
        case dict():
            return sum(_through(key) + _through(item) for key, item in value.items())
        case _:
            return 1
