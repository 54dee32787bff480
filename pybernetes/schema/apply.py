"""Server-side apply on JSON trees: list fields, compare, merge and remove fields.

Each function walks a value together with its shape (see `shapes`). The fields that it finds are a
field set (see `fieldsets`). Those of `{"ports": [{"port": 80}]}` are

    {"f:ports": {'k:{"port":80}': {SELF: LEAF, "f:port": LEAF}}}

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
    shortened,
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
            result[step] = (
                LEAF if is_leaf else shortened({SELF: LEAF, **fields_of(shape.items, item)})
            )
        return with_sorted_steps(result)
    cache = shape.step_and_shape_cache
    for name in sorted(members(value)):
        member = value[name]
        step, child_shape = cache.get(name) or shape.step_and_shape(name)
        if child_shape.is_open:
            child_shape = resolved(child_shape, member)
        if child_shape is ATOMIC or member is None or member == {}:
            result[step] = LEAF
        elif not shape.declares(name):
            # A map's key is in the set itself. For a declared member, only its children are.
            result[step] = shortened({SELF: LEAF, **fields_of(child_shape, member)})
        elif child_fields := fields_of(child_shape, member):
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

    From `{"a": 1, "b": 2}` to `{"a": 5, "c": 3}`, `a` and `c` are changed, and `b` is removed.

    Equal subtrees, which are most of an object, are skipped. So an item without keys, or a non-list
    where a list belongs, raises ValueError only if it changed. With `nulls`, both values are
    compared as if they had the nulls that Go writes for unset fields (`nulls.py`).
    """
    changed: Fields = {}
    removed: Fields = {}
    item_shape = shape.items
    cache = shape.step_and_shape_cache
    # Lists and objects are compared alike, as dictionaries: by step, or by member name.
    old_parts = _items_by_step(shape, old) if item_shape else members(old)
    new_parts = _items_by_step(shape, new) if item_shape else members(new)
    if nulls and shape.type and (unset := own_nulls(shape.type)):
        # `unset` maps each member that Go writes as null to None. Real values override it.
        old_parts = old_parts if old is None else unset | old_parts
        new_parts = new_parts if new is None else unset | new_parts
    all_keys = {**old_parts, **new_parts}
    for key in sorted_steps(all_keys) if item_shape else sorted(all_keys):
        old_value = old_parts.get(key, _MISSING)
        new_value = new_parts.get(key, _MISSING)
        if old_value is new_value or (old_value is not _MISSING and equal(old_value, new_value)):
            continue
        if item_shape:  # the items of a list are already indexed by step
            step = key
            child_shape = item_shape
        else:
            step, child_shape = cache.get(key) or shape.step_and_shape(key)
        if item_shape and _Duplicates in (type(old_value), type(new_value)):
            # Items with equal keys are not compared in depth. If such a group replaces a single
            # item, or the reverse, the old value also counts as removed.
            if old_value is not _MISSING and type(old_value) is not type(new_value):
                removed[step] = _all_fields(child_shape, old_value, nulls)
            if new_value is not _MISSING:
                changed[step] = _all_fields(child_shape, new_value, nulls)
            continue
        if old_value is _MISSING:
            changed[step] = _all_fields(child_shape, new_value, nulls)
            continue
        if new_value is _MISSING:
            removed[step] = _all_fields(child_shape, old_value, nulls)
            continue
        if child_shape.is_open:
            open_shape = child_shape
            child_shape = resolved(open_shape, old_value, new_value)
            if child_shape is ATOMIC:
                # An object that replaces another value brings its fields, and the reverse.
                changed[step] = _all_fields(open_shape, new_value, nulls)
                if (old_fields := _all_fields(open_shape, old_value, nulls)) is not LEAF:
                    removed[step] = {key: it for key, it in old_fields.items() if key != SELF}
                continue
        if child_shape is ATOMIC or (_is_empty(old_value) and _is_empty(new_value)):
            changed[step] = LEAF
            continue
        inner = compare(child_shape, old_value, new_value, nulls=nulls)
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
        items = _items_by_step(shape, value)
        for step in sorted_steps(items):
            result[step] = _all_fields(shape.items, items[step], nulls)
    elif shape.members is ATOMIC:
        for name in sorted(members(value)):
            result[f"f:{name}"] = LEAF
    else:
        cache = shape.step_and_shape_cache
        for name in sorted(members(value)):
            step, child_shape = cache.get(name) or shape.step_and_shape(name)
            result[step] = (
                LEAF if child_shape is ATOMIC else _all_fields(child_shape, value[name], nulls)
            )
    return result


def _items_by_step(shape: Shape, value: Any) -> dict[str, Any]:
    """Return the items of a list by step. Items with the same step become one `_Duplicates`."""
    pairs = steps(shape, value)
    result = dict(pairs)
    if len(result) < len(pairs):
        groups: dict[str, _Duplicates] = {step: _Duplicates() for step in result}
        for step, item in pairs:
            groups[step].append(item)
        result |= {step: group for step, group in groups.items() if len(group) > 1}
    return result


