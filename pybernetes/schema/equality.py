"""Semantic equality: quantities compare by value, and an empty list equals a missing one.

Two trees that were normalised may still differ where Kubernetes sees no difference: `1e9` is `1G`.
Instead of a comparison of our own for each rule, an update first brings both into one spelling;
from then on `==` says what Kubernetes would say.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/api/equality/semantic.go.
"""

from functools import cache
from typing import Any, Final

from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json

from .types import Field, Type

_QUANTITY: Final = "quantity"


def alike(type_: Type, old: Json, new: Json, *, is_status: bool = False) -> Json:
    """Return an old object with its amounts spelled as in a new one, where they are the same.

    Lists and maps that are empty in both become in `new`, in place, what they are in `old`: stored
    they are the same, while an amount is stored as it is spelled. Only the status is looked at, or
    only the rest: a write changes one of them. Custom resources say everything in one way.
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
        pairs = zip(was, now, strict=False)  # others have been added, or taken away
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
    """Return the fields of a type in which one meaning may have several forms, at any depth."""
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
