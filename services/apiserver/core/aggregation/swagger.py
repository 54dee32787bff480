"""Merges our OpenAPI v2 document with those of extension API servers.

Source: k8s.io/kube-openapi/pkg/aggregator.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from pybernetes.machinery.resource import Json

_SECTIONS: Final = ("definitions", "parameters")
"""The sections that `$ref` can point to, as in `#/definitions/NAME`."""

_Entry = tuple[str, str]
"""The section and the name of something that a `$ref` points to."""


def merged(local: Json, others: Mapping[str, Json]) -> Json:
    """Merge the other documents' paths, and everything they reference, into the local document.

    `others` is keyed by each server's path prefix, such as `apis/example.com/v1`. Conflicting names
    are renamed.
    """
    result = {**local, "paths": dict(local["paths"])}
    for section in _SECTIONS:
        result[section] = dict(local.get(section) or {})
    for prefix, document in others.items():
        paths = {
            path: item
            for path, item in (document.get("paths") or {}).items()
            if f"{path}/".startswith(f"/{prefix}/") and path not in result["paths"]
        }
        new_names = _merged_names(result, document, _reachable_entries(document, paths))
        for (section, name), new_name in new_names.items():
            result[section][new_name] = _rewrite_references(document[section][name], new_names)
        for path, item in paths.items():
            result["paths"][path] = _rewrite_references(item, new_names)
    return result


def _reachable_entries(document: Json, tree: Any) -> list[_Entry]:
    """Return the document's entries that the JSON `tree` references, directly or indirectly."""
    visited: dict[_Entry, None] = {}
    pending = list(_references(tree))
    while pending:
        reference = pending.pop()
        section, name = reference
        if reference in visited or name not in (document.get(section) or {}):
            continue
        visited[reference] = None
        pending.extend(_references(document[section][name]))
    return list(visited)


def _references(tree: Any) -> Iterator[_Entry]:
    if isinstance(tree, dict):
        target = tree.get("$ref")
        if isinstance(target, str):
            yield _split(target)
        for child in tree.values():
            yield from _references(child)
    elif isinstance(tree, list):
        for child in tree:
            yield from _references(child)


def _split(target: str) -> _Entry:
    """Split `#/definitions/NAME` into section and name."""
    section, _, name = target.removeprefix("#/").partition("/")
    return section, name


def _merged_names(result: Json, document: Json, required: Sequence[_Entry]) -> dict[_Entry, str]:
    """Return the merged name of each entry, renaming those that conflict with an existing one.

    An entry that references a conflicting entry is renamed too.
    """
    conflicting = {
        (section, name)
        for section, name in required
        if name in result[section] and result[section][name] != document[section][name]
    }
    is_complete = False
    while not is_complete:
        referrers = {
            (section, name)
            for section, name in required
            if conflicting.intersection(_references(document[section][name]))
        }
        is_complete = referrers <= conflicting
        conflicting |= referrers
    return {
        (section, name): _free_name(result[section], name)
        if (section, name) in conflicting
        else name
        for section, name in required
    }


def _free_name(existing: Mapping[str, Any], name: str) -> str:
    """Return the first of `NAME`, `NAME_v2`, `NAME_v3` and so on that is not in `existing`."""
    new_name = name
    number = 1
    while new_name in existing:
        number += 1
        new_name = f"{name}_v{number}"
    return new_name


def _rewrite_references(tree: Any, new_names: Mapping[_Entry, str]) -> Any:
    """Return a copy with every `$ref` rewritten to the new names."""
    if isinstance(tree, list):
        return [_rewrite_references(child, new_names) for child in tree]
    if not isinstance(tree, dict):
        return tree
    renamed_tree = {key: _rewrite_references(value, new_names) for key, value in tree.items()}
    target = tree.get("$ref")
    if isinstance(target, str):
        section, name = _split(target)
        renamed_tree["$ref"] = f"#/{section}/{new_names.get((section, name), name)}"
    return renamed_tree
