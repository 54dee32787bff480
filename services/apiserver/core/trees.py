"""Accessors for JSON trees in which any field may be missing.

One write request calls them hundreds of times. For speed, each accessor therefore repeats the
lookup for a path without dots, and calls the general function `at` only otherwise.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import memoized


def at(tree: Any, path: str) -> Any:
    """Return the value at a dotted path, or None if any part is missing."""
    if "." not in path:
        return tree.get(path) if isinstance(tree, dict) else None
    for key in _keys(path):
        if not isinstance(tree, dict):
            return None
        tree = tree.get(key)
    return tree


@memoized
def _keys(path: str) -> tuple[str, ...]:
    return tuple(path.split("."))


def text_at(tree: Any, path: str) -> str:
    """Return the string at a path, "" if missing."""
    value = tree.get(path) if type(tree) is dict and "." not in path else at(tree, path)
    return value if isinstance(value, str) else ""


def int_at(tree: Any, path: str) -> int:
    """Return the integer at a path, 0 if missing."""
    value = tree.get(path) if type(tree) is dict and "." not in path else at(tree, path)
    return value if isinstance(value, int) else 0


def list_at(tree: Any, path: str) -> list[Any]:
    """Return the list at a path, empty if missing."""
    value = tree.get(path) if type(tree) is dict and "." not in path else at(tree, path)
    return value if isinstance(value, list) else []


def dict_at(tree: Any, path: str) -> Json:
    """Return the object at a path, empty if missing."""
    value = tree.get(path) if type(tree) is dict and "." not in path else at(tree, path)
    return value if isinstance(value, dict) else {}


def indexed(tree: Any, path: str, base: str = "") -> Sequence[tuple[str, Any]]:
    """Return (field path, item) for each item of a list, such as `("spec.ports[0]", port)`.

    `base` is put in front of each field path. It is the path of `tree`, with a trailing dot.
    """
    value = tree.get(path) if type(tree) is dict and "." not in path else at(tree, path)
    if not isinstance(value, list):
        return ()
    return [(f"{base}{path}[{index}]", item) for index, item in enumerate(value)]


def ensure(tree: Json, key: str) -> Json:
    """Return the object under `key`, creating it if missing."""
    value = tree.get(key)
    if not isinstance(value, dict):
        value = tree[key] = {}
    return value


def without(tree: Mapping[str, Any], *keys: str) -> Json:
    """Return a shallow copy without some members."""
    rest = dict(tree)
    for key in keys:
        rest.pop(key, None)
    return rest


def bytes_of(entries: Mapping[str, str]) -> int:
    """Return the size of all keys and values of a map of strings."""
    return len("".join([*entries, *entries.values()]).encode())


def name_of(obj: Any) -> str:
    """Return `metadata.name`."""
    return text_at(obj, "metadata.name")


def namespace_of(obj: Any) -> str:
    """Return `metadata.namespace`."""
    return text_at(obj, "metadata.namespace")


def labels_of(obj: Any) -> dict[str, str]:
    """Return `metadata.labels`."""
    return dict_at(obj, "metadata.labels")


def annotations_of(obj: Any) -> dict[str, str]:
    """Return `metadata.annotations`."""
    return dict_at(obj, "metadata.annotations")


def gvk_text(tree: Any) -> str:
    """Return an object's type as Go prints it, such as `apps/v1, Kind=Deployment`."""
    group, _, version = text_at(tree, "apiVersion").rpartition("/")
    return f"{group}/{version}, Kind={text_at(tree, 'kind')}"
