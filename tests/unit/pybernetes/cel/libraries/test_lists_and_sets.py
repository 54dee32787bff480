from typing import Any

import pytest

from pybernetes.cel.errors import CostExceeded, EvaluationError
from pybernetes.cel.libraries import list_functions as lists
from pybernetes.cel.libraries import sets
from pybernetes.cel.values import Duration


@pytest.mark.parametrize(
    ("items", "is_sorted"),
    [([], True), ([1], True), ([1, 2, 2], True), ([2.0, 1.0], False), (["a", "b"], True)],
)
def test_is_sorted_detects_order(items: list[Any], is_sorted: bool) -> None:
    assert lists.is_sorted(items) is is_sorted


def test_sum_min_and_max_of_lists() -> None:
    assert lists.total([1, 3]) == 4
    assert lists.total_duration([Duration(60), Duration(1)]) == Duration(61)
    assert lists.greatest([Duration(1), Duration(3)]) == Duration(3)
    assert lists.least(["b", "a"]) == "a"
    with pytest.raises(EvaluationError, match="min called on empty list"):
        lists.least([])
    with pytest.raises(EvaluationError, match="integer overflow"):
        lists.total([2**62, 2**62])


def test_list_lookup_uses_value_equality() -> None:
    assert lists.index_of([1, 2, 2.0], 2) == 1
    assert lists.last_index_of([1, 2, 2.0, 3], 2) == 2
    assert lists.index_of([1], True) == -1
    assert lists.index_of([{"a": [1]}], {"a": [1.0]}) == 0


def test_slice_flatten_distinct_sort_and_range() -> None:
    assert lists.slice_of([1, 2, 3, 4], 1, 3) == [2, 3]
    assert lists.flatten([1, [2, [3]]]) == [1, 2, [3]]
    assert lists.flatten([1, [2, [3, [4]]]], 2) == [1, 2, 3, [4]]
    assert lists.distinct([1, 2, 1.0, "a", "a"]) == [1, 2, "a"]
    assert lists.ordered(["foo", "bar", "baz"], [3, 1, 2]) == ["bar", "baz", "foo"]
    assert lists.range_of(3) == [0, 1, 2]


def test_invalid_slice_sort_or_range_is_an_error() -> None:
    with pytest.raises(EvaluationError, match=r"cannot slice\(1, 9\), list is length 2"):
        lists.slice_of([1, 2], 1, 9)
    with pytest.raises(EvaluationError, match="must have the same type"):
        lists.ordered([1, "a"], [1, "a"])
    with pytest.raises(CostExceeded):
        lists.range_of(2**40)


def test_set_functions_ignore_order_and_duplicates() -> None:
    assert sets.contains([1, 2.0], [2, 1, 1])
    assert not sets.contains([], [1])
    assert sets.equivalent([1], [1, 1])
    assert not sets.equivalent([1], [1, 2])
    assert sets.intersects([[1], [2, 3]], [[1, 2], [2, 3.0]])
    assert not sets.intersects([1], [])
