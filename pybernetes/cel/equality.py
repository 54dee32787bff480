"""CEL equality. Unlike in Python, 1 is not equal to true.

Nested lists and maps are compared element by element and charged for it, because Kubernetes' cost
of a comparison considers only the outermost sizes.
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


def equal(one: Any, other: Any, spend: Spend) -> bool:
    """Return whether two values are equal, comparing numbers across types."""
    kind = type(one)
    kind_of_other = type(other)
    if kind is kind_of_other:
        if kind in _PLAIN:
            return bool(one == other)
        if kind is list:
            spend(len(one) // ITEMS_PER_COST)
            return _same_items(one, other, spend)
    elif kind in _NUMBERS and kind_of_other in _NUMBERS:
        return bool(one == other)
    if isinstance(one, Mapping):
        spend(len(one) // ITEMS_PER_COST)
        return isinstance(other, Mapping) and _same_entries(one, other, spend)
    if kind is Optional:
        if kind_of_other is not Optional or one.present != other.present:
            return False
        return not one.present or equal(one.value, other.value, spend)
    return kind_of_other is kind and bool(one == other)


def _same_items(one: list[Any], other: list[Any], spend: Spend) -> bool:
    if len(one) != len(other):
        return False
    return all(equal(item, match, spend) for item, match in zip(one, other, strict=True))


def _same_entries(one: Mapping[Any, Any], other: Mapping[Any, Any], spend: Spend) -> bool:
    if len(one) != len(other):
        return False
    return all(has_key(other, key) and equal(one[key], other[key], spend) for key in one)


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
