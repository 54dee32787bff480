"""Filters and sorts the result of a `Range`, and evaluates a transaction's `Compare`s."""

import operator
from collections.abc import Callable
from operator import attrgetter
from typing import Any

from .command import Compare, CompareResult, CompareTarget, Range, SortOrder, SortTarget
from .key_value import KeyValue


def is_in_key_order(request: Range) -> bool:
    """Return whether a range needs no sorting or filtering, so that its first keys suffice."""
    return (
        request.sort_target is SortTarget.KEY
        and request.sort_order is not SortOrder.DESCEND
        and not (request.min_mod_revision or request.max_mod_revision)
        and not (request.min_create_revision or request.max_create_revision)
    )


def filter_by_revisions(records: list[KeyValue], request: Range) -> list[KeyValue]:
    """Return the records within the bounds on revisions; a bound of 0 is not set."""
    min_mod = request.min_mod_revision
    max_mod = request.max_mod_revision
    min_create = request.min_create_revision
    max_create = request.max_create_revision
    if not (min_mod or max_mod or min_create or max_create):
        return records
    return [
        record
        for record in records
        if record.mod_revision >= min_mod
        and (not max_mod or record.mod_revision <= max_mod)
        and record.create_revision >= min_create
        and (not max_create or record.create_revision <= max_create)
    ]


_SORT_KEYS: dict[SortTarget, Callable[[KeyValue], Any]] = {
    SortTarget.KEY: attrgetter("key"),
    SortTarget.VERSION: attrgetter("version"),
    SortTarget.CREATE: attrgetter("create_revision"),
    SortTarget.MOD: attrgetter("mod_revision"),
    SortTarget.VALUE: attrgetter("value"),
}


def sort_records(records: list[KeyValue], request: Range) -> None:
    """Sort records in place, as a Range asks for. They are in key order to begin with."""
    order = request.sort_order
    if request.sort_target is not SortTarget.KEY and order is SortOrder.NONE:
        order = SortOrder.ASCEND  # as in etcd: other targets default to ascending
    if order is SortOrder.NONE:
        return
    records.sort(key=_SORT_KEYS[request.sort_target], reverse=order is SortOrder.DESCEND)


_COMPARED_FIELDS: dict[CompareTarget, Callable[[KeyValue], int | bytes]] = {
    CompareTarget.VERSION: attrgetter("version"),
    CompareTarget.CREATE: attrgetter("create_revision"),
    CompareTarget.MOD: attrgetter("mod_revision"),
    CompareTarget.VALUE: attrgetter("value"),
    CompareTarget.LEASE: attrgetter("lease"),
}


_OPERATORS: dict[CompareResult, Callable[[Any, Any], bool]] = {
    CompareResult.EQUAL: operator.eq,
    CompareResult.NOT_EQUAL: operator.ne,
    CompareResult.GREATER: operator.gt,
    CompareResult.LESS: operator.lt,
}


def compare(comparison: Compare, record: KeyValue | None) -> bool:
    """Return whether a comparison holds. For a missing key (None), every field counts as 0."""
    actual = 0 if record is None else _COMPARED_FIELDS[comparison.target](record)
    return _OPERATORS[comparison.result](actual, comparison.operand)
