"""Spells the JSON of a custom resource as kube-apiserver does: sorted, and escaped for HTML.

A Go client keeps a free-form part of an object as bytes, and may compare them with its own.
"""

from typing import Any, Final

import orjson

from pybernetes.formats import go_marshal, json_parts
from pybernetes.machinery import json_values
from pybernetes.machinery.resource import Json

from .json_types import INT64_END

_HEAD: Final = ("kind", "apiVersion", "metadata")
"""These members are not free-form, and other code relies on their order and spelling."""


def spelled(tree: Json, stored: bytes | None) -> Json:
    """Return an object whose members, such as `spec`, are encoded already.

    A member that equals the one in the `stored` JSON keeps its bytes. Releases up to 0.5.0 stored
    another spelling, and an operator that hashes the bytes would take a new one for a change.
    """
    stored_members = json_parts.members(stored) if stored else {}
    result = dict(tree)
    for name, value in tree.items():
        if name in _HEAD:
            continue
        text = go_marshal.marshal(value)
        stored_text = bytes(stored_members.get(name, text))
        is_respelled = stored_text != text and json_values.equal(orjson.loads(stored_text), value)
        result[name] = orjson.Fragment(stored_text if is_respelled else text)
    return result


def adds_whole_floats(new: Json, stored: Json) -> bool:
    """Return whether `new` has a number such as `1.0`, which is stored as `1`.

    kube-apiserver compares a float with the stored integer, and so sees a change every time.
    """
    if not go_marshal.may_respell_floats(orjson.dumps(new)):  # quicker than walking the tree
        return False
    return _has_whole_float(new) and not _has_whole_float(stored)


def _has_whole_float(value: Any) -> bool:
    if isinstance(value, dict | list):
        children = value.values() if isinstance(value, dict) else value
        return any(map(_has_whole_float, children))
    return isinstance(value, float) and value.is_integer() and abs(value) < INT64_END
