"""Schema-aware equality: ignores the order of sets and the format of timestamps.

Source: Equal of unstructuredMap, unstructuredMapList and unstructuredSetList in apiserver
pkg/cel/common/valuesunstructured.go.
"""

from collections.abc import Callable
from typing import Any

from .access import READ
from .equality import ITEMS_PER_COST, Spend, equal, has_key
from .errors import EvaluationError
from .escaping import escape
from .types import CelType


def same(kind: CelType, one: Any, other: Any, spend: Spend, *, nested: bool = False) -> bool:
    """Return whether two values are equal, given the first one's type.

    The cost of nested lists and objects is charged here.
    """
    if type(one) is not type(other) or type(one) not in (list, dict):
        if equal(one, other, spend):
            return True
        read = READ.get(kind.kind)
        return read is not None and equal(read(one), read(other), spend)
    if nested:
        spend(len(one) // ITEMS_PER_COST)
    if len(one) != len(other):
        return False
    if kind.kind == "list" and type(one) is list:
        return _same_items(kind, one, other, spend)
    if kind.kind == "object" and type(one) is dict:
        return _same_fields(kind, one, other, spend)
    if kind.kind == "map" and type(one) is dict:
        element_type = kind.parameters[1]
        return all(
            has_key(other, key) and same(element_type, value, other[key], spend, nested=True)
            for key, value in one.items()
        )
    return equal(one, other, spend)


def _same_fields(kind: CelType, one: Any, other: Any, spend: Spend) -> bool:
    """Compare objects; a null field equals an absent one."""
    for key, value in one.items():
        escaped = escape(key)
        field = kind.fields(escaped) if kind.fields and escaped else None
        match = other.get(key)
        if field is None:
            if key in other and not equal(value, match, spend):
                return False
        elif (value is None) != (match is None) or not same(
            field.type, value, match, spend, nested=True
        ):
            return False
    return True


def _same_items(kind: CelType, one: list[Any], other: list[Any], spend: Spend) -> bool:
    element_type = kind.parameters[0]
    if kind.keys is None:
        pairs = zip(one, other, strict=True)
        return all(same(element_type, item, match, spend, nested=True) for item, match in pairs)
    identity = _identity(kind.keys)
    by_identity = {identity(item): item for item in one}
    return len({*map(identity, other)}) == len(by_identity) and all(
        (key := identity(item)) in by_identity
        and same(element_type, by_identity[key], item, spend, nested=True)
        for item in other
    )


def merged(keys: tuple[str, ...], one: list[Any], other: list[Any]) -> list[Any]:
    """Concatenate lists of list-type set or map; an item replaces one with the same keys."""
    identity = _identity(keys)
    by_identity = {identity(item): item for item in one}
    return list((by_identity | {identity(item): item for item in other}).values())


def _identity(keys: tuple[str, ...]) -> Callable[[Any], Any]:
    """Return the function that computes a list item's identity."""
    if not keys:
        return _hashable

    def by_keys(item: Any) -> Any:
        if not isinstance(item, dict):
            raise EvaluationError("no such overload")
        return tuple([_hashable(item.get(key)) for key in keys])

    return by_keys


def _hashable(value: Any) -> Any:
    """Return a hashable key that distinguishes `true` from 1, unlike Python."""
    return (value is True or value is False, value if value.__hash__ else repr(value))
