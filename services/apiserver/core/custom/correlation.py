"""Validation ratcheting: correlates parts of a new object with the old one to find changes.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/common, equality.go and maplist.go.
"""

from collections.abc import Callable, Sequence
from typing import Any

from pybernetes.machinery.resource import Json

from .json_types import same


def is_unchanged(schema: Json, new: Any, old: Any, steps: Sequence[str | int]) -> bool:
    """Return whether an update left a part of an object unchanged.

    `steps` is the path to it: field names and list indexes. If the old object has no counterpart,
    the nearest enclosing value that has one is compared.
    """
    if steps and steps[0] in ("apiVersion", "kind"):
        return False  # other versions are converted before they are compared
    for step in steps:
        if isinstance(step, str):
            child = _member(schema, step)
            before = old.get(step) if old.__class__ is dict else None
        else:
            child = schema.get("items")
            before = None
            if old.__class__ is list and (find := by_keys(schema, old)) is not None:
                before = find(new[step])
        if child is None or before is None:
            break
        schema = child
        new = new[step]
        old = before
    return is_same(schema, new, old)


def by_keys(schema: Json, items: list[Any]) -> Callable[[Any], Any] | None:
    """Return a function that finds an item by its list-map keys, or None if this is no map list."""
    keys = schema.get("x-kubernetes-list-map-keys")
    if schema.get("x-kubernetes-list-type") != "map" or not keys:
        return None
    index: dict[Any, Any] = {}
    for item in items:
        if (item_key := _key(keys, item)) is not None:
            index.setdefault(item_key, item)
    return lambda item: index.get(_key(keys, item))


def is_same(schema: Json, new: Any, old: Any) -> bool:
    """Return whether two values are equal, ignoring the order of map lists."""
    if same(new, old):
        return True
    if new.__class__ is not old.__class__ or new.__class__ not in (dict, list):
        return False
    if len(new) != len(old):
        return False
    if new.__class__ is dict:
        return all(
            name in old and is_same(_member(schema, name) or {}, part, old[name])
            for name, part in new.items()
        )
    find = by_keys(schema, old)
    return find is not None and all(
        (old_item := find(item)) is not None and is_same(schema["items"], item, old_item)
        for item in new
    )


def _key(keys: list[str], item: Any) -> tuple[tuple[type, Any], ...] | None:
    """Return the values of an item's keys, with their types: `1` is not `true`."""
    if item.__class__ is not dict or not all(key in item for key in keys):
        return None
    key_values = tuple((item[key].__class__, item[key]) for key in keys)
    return key_values if all(type_ in (bool, int, float, str) for type_, _ in key_values) else None


def _member(schema: Json, name: str) -> Json | None:
    child = (schema.get("properties") or {}).get(name) or schema.get("additionalProperties")
    return child if isinstance(child, dict) else None
