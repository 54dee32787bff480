"""CEL equality. Unlike in Python, 1 is not equal to true.

Kubernetes' cost of a comparison considers only the sizes of the outermost values. So here each list
and map that is compared, at any depth, is charged as well.
"""

from collections.abc import Callable, Mapping
from math import isnan
from typing import Any, Final

from .values import YEAR_ONE, Duration, Optional, Timestamp, Uint

_NUMBERS: Final = frozenset((int, float, Uint))
_PLAIN: Final = frozenset((str, int, bool, float, bytes, Uint, Timestamp, type(None)))
ITEMS_PER_COST: Final = 4
"""Number of nested items compared per unit of cost."""

Spend = Callable[[int], None]
"""Charges a cost; raises CostExceeded if the budget is exhausted."""


def equal(left: Any, right: Any, spend: Spend) -> bool:
    """Return whether two values are equal, comparing numbers across types."""
    kind = type(left)
    right_kind = type(right)
    if kind is right_kind:
        if kind in _PLAIN:
            return bool(left == right)
        if kind is list:
            spend(len(left) // ITEMS_PER_COST)
            return _same_items(left, right, spend)
    elif kind in _NUMBERS and right_kind in _NUMBERS:
        return bool(left == right)
    if isinstance(left, Mapping):
        spend(len(left) // ITEMS_PER_COST)
        return isinstance(right, Mapping) and _same_entries(left, right, spend)
    if kind is Optional:
        if right_kind is not Optional or left.present != right.present:
            return False
        return not left.present or equal(left.value, right.value, spend)
    return right_kind is kind and bool(left == right)


def _same_items(left: list[Any], right: list[Any], spend: Spend) -> bool:
    if len(left) != len(right):
        return False
    return all(
        equal(item, counterpart, spend) for item, counterpart in zip(left, right, strict=True)
    )


def _same_entries(left: Mapping[Any, Any], right: Mapping[Any, Any], spend: Spend) -> bool:
    if len(left) != len(right):
        return False
    return all(has_key(right, key) and equal(left[key], right[key], spend) for key in left)


def contains(items: list[Any], value: Any, spend: Spend) -> bool:
    """Return whether a value is in a list."""
    return any(equal(item, value, spend) for item in items)


def has_key(entries: Mapping[Any, Any], key: Any) -> bool:
    """Return whether a map has a key, distinguishing `true` from 1 unlike Python."""
    if type(key) is str:
        return key in entries
    if type(key) is float and (isnan(key) or not key.is_integer()):
        return False
    if key not in entries:
        return False
    # Only 0 and 1 are ambiguous, because Python takes them for the same keys as False and True. For
    # these, the stored key must be a bool exactly if the wanted one is.
    if key not in (0, 1):
        return True
    return any(
        entry_key == key and (type(entry_key) is bool) == (type(key) is bool)
        for entry_key in entries
    )


def is_zero(value: Any) -> bool:
    """Return whether a value is its type's zero value: 0, "", [], null."""
    if type(value) is Optional:
        return not value.present
    if type(value) is Timestamp:
        return value.nanoseconds == YEAR_ONE
    return not (value.nanoseconds if type(value) is Duration else value)
