"""Turns an edit in the web console's YAML editor into a merge patch for the current object.

This is a three-way merge of the object as it was opened (`original`, or the base), the user's text
(`edited`, or local), and the object as it is now (`current`, or remote).

Differs: `kubectl edit` overwrites a field that another client changed meanwhile. Here that is a
Conflict, while changes to other fields, and to other items of a list, are kept.

`with_status` is for a resource without a status subresource, where status is an ordinary field.
"""

import difflib
from collections.abc import Callable, Iterator
from typing import Any

import orjson

from pybernetes.formats import yaml_values
from pybernetes.machinery.errors import BadRequest, Conflict
from pybernetes.machinery.resource import Json

_SERVER_METADATA = ("managedFields", "resourceVersion", "generation", "creationTimestamp", "uid")
_IDENTITY_FIELDS = ("apiVersion", "kind", "metadata.name", "metadata.namespace")
_MERGE_KEYS = ("name", "mountPath", "containerPort", "port", "key", "type")
"""Candidate merge keys; the first that is unique among a list's items is used."""
_MISSING: Any = object()
"""Stands for a field that is absent, as opposed to one that is null."""


def source(obj: Json, *, with_status: bool = False) -> str:
    """Return the YAML to edit, including the UID so that a recreated object is detected."""
    tree = _editable_fields(obj, with_status)
    tree["metadata"]["uid"] = obj["metadata"].get("uid", "")
    return _dump(tree)


def check(original: Json, edited: Json, current: Json, *, with_status: bool = False) -> list[str]:
    """Return a warning for each server-set field that the user changed, since it is not sent.

    Raises BadRequest if the edit changes the object's identity, and Conflict if the object was
    recreated meanwhile.
    """
    for path in _IDENTITY_FIELDS:
        old_value = _field_at(current, path)
        new_value = _field_at(edited, path)
        if new_value != old_value:
            raise BadRequest(f'{path} cannot be changed: it must be "{old_value or ""}"')
    if _field_at(original, "metadata.uid") not in (None, _field_at(current, "metadata.uid")):
        raise Conflict("the object was deleted and created again while you edited it")
    ignored = [] if with_status else ["status"]
    ignored += [f"metadata.{key}" for key in _SERVER_METADATA]
    warnings = []
    for path in ignored:
        unedited_values = (None, _field_at(original, path), _field_at(current, path))
        if _field_at(edited, path) not in unedited_values:
            warnings.append(f"{path} is set by the server; your value is ignored")
    return warnings


def patch(original: Json, edited: Json, current: Json, *, with_status: bool = False) -> Json:
    """Return a merge patch with the user's changes. Raises Conflict.

    The patch carries the resourceVersion of `current`, so it fails if the object changes again.
    """
    base = _editable_fields(original, with_status)
    local = _editable_fields(edited, with_status)
    remote = _editable_fields(current, with_status)
    changes = _compute_merge_patch(remote, _merge_three_way(base, local, remote, path=""))
    version = current["metadata"]["resourceVersion"]
    return {**changes, "metadata": {**changes.get("metadata", {}), "resourceVersion": version}}


def diff(before: Json, after: Json, *, with_status: bool = False) -> list[str]:
    """Return the lines of a unified diff, without its file names."""
    old = _dump(_editable_fields(before, with_status)).split("\n")[:-1]
    new = _dump(_editable_fields(after, with_status)).split("\n")[:-1]
    lines = list(difflib.unified_diff(old, new, lineterm=""))
    return lines[2:]  # without the "---" and "+++" lines


def _dump(tree: Json) -> str:
    return yaml_values.dump(tree, sort_keys=True, for_editing=True)


def _field_at(obj: Json, path: str) -> Any:
    """Return a field such as `kind` or `metadata.name`, or None."""
    parent, _, key = path.rpartition(".")
    return (obj[parent] if parent else obj).get(key)


def _editable_fields(obj: Json, with_status: bool) -> Json:
    metadata = {key: value for key, value in obj["metadata"].items() if key not in _SERVER_METADATA}
    fields = {key: value for key, value in obj.items() if with_status or key != "status"}
    return {**fields, "metadata": metadata}


def _are_equal(value: Any, other: Any) -> bool:
    """Compare two values, distinguishing 1 from true unlike `==`."""
    if value is _MISSING or other is _MISSING:
        return value is other
    option = orjson.OPT_SORT_KEYS
    return orjson.dumps(value, option=option) == orjson.dumps(other, option=option)


def _compute_merge_patch(old: Json, new: Json) -> Json:
    """Return the JSON merge patch that turns `old` into `new`."""
    changes: Json = {key: None for key in old if key not in new}
    for key, value in new.items():
        before = old.get(key, _MISSING)
        if not _are_equal(before, value):
            is_nested = isinstance(before, dict) and isinstance(value, dict)
            changes[key] = _compute_merge_patch(before, value) if is_nested else value
    return changes


def _merge_three_way(base: Any, local: Any, remote: Any, path: str) -> Any:
    """Merge one value, which may be _MISSING on any side. Raises Conflict, naming `path`."""
    if _are_equal(base, local) or _are_equal(local, remote):
        return remote
    if _are_equal(base, remote):
        return local
    if base is _MISSING and isinstance(local, dict | list):
        base = type(local)()  # both sides have added it, so merge their entries
    sides = (base, local, remote)
    if all(isinstance(side, dict) for side in sides):
        return dict(_merge_members(base, local, remote, lambda key: f"{path}.{key}"))
    if all(isinstance(side, list) for side in sides):
        for key in _MERGE_KEYS:
            is_unique = all(len(_by_key(side, key)) == len(side) for side in sides)
            if is_unique:
                return _merge_items(
                    _by_key(base, key), _by_key(local, key), _by_key(remote, key), path
                )
    raise _conflict(path)


def _merge_members(
    base: Json, local: Json, remote: Json, path_of: Callable[[str], str]
) -> Iterator[tuple[str, Any]]:
    """Yield the merged entries of a map. `path_of` returns the path of a key, for errors."""
    for key in {**local, **remote}:
        merged = _merge_three_way(
            base.get(key, _MISSING),
            local.get(key, _MISSING),
            remote.get(key, _MISSING),
            path_of(key),
        )
        if merged is not _MISSING:
            yield key, merged


def _by_key(items: list[Any], key: str) -> Json:
    return {str(item[key]): item for item in items if isinstance(item, dict) and key in item}


def _merge_items(base: Json, local: Json, remote: Json, path: str) -> list[Any]:
    """Merge three versions of a list. Each is given as a dictionary from merge key to item.

    Order matters, as in `env`. The side that has reordered the items decides it, and each item that
    the other side has added is inserted after its predecessor.
    """
    merged = dict(_merge_members(base, local, remote, lambda key: f"{path}[{key}]"))

    def is_reordered(side: Json) -> bool:
        # Compare the order of the keys that both `side` and `base` have.
        return [key for key in side if key in base] != [key for key in base if key in side]

    if is_reordered(local) and is_reordered(remote) and list(local) != list(remote):
        raise _conflict(path)
    leading, following = (local, remote) if is_reordered(local) else (remote, local)
    order = list(leading)
    position = 0
    for key in following:
        if key not in leading:
            order.insert(position, key)
        position = order.index(key) + 1
    return [merged[key] for key in order if key in merged]


def _conflict(path: str) -> Conflict:
    field = path.removeprefix(".")
    return Conflict(f"{field} was changed by someone else while you edited it; edit it again")
