"""Strategic merge patch: a patch that merges lists by their merge keys.

`{"spec": {"containers": [{"name": "web", "image": "web:2"}]}}` changes one container and leaves the
others alone, because `containers` merges by `name`. A patch may also contain directives:

    "$patch": "delete"                     deletes the object or list item that has it
    "$patch": "replace"                    replaces the object or list, instead of merging
    "$retainKeys": ["a"]                   drops all members of the object except `a`
    "$deleteFromPrimitiveList/f": ["x"]    removes "x" from the list `f`
    "$setElementOrder/f": [...]            gives the order of the items of the list `f`

The result shares its untouched parts with the current tree, so neither may be modified afterwards.
It may still contain nulls and directives where Kubernetes leaves them too; schema normalisation
handles those later.

Merging a list has two steps: combining the items, and ordering them (see `merge_lists`).

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/strategicpatch/patch.go.
"""

from typing import Any, Final

from pybernetes.machinery.json_values import without_nulls
from pybernetes.machinery.resource import Json

from . import golang
from .merge_lists import MergeKey, check_order, interleaved, require_common_type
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
    """Merge a patch into an object; `type_` is None for a map. Kubernetes: `mergeMap`."""
    if _PATCH in patch:
        return _replace_or_delete(patch)
    merged = _copy_retained_keys(current, patch)
    order_directives = [key for key in patch if key.startswith(_SET_ORDER)]
    # This merges each ordered list into `merged`, so the last loop skips these lists.
    ordered_lists = {_apply_element_order(type_, merged, patch, key) for key in order_directives}
    for key, value in patch.items():
        if key.startswith(_DELETE_FROM):
            _delete_from(merged, _directive_field(key, _DELETE_FROM, "primitive list"), value)
    for key, value in patch.items():
        if key in ordered_lists or key.startswith(_DIRECTIVES):
            continue
        old = merged.get(key, _MISSING)
        if value is None:
            merged.pop(key, None)
        elif _can_merge(old, value):
            merged[key] = _merge_member(_field(type_, key), old, value)
        else:
            _set_member(merged, key, without_nulls(value))
    return merged


def _can_merge(old: Any, value: Any) -> bool:
    """Return whether both are objects, or both are lists. An object may be an `Opaque`."""
    if isinstance(value, dict):
        return isinstance(old, dict)
    return isinstance(value, list) and isinstance(old, list)


def _delete_from(merged: Json, name: str, items: Any) -> None:
    """Apply a $deleteFromPrimitiveList directive to the list `merged[name]`."""
    old = merged.get(name)
    if items is None:
        merged.pop(name, None)
    elif isinstance(old, list) and isinstance(items, list) and (old or items):
        require_common_type(old, items)
        _, merged[name] = MergeKey("").partition_by_presence(old, items)


def _directive_field(key: str, directive: str, description: str) -> str:
    """Return the name of the field that a directive applies to."""
    actual, slash, name = key.partition("/")
    if actual != directive or not slash:
        raise MalformedPatchError(f"invalid patch format of {description}")
    return name


def _replace_or_delete(patch: Json) -> Json:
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
    """Return the schema of an object's member. Raises ValueError if there is none."""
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
    if isinstance(value, list):
        if _MERGE not in field.patch_strategies:
            return value
        merged, _ = _merge_list(field, old, value)
        return merged
    if _REPLACE in field.patch_strategies:
        return value
    # The members of a map have no schema.
    return _merge_object(field.type if field.is_single else None, old, value)


def _copy_retained_keys(current: Json, patch: Json) -> Json:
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


