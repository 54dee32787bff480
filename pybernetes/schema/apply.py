"""Server-side apply on JSON trees: list fields, compare, merge and remove fields.

No function modifies its input trees; results share the unchanged parts.

Source: structured-merge-diff typed/{tofieldset,compare,merge,remove}.go.
"""

from typing import Any, Final

from pybernetes.machinery.json_values import equal
from pybernetes.primitives.dataclass import dataclass

from .fieldsets import (
    LEAF,
    SELF,
    Fields,
    is_member,
    member_step,
    node,
    sorted_steps,
    with_sorted_steps,
)
from .nulls import own_nulls
from .shapes import ATOMIC, Shape, members, resolved, steps

_MISSING: Final = object()


class _Duplicates(list[Any]):
    """List items with the same keys, which count as one atomic field."""


def fields_of(shape: Shape, value: Any) -> Fields:
    """Return the field set of a value; a duplicate list item is recorded as a leaf.

    Raises ValueError for a list with items that have no keys.
    """
    result: Fields = {}
    if shape.items is not None:
        for step, item in steps(shape, value):
            is_leaf = shape.items is ATOMIC or step in result
            result[step] = LEAF if is_leaf else node({SELF: LEAF, **fields_of(shape.items, item)})
        return with_sorted_steps(result)
    children = shape.children
    for name in sorted(members(value)):
        part = value[name]
        step, below = children.get(name) or shape.child(name)
        if below.is_open:
            below = resolved(below, part)
        if below is ATOMIC or part is None or part == {}:
            result[step] = LEAF
        elif not shape.names(name):
            result[step] = node({SELF: LEAF, **fields_of(below, part)})
        elif child_fields := fields_of(below, part):
            result[step] = child_fields
    return result


@dataclass(slots=True)
class Differences:
    """The fields that differ between two trees."""

    changed: Fields
    """Added or modified fields."""
    removed: Fields


def compare(shape: Shape, old: Any, new: Any, *, nulls: bool = False) -> Differences:
    """Return the fields in which two values of a granular (non-atomic) shape differ.

    Equal subtrees, which are most of an object, are skipped. So an item without keys, or a non-list
    where a list belongs, raises ValueError only if it changed. With `nulls`, both values are
    compared as if they had Go's nulls.
    """
    changed: Fields = {}
    removed: Fields = {}
    items = shape.items
    children = shape.children
    before = _indexed(shape, old) if items else members(old)
    after = _indexed(shape, new) if items else members(new)
    if nulls and shape.type and (unset := own_nulls(shape.type)):
        before = before if old is None else unset | before
        after = after if new is None else unset | after
    names = {**before, **after}
    for name in sorted_steps(names) if items else sorted(names):
        old_value = before.get(name, _MISSING)
        new_value = after.get(name, _MISSING)
        if old_value is new_value or (old_value is not _MISSING and equal(old_value, new_value)):
            continue
        step, below = (name, items) if items else children.get(name) or shape.child(name)
        if items and _Duplicates in (type(old_value), type(new_value)):
            if old_value is not _MISSING and type(old_value) is not type(new_value):
                removed[step] = _all_fields(below, old_value, nulls)
            if new_value is not _MISSING:
                changed[step] = _all_fields(below, new_value, nulls)
            continue
        if old_value is _MISSING:
            changed[step] = _all_fields(below, new_value, nulls)
            continue
        if new_value is _MISSING:
            removed[step] = _all_fields(below, old_value, nulls)
            continue
        if below.is_open:
            below = resolved(below, old_value, new_value)
        if below is ATOMIC or (_is_empty(old_value) and _is_empty(new_value)):
            changed[step] = LEAF
            continue
        inner = compare(below, old_value, new_value, nulls=nulls)
        if inner.changed:
            changed[step] = inner.changed
        if inner.removed:
            removed[step] = inner.removed
    return Differences(changed, removed)


def _all_fields(shape: Shape, value: Any, nulls: bool) -> Fields:
    """Return the field set of an added or removed value, including the value itself."""
    if shape.is_open:
        shape = resolved(shape, value)
    if nulls and shape.type and value.__class__ is dict:
        value = own_nulls(shape.type) | value
    if shape is ATOMIC or not value or type(value) is _Duplicates:
        return LEAF
    result: Fields = {SELF: LEAF}
    if shape.items is not None:
        items = _indexed(shape, value)
        for step in sorted_steps(items):
            result[step] = _all_fields(shape.items, items[step], nulls)
    elif shape.members is ATOMIC:
        for name in sorted(members(value)):
            result[f"f:{name}"] = LEAF
    else:
        children = shape.children
        for name in sorted(members(value)):
            step, below = children.get(name) or shape.child(name)
            result[step] = LEAF if below is ATOMIC else _all_fields(below, value[name], nulls)
    return result


