"""JSON Patch (RFC 6902) and JSON Merge Patch (RFC 7386). Neither changes its arguments.

The result may share unchanged parts with the original: treat both as values.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import orjson

from .errors import BadRequest, Invalid, RequestEntityTooLarge
from .json_values import equal

COPIED_BYTES_MAX = 3 << 20
"""The size limit for `copy` operations, as in Kubernetes: each one can double the document."""

OPERATIONS_MAX = 10_000  # as in Kubernetes; bounds the work that one patch can cause

_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,18}")


def merge(target: Any, patch: Any) -> Any:
    """Return `target` after a merge patch: null removes, objects merge, all else replaces.

    Unlike in the RFC, null members are also dropped from the objects in a list of the patch:
    `[{"a": null}]` becomes `[{}]`. Only a list that replaces an object is taken unchanged.
    """
    if isinstance(patch, list) and not isinstance(target, Mapping):
        return [None if item is None else merge(None, item) for item in patch]
    if not isinstance(patch, Mapping):
        return patch
    merged = dict(target) if isinstance(target, Mapping) else {}
    for key, value in patch.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = merge(merged.get(key), value)
    return merged


def diff(old: Any, new: Any) -> Any:
    """Return the merge patch that turns `old` into `new`; an empty dict if nothing differs."""
    if not (isinstance(old, Mapping) and isinstance(new, Mapping)):
        return new
    changes: dict[str, Any] = {key: None for key in old if key not in new}
    for key, value in new.items():
        if key not in old:
            changes[key] = value
        elif not equal(old[key], value):
            changes[key] = diff(old[key], value)
    return changes


def apply_json_patch(target: Any, operations: Any) -> Any:
    """Return `target` after a JSON patch.

    More lenient than the RFC: a missing member may be replaced, a missing value is null, and
    negative indices count from the end. Raises BadRequest if the patch is malformed,
    RequestEntityTooLarge if it is too long, Invalid if it does not apply to the target.
    """
    if not isinstance(operations, Sequence) or isinstance(operations, str):
        raise BadRequest("a JSON patch must be a list of operations")
    if len(operations) > OPERATIONS_MAX:
        raise RequestEntityTooLarge(
            "Request entity too large: The allowed maximum operations in a JSON patch is "
            f"{OPERATIONS_MAX}, got {len(operations)}"
        )
    copied_bytes = 0
    for operation in operations:
        if not isinstance(operation, Mapping):
            raise BadRequest("an operation of a JSON patch must be an object")
        if operation.get("op") == "copy":
            copied = _value_at(target, _parse_pointer(operation, "from"))
            copied_bytes += len(_encode(copied))
            if copied_bytes > COPIED_BYTES_MAX:
                raise not_applicable()
        target = _apply_operation(target, operation)
    return target


class FailedTest(Invalid):
    """A `test` operation of a JSON patch failed."""


def not_applicable() -> Invalid:
    """Return the generic error for a patch that does not apply; it gives no cause."""
    return Invalid("the server rejected our request due to an error in our request")


def _encode(value: Any) -> bytes:
    """Serialize a value with sorted keys, in order to measure or compare it."""
    try:
        return orjson.dumps(value, option=orjson.OPT_SORT_KEYS)
    except orjson.JSONEncodeError:
        raise BadRequest("exceeded max depth") from None


def _apply_operation(target: Any, operation: Mapping[str, Any]) -> Any:
    path = _parse_pointer(operation, "path")
    value = operation.get("value")
    match operation.get("op"):
        case "add" | "replace" | "remove" as op:
            return _edited(target, path, op, value)
        case "copy":
            return _edited(
                target, path, "add", _value_at(target, _parse_pointer(operation, "from"))
            )
        case "move":
            source = _parse_pointer(operation, "from")
            value = _value_at(target, source)
            return _edited(_edited(target, source, "remove", None), path, "add", value)
        case "test":
            if _encode(_value_at(target, path)) != _encode(value):
                raise FailedTest(not_applicable().message)
            return target
        case _:
            raise not_applicable()


def _parse_pointer(operation: Mapping[str, Any], member: str) -> list[str]:
    """Split the JSON pointer in an operation's "path" or "from": "/a/b~1c" gives ["a", "b/c"].

    Any text before the first slash is ignored.
    """
    pointer = operation.get(member) or ""
    if not isinstance(pointer, str):
        raise BadRequest(f"a JSON patch operation needs {member!r}, a JSON pointer")
    parts = pointer.split("/")[1:]
    if not parts:
        raise not_applicable()
    return [part.replace("~1", "/").replace("~0", "~") for part in parts]


def _edited(node: Any, path: Sequence[str], op: str, value: Any) -> Any:
    """Return an edited copy of `node`; only the nodes on the path are copied."""
    key = path[0]
    rest = path[1:]
    if isinstance(node, Mapping):
        if key not in node and (rest or op == "remove"):
            raise not_applicable()
        members = dict(node)
        if rest:
            members[key] = _edited(node[key], rest, op, value)
        elif op == "remove":
            del members[key]
        else:
            members[key] = value
        return members
    if not isinstance(node, list):
        raise not_applicable()
    items = list(node)
    if rest:
        index = _parse_index(key, len(node))
        items[index] = _edited(node[index], rest, op, value)
    elif op == "add":
        # "-" means the end. A list of n items has n + 1 places at which to insert.
        items.insert(len(node) if key == "-" else _parse_index(key, len(node) + 1), value)
    elif op == "remove":
        del items[_parse_index(key, len(node))]
    else:
        items[_parse_index(key, len(node))] = value
    return items


def _parse_index(key: str, size: int) -> int:
    """Resolve an index into a list of `size` items; negative ones count from the end."""
    if not _INTEGER.fullmatch(key):
        raise not_applicable()
    index = int(key)
    if not -size <= index < size:
        raise not_applicable()
    return index % size


def _value_at(node: Any, path: Sequence[str]) -> Any:
    """Return the value at a path; None if only the last member is missing."""
    *parents, last = path
    for key in parents:
        node = _child(node, key)
        if node is None:
            raise not_applicable()
    return _child(node, last)


def _child(node: Any, key: str) -> Any:
    if isinstance(node, Mapping):
        return node.get(key)
    if isinstance(node, list):
        return node[_parse_index(key, len(node))]
    raise not_applicable()