def _shape_at(shape: Shape, step: str) -> Shape:
    return shape.items if shape.items is not None else shape.at(step.removeprefix("f:"))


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
    for name, member in config.items():
        _, child_shape = shape.step_and_shape_cache.get(name) or shape.step_and_shape(name)
        result[name] = (
            member if child_shape is ATOMIC else merge(child_shape, live.get(name), member)
        )
    return result


def _merge_lists(shape: Shape, live: list[Any], config: list[Any]) -> list[Any]:
    """Merge two lists: applied items keep their order, the others their positions.

    For example, applying [a, c, b] to the live list [a, x, b] gives [a, x, c, b]. An item that is
    duplicated in the live list is replaced, since its merge would be ambiguous.
    """
    assert shape.items is not None
    live_pairs = steps(shape, live)
    applied_pairs = steps(shape, config)
    live_items: dict[str, Any] = {}
    for step, item in live_pairs:
        # None marks a duplicate: merging an applied item into None gives the applied item.
        live_items[step] = None if step in live_items else item
    applied_steps = {step for step, _ in applied_pairs}
    # Both lists are walked together. Each round first looks at the next live item, and then, unless
    # it ends early, adds the next applied item. A shared item is one that both lists have. The walk
    # of the live list waits at `next_shared` until the applied list has reached it.
    shared_steps = iter([step for step, _ in applied_pairs if step in live_items])
    next_shared = next(shared_steps, None)
    added_steps: set[str] = set()  # the applied items that are in the result
    result: list[Any] = []
    live_index = applied_index = 0
    while live_index < len(live_pairs) or applied_index < len(applied_pairs):
        if live_index < len(live_pairs):
            step, item = live_pairs[live_index]
            is_next_applied = (
                applied_index < len(applied_pairs) and applied_pairs[applied_index][0] == step
            )
            if step not in applied_steps:  # only the live list has it, so it keeps its position
                result.append(item)
                live_index += 1
                continue
            if step in added_steps or is_next_applied:
                live_index += 1  # its merged form is in the result, or is added below
            elif next_shared not in (None, step):
                live_index += 1  # it comes later in the applied list
                continue
            # Otherwise the live list waits here, while the applied items before this one are added.
        if applied_index < len(applied_pairs):
            step, item = applied_pairs[applied_index]
            if step in live_items:
                item = merge(shape.items, live_items[step], item)
            result.append(item)
            added_steps.add(step)
            applied_index += 1
            if step == next_shared:
                next_shared = next(shared_steps, None)
    return result


def remove(shape: Shape, value: Any, fields: Fields) -> Any:
    """Return a value without the fields of a set; None if it becomes empty.

    A member that becomes empty stays as null unless the set contains the member itself, so that its
    manager keeps owning it.
    """
    if not fields or value is None:
        return value
    if shape.items is not None:
        remaining = []
        for step, item in steps(shape, value):
            remainder = _remainder(shape.items, item, fields.get(step))
            if remainder is not _MISSING:
                remaining.append({} if remainder is None else remainder)
        return remaining or None
    result: dict[str, Any] = {}
    for name, item in value.items():
        remainder = _remainder(shape.at(name), item, fields.get(member_step(name)))
        if remainder is not _MISSING:
            result[name] = remainder
    return result or None


def _remainder(shape: Shape, value: Any, fields: Fields | None) -> Any:
    """Return what remains of a member or an item; _MISSING if it is in the set itself."""
    if fields is None:
        return value
    if is_member(fields):  # the set has this field itself, and not just some of its children
        return _MISSING
    if shape.is_open:
        shape = resolved(shape, value)
    if shape is ATOMIC:
        return value
    return remove(shape, value, fields)


def with_parents(shape: Shape, fields: Fields) -> Fields:
    """Extend a field set with the schema-declared parents of its fields.

    For example, a set that has `spec.replicas` gains `spec` itself.
    """
    result: Fields = {}
    for step, children in fields.items():
        if step == SELF or not children:
            result[step] = children
            continue
        inner = with_parents(_shape_at(shape, step), children)
        is_declared_member = step[0] == "f" and shape.declares(step.removeprefix("f:"))
        if is_declared_member:
            inner = {SELF: LEAF, **inner}
        result[step] = shortened(inner)
    return result


def reconciled_with_schema(shape: Shape, fields: Fields) -> Fields:
    """Reconcile a field set from an older schema: fields now atomic are owned as a whole."""
    result = fields
    for step, children in fields.items():
        if not children or step == SELF:
            continue
        child_shape = _shape_at(shape, step)
        if child_shape.is_open:
            continue
        child_fields = (
            LEAF if child_shape is ATOMIC else reconciled_with_schema(child_shape, children)
        )
        if child_fields is not children:
            if result is fields:  # copy at the first change
                result = dict(fields)
            result[step] = child_fields
    return result
