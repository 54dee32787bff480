"""Strategic merge patch: a patch that merges lists by their merge keys.

`{"spec": {"containers": [{"name": "web", "image": "web:2"}]}}` changes one container and leaves the
others alone, because `containers` merges by `name`. A patch may also contain directives: `$patch:
delete | replace`, `$retainKeys`, `$deleteFromPrimitiveList/<field>` and `$setElementOrder/<field>`.

The result shares its untouched parts with the current tree, so neither may be modified afterwards.
It may still contain nulls and directives where Kubernetes leaves them too; schema normalisation
handles those later.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/strategicpatch/patch.go.
"""

from typing import Any, Final

from pybernetes.machinery.json_values import without_nulls
from pybernetes.machinery.resource import Json

from . import golang
from .merge_lists import MergeKey, check_order, interleaved, kind_of
from .types import Field, Type

_PATCH: Final = "$patch"
_RETAIN_KEYS: Final = "$retainKeys"
_DELETE_FROM: Final = "$deleteFromPrimitiveList"
_SET_ORDER: Final = "$setElementOrder"
_DIRECTIVES: Final = (_RETAIN_KEYS, _DELETE_FROM, _SET_ORDER)
_MERGE: Final = "merge"
_REPLACE: Final = "replace"
_DELETE: Final = "delete"
_MISSING: Final = object()


class MalformedPatchError(ValueError):
    """A patch directive is malformed."""


def strategic_merge(type_: Type, current: Json, patch: Json) -> Json:
    """Return `current` with `patch` merged in. Raises ValueError for an invalid patch."""
    return _merge_object(type_, current, patch)


def _merge_object(type_: Type | None, current: Json, patch: Json) -> Json:
    if _PATCH in patch:
        return _apply_directive(patch)
    merged = _retained(current, patch)
    orders = [key for key in patch if key.startswith(_SET_ORDER)]
    done = {_order(type_, merged, patch, key) for key in orders}
    for key, value in patch.items():
        if key.startswith(_DELETE_FROM):
            _delete_from(merged, _directive_field(key, _DELETE_FROM, "primitive list"), value)
    for key, value in patch.items():
        if key in done or key.startswith(_DIRECTIVES):
            continue
        old = merged.get(key, _MISSING)
        if value is None:
            merged.pop(key, None)
        elif old.__class__ is not value.__class__ or value.__class__ not in (dict, list):
            _put(merged, key, without_nulls(value))
        else:
            merged[key] = _merge_member(_field(type_, key), old, value)
    return merged


def _delete_from(merged: Json, name: str, items: Any) -> None:
    old = merged.get(name)
    if items is None:
        merged.pop(name, None)
    elif isinstance(old, list) and isinstance(items, list) and (old or items):
        kind_of(old, items)
        merged[name] = MergeKey("").split(old, items)[1]


def _directive_field(key: str, directive: str, description: str) -> str:
    """Return the name of the field that a directive applies to."""
    actual, slash, name = key.partition("/")
    if actual != directive or not slash:
        raise MalformedPatchError(f"invalid patch format of {description}")
    return name


def _apply_directive(patch: Json) -> Json:
    directive = patch[_PATCH]
    if directive == _REPLACE:
        return {key: value for key, value in patch.items() if key != _PATCH}
    if directive == _DELETE:
        return {}
    raise _unknown_directive(patch)


def _unknown_directive(patch: Json) -> ValueError:
    actual = golang.string(patch[_PATCH])
    return ValueError(f"unknown patch type: {actual} in map: {golang.text(patch)}")


def _field(type_: Type | None, key: str) -> Field:
    if type_ is None:
        raise ValueError("merging an object in json but data type is not struct, instead is: map")
    field = type_.fields.get(key)
    if field is None or type_.json:
        raise ValueError(
            f'unable to find api field in struct {type_.short_name} for the json field "{key}"'
        )
    return field


def _merge_member(field: Field, old: Any, value: Any) -> Any:
    """Merge an object or list that is present in both the current tree and the patch."""
    if value.__class__ is list:
        return _merge_list(field, old, value)[0] if _MERGE in field.patch else value
    if _REPLACE in field.patch:
        return value
    return _merge_object(field.type if field.single else None, old, value)


