"""Semantic equality: quantities compare by value, and an empty list equals a missing one.

Two JSON objects may differ where Kubernetes sees no difference. So that validation rules need no
special comparison, an update first "aligns" the old and the new object, after which `==` matches
Kubernetes' semantic equality. For example, if the old object has `memory: 1e9` and the new one
`memory: 1G`, the aligned old object has `1G` too.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/api/equality/semantic.go.
"""

from functools import cache
from typing import Any, Final

from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json

from .types import Field, Type

_QUANTITY_FORM: Final = "quantity"


def aligned(type_: Type, old: Json, new: Json, *, is_status: bool = False) -> Json:
    """Return the old object with equal quantities written as in the new one.

    This also modifies `new`: if one object has an empty list or map and the other omits it, `new`
    is changed to match `old`. That is harmless, because both forms are stored identically. The
    quantities in `new` are left alone, because a quantity is stored as it was written.

    With `is_status` only the status is aligned, and otherwise only the rest, since a write changes
    just one of them. Custom resources need no alignment.
    """
    if type_.handling is not None:
        return old
    return _align_members(_written_fields(type_, is_status), old, new)


@cache
def _written_fields(type_: Type, is_status: bool) -> tuple[Field, ...]:
    """Return the top-level fields to align: either `status`, or all the others."""
    return tuple(
        field for field in _ambiguous_fields(type_) if (field.json == "status") is is_status
    )


def _align_members(fields: tuple[Field, ...], old: Json, new: Json) -> Json:
    """Align these fields of two objects; return `old` itself if it needs no change."""
    result: Json | None = None  # a copy of `old`, made at the first change
    for field in fields:
        name = field.json
        old_value = old.get(name)
        new_value = new.get(name)
        if old_value == new_value and (name in old) == (name in new):
            continue
        is_empty_collection = not field.is_single and not old_value and not new_value
        if is_empty_collection:
            if name in old:
                new[name] = old_value
            else:
                del new[name]
            continue
        if old_value is None or new_value is None or field.type is None:
            continue
        aligned_value = _align_field(field, field.type, old_value, new_value)
        if aligned_value is not old_value:
            result = dict(old) if result is None else result
            result[name] = aligned_value
    return old if result is None else result


def _align_field(field: Field, type_: Type, old_value: Any, new_value: Any) -> Any:
    """Align a field's map, list or single value; return `old_value` itself if unchanged."""
    if field.map:
        values = {
            key: _align_value(type_, value, new_value.get(key)) for key, value in old_value.items()
        }
        changed = any(values[key] is not value for key, value in old_value.items())
        return values if changed else old_value
    if field.repeated:
        pairs = zip(old_value, new_value, strict=False)  # the lengths may differ
        items = [_align_value(type_, before, after) for before, after in pairs]
        changed = any(item is not before for item, before in zip(items, old_value, strict=False))
        return items + old_value[len(items) :] if changed else old_value  # keep unpaired items
    return _align_value(type_, old_value, new_value)


def _align_value(type_: Type, old_value: Any, new_value: Any) -> Any:
    if type_.json == _QUANTITY_FORM:
        is_same = new_value is not None and quantity.parse(old_value) == quantity.parse(new_value)
        return new_value if is_same else old_value
    if old_value.__class__ is not dict or new_value.__class__ is not dict:
        return old_value
    return _align_members(_ambiguous_fields(type_), old_value, new_value)


@cache
def _ambiguous_fields(type_: Type) -> tuple[Field, ...]:
    """Return the fields that contain, at any depth, values with several equivalent forms."""
    return tuple(field for field in type_.fields.values() if _is_ambiguous(field, frozenset()))


def _is_ambiguous(field: Field, ancestors: frozenset[Type]) -> bool:
    """Return whether a field's value can have several forms. `ancestors` stops recursive types."""
    if field.keeps_empty and not field.is_single:
        return True
    type_ = field.type
    if type_ is None or type_ in ancestors:
        return False
    if type_.json:
        return type_.json == _QUANTITY_FORM
    return any(_is_ambiguous(child, ancestors | {type_}) for child in type_.fields.values())