def _indexed(shape: Shape, value: Any) -> dict[str, Any]:
    """Return the items of a list by path element."""
    pairs = steps(shape, value)
    result = dict(pairs)
    if len(result) < len(pairs):
        groups: dict[str, _Duplicates] = {step: _Duplicates() for step in result}
        for step, item in pairs:
            groups[step].append(item)
        result |= {step: group for step, group in groups.items() if len(group) > 1}
    return result


def _shape_at(shape: Shape, step: str) -> Shape:
    return shape.items if shape.items is not None else shape.at(step[2:])


def _is_empty(value: Any) -> bool:
    return value is None or value == {} or value == []


def merge(shape: Shape, live: Any, config: Any) -> Any:
    """Merge an apply configuration into a live value.

    Null removes an atomic value, and leaves a granular one unchanged.
    """
    if shape.is_open:
        shape = resolved(shape, live, config)
    if shape is ATOMIC or not live or equal(live, config):
        return config
    if not config:
        return live
    if shape.items is not None:
        return _merge_lists(shape, live, config)
    result = dict(live)
    for name, part in config.items():
        _, below = shape.children.get(name) or shape.child(name)
        result[name] = part if below is ATOMIC else merge(below, live.get(name), part)
    return result


def _merge_lists(shape: Shape, live: list[Any], config: list[Any]) -> list[Any]:
    """Merge two lists: applied items keep their order, the others their positions.

    An item that is duplicated in the live list is replaced, since its merge would be ambiguous.
    """
    assert shape.items is not None
    left = steps(shape, live)
    right = steps(shape, config)
    live_items: dict[str, Any] = {}
    for step, item in left:
        live_items[step] = None if step in live_items else item
    applied = {step for step, _ in right}
    shared = iter([step for step, _ in right if step in live_items])
    next_shared = next(shared, None)
    done: set[str] = set()
    result: list[Any] = []
    at = other = 0
    while at < len(left) or other < len(right):
        if at < len(left):
            step, item = left[at]
            is_next = other < len(right) and right[other][0] == step
            if step not in applied:
                result.append(item)
                at += 1
                continue
            if step in done or is_next:
                at += 1
            elif next_shared not in (None, step):
                at += 1  # it comes later in the applied list
                continue
        if other < len(right):
            step, item = right[other]
            result.append(
                merge(shape.items, live_items[step], item) if step in live_items else item
            )
            done.add(step)
            other += 1
            if step == next_shared:
                next_shared = next(shared, None)
    return result


def remove(shape: Shape, value: Any, fields: Fields) -> Any:
    """Return a value without the fields of a set; None if it becomes empty.

    A member that becomes empty stays as null unless the set contains the member itself, so that its
    manager keeps owning it.
    """
    if not fields or value is None:
        return value
    if shape.items is not None:
        remaining = [
            {} if part is None else part
            for step, item in steps(shape, value)
            if (part := _removed(shape.items, item, fields.get(step))) is not _MISSING
        ]
        return remaining or None
    result: dict[str, Any] = {}
    for name, item in value.items():
        part = _removed(shape.at(name), item, fields.get(member_step(name)))
        if part is not _MISSING:
            result[name] = part
    return result or None


def _removed(shape: Shape, value: Any, fields: Fields | None) -> Any:
    if fields is None:
        return value
    if is_member(fields):
        return _MISSING
    if shape.is_open:
        shape = resolved(shape, value)
    if shape is ATOMIC:
        return value
    return remove(shape, value, fields)


def with_parents(shape: Shape, fields: Fields) -> Fields:
    """Extend a field set with the schema-declared parents of its fields."""
    result: Fields = {}
    for step, below in fields.items():
        if step == SELF or not below:
            result[step] = below
            continue
        inner = with_parents(_shape_at(shape, step), below)
        if step[0] == "f" and shape.names(step[2:]):
            inner = {SELF: LEAF, **inner}
        result[step] = node(inner)
    return result


def reconciled_with_schema(shape: Shape, fields: Fields) -> Fields:
    """Reconcile a field set from an older schema: fields now atomic are owned as a whole."""
    result = fields
    for step, below in fields.items():
        if not below or step == SELF:
            continue
        inner = _shape_at(shape, step)
        if inner.is_open:
            continue
        child_fields = LEAF if inner is ATOMIC else reconciled_with_schema(inner, below)
        if child_fields is not below:
            result = dict(fields) if result is fields else result
            result[step] = child_fields
    return result
