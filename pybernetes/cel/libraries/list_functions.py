"""The CEL list libraries: `self.ports.isSorted()`, `self.names.distinct()`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/lists.go, and cel-go,
ext/lists.go, version 3.
"""

from collections.abc import Callable
from itertools import pairwise
from typing import Any, Final

from ..equality import contains, equal
from ..errors import EvaluationError
from ..overloads import UNBOUNDED, Argument, Estimate, Library, Overload, Size, bounded
from ..types import (
    BOOL,
    BYTES,
    DOUBLE,
    DURATION,
    DYN,
    INT,
    STRING,
    TIMESTAMP,
    UINT,
    CelType,
    list_of,
    parameter,
)
from ..values import Duration, Timestamp, Uint
from . import costs

_COMPARABLE: Final = (INT, UINT, DOUBLE, BOOL, DURATION, TIMESTAMP, STRING, BYTES)
_INT_MIN = -(1 << 63)
_INT_MAX = (1 << 63) - 1
_CALL_COST: Final = 11
"""The base cost of a call that builds a list."""


def is_sorted(items: list[Any]) -> bool:
    """Return whether no item is greater than the next."""
    return not any(_key(before) > _key(after) for before, after in pairwise(items))


def greatest(items: list[Any]) -> Any:
    """Return the greatest item."""
    if not items:
        raise EvaluationError("max called on empty list")
    return max(items, key=_key)


def least(items: list[Any]) -> Any:
    """Return the least item."""
    if not items:
        raise EvaluationError("min called on empty list")
    return min(items, key=_key)


def total(items: list[int]) -> int:
    """Return the sum of integers."""
    result = sum(items)
    if not _INT_MIN <= result <= _INT_MAX:
        raise EvaluationError("integer overflow")
    return result


def total_unsigned(items: list[Uint]) -> Uint:
    """Return the sum of unsigned integers."""
    result = sum(items)
    if result > UNBOUNDED:
        raise EvaluationError("unsigned integer overflow")
    return Uint(result)


def total_duration(items: list[Duration]) -> Duration:
    """Return the sum of durations."""
    total_ns = sum(item.nanoseconds for item in items)
    if not _INT_MIN <= total_ns <= _INT_MAX:
        raise EvaluationError("integer overflow")
    return Duration(total_ns)


def index_of(items: list[Any], value: Any) -> int:
    """Return the position of the first item that is equal, or -1."""
    spend = costs.meter()
    return next((index for index, item in enumerate(items) if equal(item, value, spend)), -1)


def last_index_of(items: list[Any], value: Any) -> int:
    """Return the position of the last item that is equal, or -1."""
    reverse_index = index_of(items[::-1], value)
    return reverse_index if reverse_index < 0 else len(items) - 1 - reverse_index


def slice_of(items: list[Any], start: int, end: int) -> list[Any]:
    """Return the slice from `start` up to `end`."""
    call = f"cannot slice({start}, {end})"
    if start < 0 or end < 0:
        raise EvaluationError(f"{call}, negative indexes not supported")
    if start > end:
        raise EvaluationError(f"{call}, start index must be less than or equal to end index")
    if end > len(items):
        raise EvaluationError(f"{call}, list is length {len(items)}")
    return items[start:end]


def flatten(items: list[Any], depth: int = 1) -> list[Any]:
    """Flatten nested lists up to `depth` levels."""
    if depth < 0:
        raise EvaluationError("level must be non-negative")
    flattened: list[Any] = []
    for item in items:
        if isinstance(item, list) and depth > 0:
            flattened += flatten(item, depth - 1)
        else:
            flattened.append(item)
    return flattened


def range_of(end: int) -> list[int]:
    """Return the integers from 0 up to `end`, exclusive."""
    costs.check_cost(end)
    return list(range(end))


def distinct(items: list[Any]) -> list[Any]:
    """Return the items without duplicates."""
    costs.check_cost(len(items) ** 2)
    unique_items: list[Any] = []
    spend = costs.meter()
    for item in items:
        if not contains(unique_items, item, spend):
            unique_items.append(item)
    return unique_items


def ordered(items: list[Any], keys: list[Any]) -> list[Any]:
    """Return items in the order of their keys."""
    if not keys:
        return items
    if isinstance(keys[0], list | dict) or keys[0] is None:
        raise EvaluationError("list elements must be comparable")
    if any(type(key) is not type(keys[0]) for key in keys):
        raise EvaluationError("list elements must have the same type")
    order = sorted(range(len(keys)), key=lambda index: _key(keys[index]))
    return [items[index] for index in order]


