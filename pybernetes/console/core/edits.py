"""Turns a user's edit into a merge patch for the current object.

Differs: `kubectl edit` overwrites a field that another client changed meanwhile. Here that is a
Conflict, while changes to other fields, and to other items of a list, are kept.

`with_status` is for a resource without a status subresource, where status is an ordinary field.
"""

import difflib
from collections.abc import Iterator
from typing import Any

import orjson

from pybernetes.formats import yaml_values
from pybernetes.machinery.errors import BadRequest, Conflict
from pybernetes.machinery.resource import Json

_SERVER_METADATA = ("managedFields", "resourceVersion", "generation", "creationTimestamp", "uid")
_IDENTITY = ("apiVersion", "kind", "metadata.name", "metadata.namespace")
_ITEM_KEYS = ("name", "mountPath", "containerPort", "port", "key", "type")
"""Candidate merge keys; the first that is unique among a list's items is used."""
_MISSING: Any = object()


def source(obj: Json, *, with_status: bool = False) -> str:
    """Return the YAML to edit, including the UID so that a recreated object is detected."""
    tree = _editable(obj, with_status)
    tree["metadata"]["uid"] = obj["metadata"].get("uid", "")
    return _dump(tree)


def check(
    original: Json, local_value: Json, current: Json, *, with_status: bool = False
) -> list[str]:
    """Return warnings about changes that are not sent. Raises BadRequest, Conflict."""
    for path in _IDENTITY:
        old_value = _at(current, path)
        new_value = _at(local_value, path)
        if new_value != old_value:
            raise BadRequest(f'{path} cannot be changed: it must be "{old_value or ""}"')
    if _at(original, "metadata.uid") not in (None, _at(current, "metadata.uid")):
        raise Conflict("the object was deleted and created again while you edited it")
    ignored = [] if with_status else ["status"]
    return [
        f"{path} is set by the server; your value is ignored"
        for path in (*ignored, *(f"metadata.{key}" for key in _SERVER_METADATA))
        if _at(local_value, path) not in (None, _at(original, path), _at(current, path))
    ]


def patch(original: Json, local_value: Json, current: Json, *, with_status: bool = False) -> Json:
    """Return the merge patch with the user's changes, valid for this version. Raises Conflict."""
    base, local, remote = (
        _editable(each, with_status) for each in (original, local_value, current)
    )
    changes = _changes(remote, _merge(base, local, remote, ""))
    version = current["metadata"]["resourceVersion"]
    return {**changes, "metadata": {**changes.get("metadata", {}), "resourceVersion": version}}


def diff(before: Json, after: Json, *, with_status: bool = False) -> list[str]:
    """Return the lines of a unified diff, without its file names."""
    old, new = (_dump(_editable(each, with_status)).split("\n")[:-1] for each in (before, after))
    return list(difflib.unified_diff(old, new, lineterm=""))[2:]


def _dump(tree: Json) -> str:
    return yaml_values.dump(tree, sort_keys=True, for_editing=True)


def _at(obj: Json, path: str) -> Any:
    parent, _, key = path.rpartition(".")
    return (obj[parent] if parent else obj).get(key)


def _editable(obj: Json, with_status: bool) -> Json:
    metadata = {key: value for key, value in obj["metadata"].items() if key not in _SERVER_METADATA}
    fields = {key: value for key, value in obj.items() if with_status or key != "status"}
    return {**fields, "metadata": metadata}


def _same(one: Any, other: Any) -> bool:
    """Compare two values, distinguishing 1 from true unlike `==`."""
    if one is _MISSING or other is _MISSING:
        return one is other
    option = orjson.OPT_SORT_KEYS
    return orjson.dumps(one, option=option) == orjson.dumps(other, option=option)


def _changes(old: Json, new: Json) -> Json:
    changes: Json = {key: None for key in old if key not in new}
    for key, value in new.items():
        if not _same(before := old.get(key, _MISSING), value):
            is_nested = isinstance(before, dict) and isinstance(value, dict)
            changes[key] = _changes(before, value) if is_nested else value
    return changes


def _merge(base: Any, local: Any, remote: Any, path: str) -> Any:
    if _same(base, local) or _same(local, remote):
        return remote
    if _same(base, remote):
        return local
    if base is _MISSING and isinstance(local, dict | list):
        base = type(local)()
    sides = (base, local, remote)
    if all(isinstance(each, dict) for each in sides):
        return dict(_merge_members(base, local, remote, path + ".{}"))
    if all(isinstance(each, list) for each in sides):
        for key in _ITEM_KEYS:
            keyed = [_by_key(each, key) for each in sides]
            if all(len(one) == len(each) for one, each in zip(keyed, sides, strict=True)):
                return _merge_items(keyed[0], keyed[1], keyed[2], path)
    raise _conflict(path)


def _merge_members(base: Json, local: Json, remote: Json, path: str) -> Iterator[tuple[str, Any]]:
    """`path` has `{}` in place of the key."""
    before, _, after = path.rpartition("{}")
    for key in {**local, **remote}:
        old_value, local_value, remote_value = (
            each.get(key, _MISSING) for each in (base, local, remote)
        )
        if (
            merged := _merge(old_value, local_value, remote_value, before + key + after)
        ) is not _MISSING:
            yield key, merged


def _by_key(items: list[Any], key: str) -> Json:
    return {str(each[key]): each for each in items if isinstance(each, dict) and key in each}


def _merge_items(base: Json, local: Json, remote: Json, path: str) -> list[Any]:
    """Order matters, as in `env`: additions are inserted into the order of the side that
    reordered.
    """
    merged = dict(_merge_members(base, local, remote, path + "[{}]"))

    def is_reordered(side: Json) -> bool:
        return [key for key in side if key in base] != [key for key in base if key in side]

    if is_reordered(local) and is_reordered(remote) and list(local) != list(remote):
        raise _conflict(path)
    first, second = (local, remote) if is_reordered(local) else (remote, local)
    order = list(first)
    position = 0
    for key in second:
        if key not in first:
            order.insert(position, key)
        position = order.index(key) + 1
    return [merged[key] for key in order if key in merged]


def _conflict(path: str) -> Conflict:
    field = path.removeprefix(".")
    return Conflict(f"{field} was changed by someone else while you edited it; edit it again")
