"""Semantic equality: quantities compare by value, and an empty list equals a missing one.

Two normalised trees may still differ where Kubernetes sees no difference: `1e9` equals `1G`. So
that validation rules need no special comparison, an update first aligns the representation of both
trees; after that, `==` matches Kubernetes' semantic equality.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/api/equality/semantic.go.
"""

from functools import cache
from typing import Any, Final

from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json

from .types import Field, Type

_QUANTITY: Final = "quantity"


def alike(type_: Type, old: Json, new: Json, *, is_status: bool = False) -> Json:
    """Return the old object with equal quantities written as in the new one.

    Lists and maps that are empty in both take the form of `old` in `new`, in place, because they
    are stored identically; a quantity is stored as written. Either the status or the rest is
    aligned, since a write changes only one. Custom resources need no alignment.
    """
    if type_.handling is not None:
        return old
    return _members(_of_write(type_, is_status), old, new)


@cache
def _of_write(type_: Type, is_status: bool) -> tuple[Field, ...]:
    return tuple(f for f in _spelled_in_ways(type_) if (f.json == "status") is is_status)


def _members(fields: tuple[Field, ...], old: Json, new: Json) -> Json:
    made: Json | None = None
    for field in fields:
        name = field.json
        was, now = old.get(name), new.get(name)
        if was == now and (name in old) == (name in new):
            continue
        if not field.single and not was and not now:
            if name in old:
                new[name] = was
            else:
                del new[name]
            continue
        if was is None or now is None or field.type is None:
            continue
        seen = _value(field, field.type, was, now)
        if seen is not was:
            made = dict(old) if made is None else made
            made[name] = seen
    return old if made is None else made


def _value(field: Field, type_: Type, was: Any, now: Any) -> Any:
    if field.map:
        found = {key: _one(type_, value, now.get(key)) for key, value in was.items()}
        return found if any(found[key] is not value for key, value in was.items()) else was
    if field.repeated:
        pairs = zip(was, now, strict=False)  # the lengths may differ
        items = [_one(type_, before, after) for before, after in pairs]
        changed = any(item is not before for item, before in zip(items, was, strict=False))
        return items + was[len(items) :] if changed else was
    return _one(type_, was, now)


def _one(type_: Type, was: Any, now: Any) -> Any:
    if type_.json == _QUANTITY:
        is_same = now is not None and quantity.parse(was) == quantity.parse(now)
        return now if is_same else was
    if was.__class__ is not dict or now.__class__ is not dict:
        return was
    return _members(_spelled_in_ways(type_), was, now)


@cache
def _spelled_in_ways(type_: Type) -> tuple[Field, ...]:
    """Return the fields that contain, at any depth, values with several equivalent forms."""
    return tuple(field for field in type_.fields.values() if _varies(field, frozenset()))


def _varies(field: Field, above: frozenset[Type]) -> bool:
    if field.keep and not field.single:
        return True
    type_ = field.type
    if type_ is None or type_ in above:
        return False
    if type_.json:
        return type_.json == _QUANTITY
    return any(_varies(each, above | {type_}) for each in type_.fields.values())