def _key(value: Any) -> Any:
    return value.nanoseconds if isinstance(value, Duration | Timestamp) else value


def _estimated(factor: float, size: Size) -> Estimate:
    return Estimate(bounded(size.times(factor) + _CALL_COST), size)


def _fixed(size: int) -> Size:
    return Size(size, size)


def _literal(argument: Argument, default: int) -> int:
    literal = argument.literal
    return default if not isinstance(literal, int) or isinstance(literal, bool) else max(literal, 0)


def _estimated_slice(items: Argument, start: Argument, end: Argument) -> Estimate:
    length = _literal(end, items.size.most) - _literal(start, 0)
    return _estimated(1, _fixed(length if length >= 0 else UNBOUNDED))


def _estimated_flat(items: Argument, *depth: Argument) -> Estimate:
    return _estimated(_literal(depth[0], UNBOUNDED) if depth else 1, items.size)


def _flat_cost(_result: Any, items: list[Any], depth: int = 1) -> int:
    return len(items) * depth + _CALL_COST


def _result_cost(result: list[Any], *_arguments: Any) -> int:
    return len(result) + _CALL_COST


def _pairs(factor: float) -> Callable[[Any, list[Any]], int]:
    return lambda _result, items: int(len(items) ** 2 * factor) + _CALL_COST


def _factor(type_: CelType) -> float:
    return 2.1 if type_ in (STRING, BYTES) else 2.0


def _distinct_cost(_result: Any, items: list[Any]) -> int:
    is_text = bool(items) and isinstance(items[0], str | bytes)
    return _pairs(2.1 if is_text else 2.0)(None, items)


def _estimated_pairs(factor: float) -> Callable[[Argument], Estimate]:
    return lambda items: _estimated(factor, items.size.product(items.size))


def _by_type(type_: CelType) -> tuple[Overload, ...]:
    items = list_of(type_)
    factor = _factor(type_)
    read = (costs.comparing, costs.estimated_comparing)
    sorting = _pairs(factor)
    estimate = _estimated_pairs(factor)
    return (
        Overload("isSorted", (items,), BOOL, is_sorted, True, *read),
        Overload("max", (items,), type_, greatest, True, *read),
        Overload("min", (items,), type_, least, True, *read),
        Overload(
            "sort", (items,), items, lambda found: ordered(found, found), True, sorting, estimate
        ),
        Overload(
            "@sortByAssociatedKeys",
            (_ANY, items),
            _ANY,
            ordered,
            True,
            lambda _result, _items, keys: sorting(None, keys),
            lambda _items, keys: estimate(keys),
        ),
    )


def _sum(type_: CelType, function: Callable[..., Any]) -> Overload:
    read = (costs.comparing, costs.estimated_comparing)
    return Overload("sum", (list_of(type_),), type_, function, True, *read)


_ITEM: Final = parameter("T")
_ANY: Final = list_of(_ITEM)

LISTS: Final = Library(
    (
        *(overload for type_ in _COMPARABLE for overload in _by_type(type_)),
        _sum(INT, total),
        _sum(UINT, total_unsigned),
        _sum(DOUBLE, lambda items: float(sum(items))),
        _sum(DURATION, total_duration),
        *(
            Overload(
                name,
                (_ANY, _ITEM),
                INT,
                function,
                True,
                costs.comparing,
                costs.estimated_comparing,
            )
            for name, function in (("indexOf", index_of), ("lastIndexOf", last_index_of))
        ),
        Overload("slice", (_ANY, INT, INT), _ANY, slice_of, True, _result_cost, _estimated_slice),
        Overload("flatten", (list_of(_ANY),), _ANY, flatten, True, _flat_cost, _estimated_flat),
        Overload(
            "flatten", (list_of(DYN), INT), list_of(DYN), flatten, True, _flat_cost, _estimated_flat
        ),
        Overload(
            "reverse",
            (_ANY,),
            _ANY,
            lambda items: items[::-1],
            True,
            _result_cost,
            lambda items: _estimated(1, items.size),
        ),
        Overload("distinct", (_ANY,), _ANY, distinct, True, _distinct_cost, _estimated_pairs(2.0)),
        Overload(
            "lists.range",
            (INT,),
            list_of(INT),
            range_of,
            False,
            _result_cost,
            lambda end: _estimated(1, _fixed(_literal(end, UNBOUNDED))),
        ),
    )
)
