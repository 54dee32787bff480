"""Correlates the parts of an updated custom resource with those of the stored one.

Ratcheting needs this to tell which values an update leaves unchanged. Fields are correlated by
name. List items can only be correlated in a "map list" (`x-kubernetes-list-type: map`), by their
keys.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/common, equality.go and maplist.go.
"""

from collections.abc import Callable, Sequence
from typing import Any

from pybernetes.machinery.resource import Json

from .json_types import is_identical


def is_unchanged(schema: Json, new: Any, old: Any, steps: Sequence[str | int]) -> bool:
    """Return whether an update left a part of an object unchanged.

    `steps` is the path to it: field names and list indexes. If the old object has no counterpart,
    the nearest enclosing value that has one is compared.
    """
    if steps and steps[0] in ("apiVersion", "kind"):
        return False  # other versions are converted before they are compared
    for step in steps:
        if isinstance(step, str):
            child_schema = _field_schema(schema, step)
            old_child = old.get(step) if old.__class__ is dict else None
        else:
            child_schema = schema.get("items")
            old_child = None
            if old.__class__ is list and (find := item_finder(schema, old)) is not None:
                old_child = find(new[step])
        if child_schema is None or old_child is None:
            break
        schema = child_schema
        new = new[step]
        old = old_child
    return is_same(schema, new, old)


def item_finder(schema: Json, items: list[Any]) -> Callable[[Any], Any] | None:
    """Return a function that finds an item by its list-map keys, or None if this is no map list."""
    keys = schema.get("x-kubernetes-list-map-keys")
    if schema.get("x-kubernetes-list-type") != "map" or not keys:
        return None
    index: dict[Any, Any] = {}
    for item in items:
        if (item_key := _item_key(keys, item)) is not None:
            index.setdefault(item_key, item)
    return lambda item: index.get(_item_key(keys, item))


def is_same(schema: Json, new: Any, old: Any) -> bool:
    """Return whether two values are equal, ignoring the order of map lists."""
    if is_identical(new, old):
        return True
    if new.__class__ is not old.__class__ or new.__class__ not in (dict, list):
        return False
    if len(new) != len(old):
        return False
    if new.__class__ is dict:
        return all(
            name in old and is_same(_field_schema(schema, name) or {}, part, old[name])
            for name, part in new.items()
        )
    find = item_finder(schema, old)
    if find is None:
        return False
    for item in new:
        old_item = find(item)
        if old_item is None or not is_same(schema["items"], item, old_item):
            return False
    return True


def _item_key(keys: list[str], item: Any) -> tuple[tuple[type, Any], ...] | None:
    """Return the values of an item's keys, or None if one is missing or is not a scalar.

    Each value comes with its type, because Python considers `1` and `True` equal.
    """
    if item.__class__ is not dict or not all(key in item for key in keys):
        return None
    key_values = tuple((item[key].__class__, item[key]) for key in keys)
    return key_values if all(type_ in (bool, int, float, str) for type_, _ in key_values) else None


def _field_schema(schema: Json, name: str) -> Json | None:
    child = (schema.get("properties") or {}).get(name) or schema.get("additionalProperties")
    return child if isinstance(child, dict) else None
