"""Server-side apply on JSON trees: list fields, compare, merge and remove fields.

No function modifies its input trees; results share the unchanged parts.

Source: structured-merge-diff typed/{tofieldset,compare,merge,remove}.go.
"""

from dataclasses import field
from typing import Any, Final

from pybernetes.machinery.dataclass import dataclass

from .fieldsets import LEAF, SELF, Fields, is_member, member_step, node
from .shapes import WHOLE, Shape, members, seen, steps

_MISSING: Final = object()


def fields_of(shape: Shape, value: Any) -> Fields:
    """Return the field set of a value; a duplicate list item is recorded as a leaf.

    Raises ValueError for a list with items that have no keys.
    """
    made: Fields = {}
    for step, part, below in steps(shape, value):
        if step in made:
            made[step] = LEAF
            continue
        found = LEAF if below is WHOLE else fields_of(below, part)
        is_item = shape.items is not None
        is_free = not is_item and not shape.names(step[2:])
        if below is WHOLE or is_item or is_free or part is None or part == {}:
            made[step] = node({SELF: LEAF, **found})
        elif found:
            made[step] = found
    return made


@dataclass(slots=True)
class Differences:
    """The fields that differ between two trees."""

    changed: Fields = field(default_factory=dict)
    """Added or modified fields."""
    removed: Fields = field(default_factory=dict)


def compare(shape: Shape, old: Any, new: Any) -> Differences:
    """Return the fields in which two values of a granular (non-atomic) shape differ.

    Equal subtrees, which are most of an object, are skipped. So an item without keys, or a non-list
    where a list belongs, raises ValueError only if it changed.
    """
    made = Differences()
    is_list = shape.items is not None
    before = _indexed(shape, old) if is_list else members(old)
    after = _indexed(shape, new) if is_list else members(new)
    for name in {**before, **after}:
        was, is_ = before.get(name, _MISSING), after.get(name, _MISSING)
        if was == is_:
            continue
        step = name if is_list else member_step(name)
        below = _shape_at(shape, step)
        if was is _MISSING:
            made.changed[step] = _all_fields(below, is_)
            continue
        if is_ is _MISSING:
            made.removed[step] = _all_fields(below, was)
            continue
        if below.is_open:
            below = seen(below, was, is_)
        if below is WHOLE or (_is_empty(was) and _is_empty(is_)):
            made.changed[step] = LEAF
            continue
        inner = compare(below, was, is_)
        if inner.changed:
            made.changed[step] = inner.changed
        if inner.removed:
            made.removed[step] = inner.removed
    return made


def _all_fields(shape: Shape, value: Any) -> Fields:
    """Return the field set of an added or removed value, including the value itself."""
    if shape.is_open:
        shape = seen(shape, value)
    if shape is WHOLE or not value:
        return LEAF
    made: Fields = {SELF: LEAF}
    if shape.items is not None:
        for step, item in _indexed(shape, value).items():
            made[step] = _all_fields(shape.items, item)
        return made
    for name, part in members(value).items():
        below = shape.at(name)
        made[f"f:{name}"] = LEAF if below is WHOLE else _all_fields(below, part)
    return made


def _indexed(shape: Shape, value: Any) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for step, part, _ in steps(shape, value):
        found.setdefault(step, part)
    return found


def _shape_at(shape: Shape, step: str) -> Shape:
    return shape.items if shape.items is not None else shape.at(step[2:])


def _is_empty(value: Any) -> bool:
    return value is None or value == {} or value == []


def merge(shape: Shape, live: Any, config: Any) -> Any:
    """Merge an apply configuration into a live value.

    Null removes an atomic value, and leaves a granular one unchanged.
    """
    if shape.is_open:
        shape = seen(shape, live, config)
    if shape is WHOLE or not live:
        return config
    if not config:
        return live
    if shape.items is not None:
        return _merge_lists(shape, live, config)
    made = dict(live)
    for name, part in config.items():
        below = shape.at(name)
        made[name] = merge(below, live.get(name), part) if name in live else part
    return made


def _merge_lists(shape: Shape, live: list[Any], config: list[Any]) -> list[Any]:
    """Merge two lists: applied items keep their order, the others their positions.

    An item that is duplicated in the live list is replaced, since its merge would be ambiguous.
    """
    assert shape.items is not None
    left = [(step, item) for step, item, _ in steps(shape, live)]
    right = [(step, item) for step, item, _ in steps(shape, config)]
    known: dict[str, Any] = {}
    for step, item in left:
        known[step] = None if step in known else item
    applied = {step for step, _ in right}
    shared = iter([step for step, _ in right if step in known])
    awaited = next(shared, None)
    done: set[str] = set()
    made: list[Any] = []
    at = other = 0
    while at < len(left) or other < len(right):
        if at < len(left):
            step, item = left[at]
            is_next = other < len(right) and right[other][0] == step
            if step not in applied:
                made.append(item)
                at += 1
                continue
            if step in done or is_next:
                at += 1
            elif awaited not in (None, step):
                at += 1  # it comes later in the applied list
                continue
        if other < len(right):
            step, item = right[other]
            made.append(merge(shape.items, known[step], item) if step in known else item)
            done.add(step)
            other += 1
            if step == awaited:
                awaited = next(shared, None)
    return made


def remove(shape: Shape, value: Any, fields: Fields) -> Any:
    """Return a value without the fields of a set; None if it becomes empty.

    A member that becomes empty stays as null unless the set contains the member itself, so that its
    manager keeps owning it.
    """
    if not fields or value is None:
        return value
    if shape.items is not None:
        kept = [
            {} if part is None else part
            for step, item, below in steps(shape, value)
            if (part := _removed(below, item, fields.get(step))) is not _MISSING
        ]
        return kept or None
    made: dict[str, Any] = {}
    for name, item in value.items():
        part = _removed(shape.at(name), item, fields.get(member_step(name)))
        if part is not _MISSING:
            made[name] = part
    return made or None


def _removed(shape: Shape, value: Any, fields: Fields | None) -> Any:
    if fields is None:
        return value
    if is_member(fields):
        return _MISSING
    if shape.is_open:
        shape = seen(shape, value)
    if shape is WHOLE:
        return value
    return remove(shape, value, fields)


def with_parents(shape: Shape, fields: Fields) -> Fields:
    """Extend a field set with the schema-declared parents of its fields."""
    made: Fields = {}
    for step, below in fields.items():
        if step == SELF or not below:
            made[step] = below
            continue
        inner = with_parents(_shape_at(shape, step), below)
        if step[0] == "f" and shape.names(step[2:]):
            inner = {SELF: LEAF, **inner}
        made[step] = node(inner)
    return made


def as_divided(shape: Shape, fields: Fields) -> Fields:
    """Reconcile a field set from an older schema: fields now atomic are owned as a whole."""
    made = fields
    for step, below in fields.items():
        if not below or step == SELF:
            continue
        inner = _shape_at(shape, step)
        if inner.is_open:
            continue
        found = LEAF if inner is WHOLE else as_divided(inner, below)
        if found is not below:
            made = dict(fields) if made is fields else made
            made[step] = found
    return made
