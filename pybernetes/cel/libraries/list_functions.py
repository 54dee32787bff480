"""The CEL list libraries: `self.ports.isSorted()`, `self.names.distinct()`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/lists.go, and cel-go,
ext/lists.go, version 3.
"""

from collections.abc import Callable
from itertools import pairwise
from typing import Any, Final

from ..conversions import int64, uint64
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
_CALL_COST: Final = 11
"""The base cost of a call that builds a list."""
_PAIR_COST: Final = 2.0
_TEXT_PAIR_COST: Final = 2.1
"""`sort` and `distinct` are charged for each pair of items; strings and bytes cost more."""

_ITEM: Final = parameter("T")
_ANY_LIST: Final = list_of(_ITEM)


def is_sorted(items: list[Any]) -> bool:
    """Return whether no item is greater than the next."""
    return not any(_sort_key(before) > _sort_key(after) for before, after in pairwise(items))


def greatest(items: list[Any]) -> Any:
    """Return the greatest item."""
    if not items:
        raise EvaluationError("max called on empty list")
    return max(items, key=_sort_key)


def least(items: list[Any]) -> Any:
    """Return the least item."""
    if not items:
        raise EvaluationError("min called on empty list")
    return min(items, key=_sort_key)


def total(items: list[int]) -> int:
    """Return the sum of integers."""
    return int64(sum(items))


def total_unsigned(items: list[Uint]) -> Uint:
    """Return the sum of unsigned integers."""
    return uint64(sum(items))


def total_duration(items: list[Duration]) -> Duration:
    """Return the sum of durations."""
    return Duration(int64(sum(item.nanoseconds for item in items)))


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
    prefix = f"cannot slice({start}, {end})"
    if start < 0 or end < 0:
        raise EvaluationError(f"{prefix}, negative indexes not supported")
    if start > end:
        raise EvaluationError(f"{prefix}, start index must be less than or equal to end index")
    if end > len(items):
        raise EvaluationError(f"{prefix}, list is length {len(items)}")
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
    order = sorted(range(len(keys)), key=lambda index: _sort_key(keys[index]))
    return [items[index] for index in order]


def _sort_key(value: Any) -> Any:
    return value.nanoseconds if isinstance(value, Duration | Timestamp) else value


def _list_estimate(factor: float, size: Size) -> Estimate:
    """Return the estimate for building a list, at a cost of `factor` for each item."""
    worst_cost = size.worst_cost(factor) + _CALL_COST
    return Estimate(bounded(worst_cost), size)


def _exact_size(size: int) -> Size:
    return Size(size, size)


def _literal_or(argument: Argument, default: int) -> int:
    """Return an argument's value, at least 0, if it is an integer literal; else the default."""
    literal = argument.literal
    is_integer = isinstance(literal, int) and not isinstance(literal, bool)
    return max(literal, 0) if is_integer else default


def _slice_estimate(items: Argument, start: Argument, end: Argument) -> Estimate:
    """Estimate `slice`. A bound that is not a literal counts as the list's start or end."""
    length = _literal_or(end, items.size.most) - _literal_or(start, 0)
    return _list_estimate(1, _exact_size(length if length >= 0 else UNBOUNDED))


def _flatten_estimate(items: Argument, depth: Argument | None = None) -> Estimate:
    levels = 1 if depth is None else _literal_or(depth, UNBOUNDED)
    return _list_estimate(levels, items.size)


def _flatten_cost(_result: Any, items: list[Any], depth: int = 1) -> int:
    return len(items) * depth + _CALL_COST


def _result_cost(result: list[Any], *_arguments: Any) -> int:
    return len(result) + _CALL_COST


def _pairs_cost(items: list[Any], factor: float) -> int:
    return int(len(items) ** 2 * factor) + _CALL_COST


def _distinct_cost(_result: Any, items: list[Any]) -> int:
    is_text = bool(items) and isinstance(items[0], str | bytes)
    return _pairs_cost(items, _TEXT_PAIR_COST if is_text else _PAIR_COST)


def _pairs_estimator(factor: float) -> Callable[[Argument], Estimate]:
    """Return the estimator of a function that costs `factor` for each pair of a list's items."""
    return lambda items: _list_estimate(factor, items.size.product(items.size))


def _scan_overload(
    name: str, parameters: tuple[CelType, ...], result: CelType, function: Callable[..., Any]
) -> Overload:
    """Return a member function that costs one visit of each item."""
    return Overload(
        name,
        parameters,
        result,
        function,
        member=True,
        cost=costs.scan_cost,
        estimate=costs.scan_estimate,
    )


def _ordering_overloads(type_: CelType) -> tuple[Overload, ...]:
    list_type = list_of(type_)
    factor = _TEXT_PAIR_COST if type_ in (STRING, BYTES) else _PAIR_COST
    estimate = _pairs_estimator(factor)
    return (
        _scan_overload("isSorted", (list_type,), BOOL, is_sorted),
        _scan_overload("max", (list_type,), type_, greatest),
        _scan_overload("min", (list_type,), type_, least),
        Overload(
            "sort",
            (list_type,),
            list_type,
            lambda values: ordered(values, keys=values),
            member=True,
            cost=lambda _result, values: _pairs_cost(values, factor),
            estimate=estimate,
        ),
        Overload(
            "@sortByAssociatedKeys",  # the macro `sortBy` expands to this
            (_ANY_LIST, list_type),
            _ANY_LIST,
            ordered,
            member=True,
            cost=lambda _result, _items, keys: _pairs_cost(keys, factor),
            estimate=lambda _items, keys: estimate(keys),
        ),
    )


def _sum_overload(type_: CelType, function: Callable[..., Any]) -> Overload:
    return _scan_overload("sum", (list_of(type_),), type_, function)


LISTS: Final = Library(
    (
        *(overload for type_ in _COMPARABLE for overload in _ordering_overloads(type_)),
        _sum_overload(INT, total),
        _sum_overload(UINT, total_unsigned),
        _sum_overload(DOUBLE, lambda items: float(sum(items))),
        _sum_overload(DURATION, total_duration),
        _scan_overload("indexOf", (_ANY_LIST, _ITEM), INT, index_of),
        _scan_overload("lastIndexOf", (_ANY_LIST, _ITEM), INT, last_index_of),
        Overload(
            "slice",
            (_ANY_LIST, INT, INT),
            _ANY_LIST,
            slice_of,
            member=True,
            cost=_result_cost,
            estimate=_slice_estimate,
        ),
        Overload(
            "flatten",
            (list_of(_ANY_LIST),),
            _ANY_LIST,
            flatten,
            member=True,
            cost=_flatten_cost,
            estimate=_flatten_estimate,
        ),
        Overload(
            "flatten",
            (list_of(DYN), INT),
            list_of(DYN),
            flatten,
            member=True,
            cost=_flatten_cost,
            estimate=_flatten_estimate,
        ),
        Overload(
            "reverse",
            (_ANY_LIST,),
            _ANY_LIST,
            lambda items: items[::-1],
            member=True,
            cost=_result_cost,
            estimate=lambda items: _list_estimate(1, items.size),
        ),
        Overload(
            "distinct",
            (_ANY_LIST,),
            _ANY_LIST,
            distinct,
            member=True,
            cost=_distinct_cost,
            estimate=_pairs_estimator(_PAIR_COST),
        ),
        Overload(
            "lists.range",
            (INT,),
            list_of(INT),
            range_of,
            cost=_result_cost,
            estimate=lambda end: _list_estimate(1, _exact_size(_literal_or(end, UNBOUNDED))),
        ),
    )
)
