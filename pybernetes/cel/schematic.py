"""Schema-aware equality: ignores the order of sets and the format of timestamps.

Source: Equal of unstructuredMap, unstructuredMapList and unstructuredSetList in apiserver
pkg/cel/common/valuesunstructured.go.
"""

from collections.abc import Callable
from typing import Any

from .access import CONVERTERS
from .equality import ITEMS_PER_COST, Spend, equal, has_key
from .errors import EvaluationError
from .escaping import escape
from .types import CelType


def same(cel_type: CelType, left: Any, right: Any, spend: Spend, *, nested: bool = False) -> bool:
    """Return whether two values are equal. `cel_type` is the type of `left`.

    `spend` charges the evaluation's cost budget. `nested` is set in recursive calls: only the lists
    and objects inside a value are charged for their length here.
    """
    if type(left) is not type(right) or type(left) not in (list, dict):
        if equal(left, right, spend):
            return True
        convert = CONVERTERS.get(cel_type.kind)
        return convert is not None and equal(convert(left), convert(right), spend)
    if nested:
        spend(len(left) // ITEMS_PER_COST)
    if len(left) != len(right):
        return False
    if cel_type.kind == "list" and type(left) is list:
        return _same_items(cel_type, left, right, spend)
    if cel_type.kind == "object" and type(left) is dict:
        return _same_fields(cel_type, left, right, spend)
    if cel_type.kind == "map" and type(left) is dict:
        element_type = cel_type.parameters[1]  # the parameters are the key and value types
        return all(
            has_key(right, key) and same(element_type, value, right[key], spend, nested=True)
            for key, value in left.items()
        )
    return equal(left, right, spend)


def _same_fields(cel_type: CelType, left: Any, right: Any, spend: Spend) -> bool:
    """Compare objects; a null field equals an absent one."""
    for key, value in left.items():
        escaped = escape(key)
        field = cel_type.fields(escaped) if cel_type.fields and escaped else None
        counterpart = right.get(key)
        if field is None:  # not in the schema, so it is compared only if both objects have it
            if key in right and not equal(value, counterpart, spend):
                return False
            continue
        if (value is None) != (counterpart is None):
            return False
        if not same(field.type, value, counterpart, spend, nested=True):
            return False
    return True


def _same_items(cel_type: CelType, left: list[Any], right: list[Any], spend: Spend) -> bool:
    """Compare lists: in order, or by each item's identity if the list type is set or map."""
    element_type = cel_type.parameters[0]
    if cel_type.keys is None:  # an ordinary list
        pairs = zip(left, right, strict=True)
        return all(
            same(element_type, item, counterpart, spend, nested=True) for item, counterpart in pairs
        )
    identity = _identity_function(cel_type.keys)
    by_identity = {identity(item): item for item in left}
    if len(set(map(identity, right))) != len(by_identity):
        return False
    for item in right:
        key = identity(item)
        if key not in by_identity:
            return False
        if not same(element_type, by_identity[key], item, spend, nested=True):
            return False
    return True


def merged(keys: tuple[str, ...], left: list[Any], right: list[Any]) -> list[Any]:
    """Concatenate lists of list-type set or map; an item replaces one with the same keys."""
    identity = _identity_function(keys)
    by_identity = {identity(item): item for item in left}
    return list((by_identity | {identity(item): item for item in right}).values())


def _identity_function(keys: tuple[str, ...]) -> Callable[[Any], Any]:
    """Return the function that identifies a list item: by its `keys`, or in a set by its value."""
    if not keys:
        return _hashable

    def by_keys(item: Any) -> Any:
        if not isinstance(item, dict):
            raise EvaluationError("no such overload")
        return tuple([_hashable(item.get(key)) for key in keys])

    return by_keys


def _hashable(value: Any) -> Any:
    """Return a dictionary key for a value. Lists and objects are represented by their `repr`.

    The key includes whether the value is a bool, because Python considers True equal to 1.
    """
    return type(value) is bool, value if value.__hash__ else repr(value)