def _apply_element_order(type_: Type | None, merged: Json, patch: Json, directive_key: str) -> str:
    """Merge and reorder the list of a $setElementOrder directive; return its field name.

    Returns "" if there is no such list.
    """
    order = _require_list(patch[directive_key])
    name = _directive_field(directive_key, _SET_ORDER, "setElementOrder list")
    current = None if merged.get(name) is None else _require_list(merged[name])
    patch_items = _require_list(patch[name]) if name in patch else None
    field = _field(type_, name)
    merge_key = MergeKey(field.merge_key)
    check_order(merge_key, patch_items or [], order)
    if current is None and patch_items is None:
        return ""
    if patch_items is None:
        combined = current or []
        previous_order = current or []
    elif current is None:
        combined = _without_directives(patch_items)
        previous_order = []
    elif _MERGE in field.patch_strategies:
        combined, previous_order = _merge_list(field, current, patch_items)
    else:
        combined = patch_items
        previous_order = current
    items_in_order, others = merge_key.partition_by_presence(combined, order)
    require_common_type(current or [], patch_items or [])
    merged[name] = interleaved(merge_key, items_in_order, others, order, previous_order)
    return name


def _require_list(value: Any) -> list[Any]:
    if not isinstance(value, list):
        raise ValueError(f"expected a []interface {{}}, but received a {golang.type_of(value)}")
    return value


def _merge_list(field: Field, current: list[Any], patch: list[Any]) -> tuple[list[Any], list[Any]]:
    """Return the merged list, and the "current" list that a $setElementOrder must be ordered by.

    Go merges in place, which overwrites the current list before it is used for ordering. The second
    result imitates that. If a patch deletes `a` from [a, b, c] and adds `d` and `e`, the second
    result is [b, c, d]: the remaining items move up, and new ones fill the freed positions.

    Kubernetes: `mergeSlice`.
    """
    if not current and not patch:
        return current, current
    merge_key = MergeKey(field.merge_key)
    if require_common_type(current, patch) is not dict:
        return _merge_scalars(merge_key, current, patch), current
    items = _plain_items(merge_key, patch)
    deleted_keys = {merge_key.identity_of(item) for item in patch if merge_key.is_deletion(item)}
    remaining = merge_key.without(current, deleted_keys)
    if any(item.get(_PATCH) == _REPLACE for item in patch):
        return interleaved(merge_key, [], others=items, order=[], current=items), remaining
    merged = list(remaining)
    positions = merge_key.first_positions(remaining)
    for item in items:
        index = positions.setdefault(merge_key.identity_of(item), len(merged))
        if index == len(merged):  # its key is new
            merged.append(item)
        else:
            merged[index] = _merge_object(field.type, merged[index], item)
    overwritten_current = [*merged[: len(current)], *current[len(merged) :]]
    patched, others = merge_key.partition_by_presence(merged, items)
    ordered = interleaved(merge_key, patched, others, order=items, current=remaining)
    return ordered, overwritten_current


def _merge_scalars(merge_key: MergeKey, current: list[Any], patch: list[Any]) -> list[Any]:
    """Return the union of two lists of scalars, without duplicates."""
    _, added = merge_key.partition_by_presence(patch, current)
    combined = [*current, *added]
    unique = [combined[index] for index in merge_key.first_positions(combined).values()]
    patched, others = merge_key.partition_by_presence(unique, patch)
    return interleaved(merge_key, patched, others, order=patch, current=current)


def _plain_items(merge_key: MergeKey, patch: list[Json]) -> list[Json]:
    """Return a patch's items without directives. Raises ValueError for an unknown directive."""
    for item in patch:
        directive = item.get(_PATCH, _REPLACE)  # the default lets a plain item pass the checks
        if directive == _MERGE:
            raise ValueError("merging lists cannot yet be specified in the patch")
        if directive not in (_REPLACE, _DELETE):
            raise _unknown_directive(item)
        if directive == _DELETE:
            merge_key.identity_of(item)  # raises for an item without the merge key
    return [item for item in patch if _PATCH not in item]


def _set_member(merged: Json, name: str, value: Any) -> None:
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
        return [item for item in map(_without_directives, value) if item is not _MISSING]
    return value
