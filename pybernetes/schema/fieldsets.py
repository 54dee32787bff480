"""Field sets in the FieldsV1 format of managedFields: nested objects keyed by path element.

A path element is called a step: `f:name` is a member of an object, `k:{…}` a list item by its keys,
and `v:…` a list item by its value. A field is in the set if it has no children (LEAF), or has the
child `.` (SELF). So `{"f:spec": {"f:replicas": {}}}` contains `spec.replicas`, but not `spec`.

A set is its own JSON form, so no conversion is needed. Sets are immutable and may share parts.
Their steps are in Kubernetes' serialization order, which every function here preserves.

Source: structured-merge-diff fieldpath/{set,serialize}.go.
"""

import json
from collections.abc import Iterable, Iterator
from typing import Any, Final

import orjson

from pybernetes.formats import go_marshal
from pybernetes.primitives.memo import memoized

type Fields = dict[str, Fields]

SELF: Final = "."
LEAF: Final[Fields] = {}
"""The value of a field without children, and also the empty set."""
_ONLY_SELF: Final[Fields] = {SELF: LEAF}
"""A leaf in explicit form.

LEAF and the empty set are both `{}`, so set operations recurse with `children or _ONLY_SELF`.
`shortened` turns their result back into the usual form.
"""

_STEP_KINDS: Final = ".fkvi"
"""The first characters of steps, in serialization order. `i:3` is a list item by its index."""
_TYPE_ORDER: Final[dict[type, int]] = {int: 0, float: 0, str: 1, bool: 2}
"""Values of different types are ordered by type."""

type Path = tuple[str, ...]


def union(a: Fields, b: Fields) -> Fields:
    """Return the fields that are in either set."""
    if not a or not b:
        return a or b
    result = dict(a)
    for step, children in b.items():
        existing = result.get(step)
        result[step] = children if existing is None else _union_of_children(existing, children)
    # The order is still right unless `b` has added a step.
    return result if len(result) == len(a) else with_sorted_steps(result)


def _union_of_children(a: Fields, b: Fields) -> Fields:
    """Return the union of two sets of children of the same field."""
    if a is b or a == b:
        return a
    return shortened(union(a or _ONLY_SELF, b or _ONLY_SELF))


def difference(a: Fields, b: Fields) -> Fields:
    """Return the fields of `a` that are not in `b`.

    Unlike in `without`, removing `spec` does not remove `spec.replicas`.
    """
    if not a or not b:
        return a
    result: Fields = {}
    for step, children in a.items():
        other_children = b.get(step)
        if other_children is None:
            result[step] = children
        elif step != SELF and children != other_children:
            remaining = difference(children or _ONLY_SELF, other_children or _ONLY_SELF)
            if remaining:
                result[step] = shortened(remaining)
    return result


def without(a: Fields, b: Fields) -> Fields:
    """Return the fields of `a` that are neither in `b` nor below one of them."""
    result: Fields = {}
    for step, children in a.items():
        other_children = b.get(step)
        if other_children is None or step == SELF:
            result[step] = children
        elif not is_member(other_children):  # `b` has only fields below this one
            remaining = without(children, other_children) if children else _ONLY_SELF
            if remaining:
                result[step] = shortened(remaining)
    return result


def intersection(a: Fields, b: Fields) -> Fields:
    """Return the fields that are in both."""
    result: Fields = {}
    for step, children in a.items():
        other_children = b.get(step)
        if other_children is None:
            continue
        if step == SELF:
            result[SELF] = LEAF
            continue
        shared = intersection(children or _ONLY_SELF, other_children or _ONLY_SELF)
        if shared:
            result[step] = shortened(shared)
    return result


def is_member(children: Fields) -> bool:
    """Return whether the field with these children is itself in the set."""
    return not children or SELF in children


def shortened(children: Fields) -> Fields:
    """Return a field's children in canonical form: a lone `.` becomes a leaf."""
    return LEAF if len(children) == 1 and SELF in children else children