def _retained(current: Json, patch: Json) -> Json:
    """Return a shallow copy of the current object with only the keys in $retainKeys."""
    if _RETAIN_KEYS not in patch:
        return dict(current)
    retain = patch[_RETAIN_KEYS]
    if retain.__class__ is not list:
        raise MalformedPatchError("invalid patch format of retainKeys")
    retained_keys = {name for name in retain if isinstance(name, str)}
    for key, value in patch.items():
        if value is not None and not key.startswith(_DIRECTIVES) and key not in retained_keys:
            raise MalformedPatchError("invalid patch format of retainKeys")
    return {key: value for key, value in current.items() if key in retained_keys}


def _order(type_: Type | None, merged: Json, patch: Json, key: str) -> str:
    """Merge and reorder the list of a $setElementOrder directive; return its field name.

    Returns "" if there is no such list.
    """
    order = _list(patch[key])
    name = _directive_field(key, _SET_ORDER, "setElementOrder list")
    current = None if merged.get(name) is None else _list(merged[name])
    items = _list(patch[name]) if name in patch else None
    field = _field(type_, name)
    merge_key = MergeKey(field.merge_key)
    check_order(merge_key, items or [], order)
    if current is None and items is None:
        return ""
    if items is None:
        both = current or []
        before = current or []
    elif current is None:
        both = _without_directives(items)
        before = []
    elif _MERGE in field.patch:
        both, before = _merge_list(field, current, items)
    else:
        both = items
        before = current
    ordered_items, others = merge_key.split(both, order)
    kind_of(current or [], items or [])
    merged[name] = interleaved(merge_key, ordered_items, others, order, before)
    return name


def _list(value: Any) -> list[Any]:
    if not isinstance(value, list):
        raise ValueError(f"expected a []interface {{}}, but received a {golang.type_of(value)}")
    return value


def _merge_list(field: Field, current: list[Any], patch: list[Any]) -> tuple[list[Any], list[Any]]:
    """Return the merged list, and the current list as $setElementOrder sees it.

    In the second, new items take the positions of deleted ones.
    """
    if not current and not patch:
        return current, current
    merge_key = MergeKey(field.merge_key)
    if kind_of(current, patch) is not dict:
        both = [*current, *merge_key.split(patch, current)[1]]
        both = [both[at] for at in merge_key.places(both).values()]
        return interleaved(merge_key, *merge_key.split(both, patch), patch, current), current
    items = _plain_items(merge_key, patch)
    remaining = merge_key.without(
        current, {merge_key.key(item) for item in patch if merge_key.is_deletion(item)}
    )
    if any(item.get(_PATCH) == _REPLACE for item in patch):
        return interleaved(merge_key, [], items, [], items), remaining
    merged = list(remaining)
    positions = merge_key.places(remaining)
    for item in items:
        at = positions.setdefault(merge_key.key(item), len(merged))
        if at == len(merged):
            merged.append(item)
        else:
            merged[at] = _merge_object(field.type, merged[at], item)
    order_view = [*merged[: len(current)], *current[len(merged) :]]
    return interleaved(merge_key, *merge_key.split(merged, items), items, remaining), order_view


def _plain_items(merge_key: MergeKey, patch: list[Json]) -> list[Json]:
    """Return a patch's items without directives. Raises ValueError for an unknown directive."""
    for item in patch:
        directive = item.get(_PATCH, _REPLACE)
        if directive == _MERGE:
            raise ValueError("merging lists cannot yet be specified in the patch")
        if directive not in (_REPLACE, _DELETE):
            raise _unknown_directive(item)
        if directive == _DELETE:
            merge_key.key(item)
    return [item for item in patch if _PATCH not in item]


def _put(merged: Json, name: str, value: Any) -> None:
    """Set a member from the patch that has no counterpart to merge with."""
    value = _without_directives(value)
    if value is _MISSING:
        merged.pop(name, None)
    else:
        merged[name] = value


def _without_directives(value: Any) -> Any:
    """Return a value without its nested `$patch` objects; _MISSING if it is one itself."""
    if value.__class__ is dict:
        if _PATCH in value:
            return _MISSING
        parts = {key: _without_directives(item) for key, item in value.items()}
        return {key: item for key, item in parts.items() if item is not _MISSING}
    if value.__class__ is list:
        return [part for item in value if (part := _without_directives(item)) is not _MISSING]
    return value
