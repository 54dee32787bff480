"""Merges our OpenAPI v2 document with those of extension API servers.

Source: k8s.io/kube-openapi/pkg/aggregator.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from pybernetes.machinery.resource import Json

_PARTS: Final = ("definitions", "parameters")
"""The sections that `$ref` can point to, as in `#/definitions/NAME`."""


def merged(local: Json, others: Mapping[str, Json]) -> Json:
    """Merge the other documents' paths, and everything they reference, into the local document.

    `others` is keyed by each server's path prefix, such as `apis/example.com/v1`. Conflicting names
    are renamed.
    """
    result = {**local, "paths": dict(local["paths"])}
    for part in _PARTS:
        result[part] = dict(local.get(part) or {})
    for root, document in others.items():
        paths = {
            path: item
            for path, item in (document.get("paths") or {}).items()
            if f"{path}/".startswith(f"/{root}/") and path not in result["paths"]
        }
        names = _names(result, document, _reachable(document, paths))
        for (part, name), new_name in names.items():
            result[part][new_name] = _renamed(document[part][name], names)
        for path, item in paths.items():
            result["paths"][path] = _renamed(item, names)
    return result


def _reachable(document: Json, start: Any) -> list[tuple[str, str]]:
    """Return the transitive closure of a tree's references."""
    visited: dict[tuple[str, str], None] = {}
    pending = list(_references(start))
    while pending:
        part, name = reference = pending.pop()
        if reference in visited or name not in (document.get(part) or {}):
            continue
        visited[reference] = None
        pending.extend(_references(document[part][name]))
    return list(visited)


def _references(tree: Any) -> Iterator[tuple[str, str]]:
    if isinstance(tree, dict):
        target = tree.get("$ref")
        if isinstance(target, str):
            yield _split(target)
        for each in tree.values():
            yield from _references(each)
    elif isinstance(tree, list):
        for each in tree:
            yield from _references(each)


def _split(target: str) -> tuple[str, str]:
    """Split `#/definitions/NAME` into section and name."""
    part, _, name = target.removeprefix("#/").partition("/")
    return part, name


def _names(
    result: Json, document: Json, required: Sequence[tuple[str, str]]
) -> dict[tuple[str, str], str]:
    """Return the merged name of each entry, renaming those that conflict with an existing one.

    An entry that references a conflicting entry is renamed too.
    """
    conflicting = {
        (part, name)
        for part, name in required
        if name in result[part] and result[part][name] != document[part][name]
    }
    is_complete = False
    while not is_complete:
        conflicts = {
            (part, name)
            for part, name in required
            if conflicting.intersection(_references(document[part][name]))
        }
        is_complete = conflicts <= conflicting
        conflicting |= conflicts
    return {
        (part, name): _free_name(result[part], name) if (part, name) in conflicting else name
        for part, name in required
    }


def _free_name(existing: Mapping[str, Any], name: str) -> str:
    new_name = name
    number = 1
    while new_name in existing:
        number += 1
        new_name = f"{name}_v{number}"
    return new_name


def _renamed(tree: Any, names: Mapping[tuple[str, str], str]) -> Any:
    """Return a copy with every `$ref` rewritten to the new names."""
    if isinstance(tree, list):
        return [_renamed(each, names) for each in tree]
    if not isinstance(tree, dict):
        return tree
    renamed_tree = {key: _renamed(value, names) for key, value in tree.items()}
    target = tree.get("$ref")
    if isinstance(target, str):
        part, name = _split(target)
        renamed_tree["$ref"] = f"#/{part}/{names.get((part, name), name)}"
    return renamed_tree