def ordered(fields: Fields) -> Fields:
    """Return a set with every level in serialization order; a client may send any order."""
    return {step: ordered(fields[step]) for step in sorted_steps(fields)}


def with_sorted_steps(fields: Fields) -> Fields:
    """Return the set in serialization order, given that its children already are."""
    return {step: fields[step] for step in sorted_steps(fields)} if len(fields) > 1 else fields


def sorted_steps(steps: Iterable[str]) -> list[str]:
    """Return path elements in serialization order: `.` first, then children by name."""
    result = sorted(steps)
    # Text order is wrong among `k:` and `v:` steps: `v:9` must precede `v:10`. Such steps come
    # last, so there are several of them only if the last step but one is of these kinds.
    if len(result) > 1 and result[-2][0] in "kv":
        result.sort(key=_step_rank)
    return result


def paths(fields: Fields, parent_path: Path = ()) -> Iterator[Path]:
    """Yield the path of every field; those of one level come before any deeper ones below them."""
    steps = sorted((step for step in fields if step != SELF), key=_step_rank)
    for step in steps:
        if is_member(fields[step]):
            yield (*parent_path, step)
    for step in steps:
        yield from paths(fields[step], (*parent_path, step))


@memoized  # most objects share the same path elements
def _step_rank(step: str) -> tuple[int, Any]:
    """Return a path element's sort key; keys and values compare by type, not as text."""
    kind = _STEP_KINDS.find(step[0])
    if step[0] not in "kv":
        return kind, step
    try:
        decoded = orjson.loads(step[2:])
    except ValueError:  # malformed by another writer
        return kind, (len(_TYPE_ORDER), step)
    if isinstance(decoded, dict):
        return kind, tuple([(key, _value_rank(decoded[key])) for key in sorted(decoded)])
    return kind, _value_rank(decoded)


def _value_rank(value: Any) -> tuple[int, Any]:
    rank = _TYPE_ORDER.get(value.__class__)
    return (len(_TYPE_ORDER), str(value)) if rank is None else (rank, value)


def path_text(path: Path) -> str:
    """Format a path for messages: `.spec.containers[name="a"].image`."""
    return "".join([_step_text(step) for step in path])


def _step_text(step: str) -> str:
    kind, _, rest = step.partition(":")
    if kind == "f":
        return f".{rest}"
    try:
        decoded = json.loads(rest)
    except ValueError:  # malformed by another writer
        return f"[{rest}]"
    if kind == "k" and isinstance(decoded, dict):
        keys = ",".join(f"{key}={_value_text(decoded[key])}" for key in sorted(decoded))
        return f"[{keys}]"
    return f"[={_value_text(decoded)}]" if kind == "v" else f"[{rest}]"


def _value_text(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def member_step(name: str) -> str:
    """Return the path element for a member of an object."""
    return f"f:{name}"


def key_step(keys: dict[str, Any]) -> str:
    """Return the path element for a list item identified by its keys."""
    return "k:" + go_marshal.escape(orjson.dumps(keys, option=orjson.OPT_SORT_KEYS)).decode()


def value_step(value: Any) -> str:
    """Return the path element for a list item identified by its value."""
    return "v:" + go_marshal.escape(orjson.dumps(value)).decode()


def escaped(fields: Fields) -> Fields:
    """Return a set whose keys and values are escaped for HTML, as in the steps that we compute.

    Clients may send them unescaped, and releases up to 0.5.0 stored them so.
    """
    text = orjson.dumps(fields)
    return fields if go_marshal.escape(text) == text else _escaped(fields)  # skips the slow walk


def _escaped(fields: Fields) -> Fields:
    result: Fields = {}
    for step, children in fields.items():
        is_list_item = step[0] in "kv"
        new_step = go_marshal.escape(step.encode()).decode() if is_list_item else step
        new_children = _escaped(children)
        # During an upgrade, an older API server can add its own spelling next to ours.
        if new_step in result:
            new_children = _union_of_children(result[new_step], new_children)
        result[new_step] = new_children
    return result
