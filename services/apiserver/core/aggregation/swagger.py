"""Merges our OpenAPI v2 document with those of extension API servers.

Source: k8s.io/kube-openapi/pkg/aggregator.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from pybernetes.machinery.resource import Json

_PARTS: Final = ("definitions", "parameters")
"""What paths refer to: `#/definitions/NAME`."""


def merged(ours: Json, others: Mapping[str, Json]) -> Json:
    """Return our document with the paths of others, and all that these refer to.

    `others` are by the root of which each server tells: `apis/example.com/v1`. What is called like
    something else gets another name.
    """
    whole = {**ours, "paths": dict(ours["paths"])}
    for part in _PARTS:
        whole[part] = dict(ours.get(part) or {})
    for root, document in others.items():
        paths = {
            path: item
            for path, item in (document.get("paths") or {}).items()
            if f"{path}/".startswith(f"/{root}/") and path not in whole["paths"]
        }
        names = _names(whole, document, _reachable(document, paths))
        for (part, name), given in names.items():
            whole[part][given] = _renamed(document[part][name], names)
        for path, item in paths.items():
            whole["paths"][path] = _renamed(item, names)
    return whole


def _reachable(document: Json, start: Any) -> list[tuple[str, str]]:
    """Return what a tree refers to, and what that refers to."""
    found: dict[tuple[str, str], None] = {}
    waiting = list(_references(start))
    while waiting:
        part, name = reference = waiting.pop()
        if reference in found or name not in (document.get(part) or {}):
            continue
        found[reference] = None
        waiting.extend(_references(document[part][name]))
    return list(found)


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
    """Return the part and the name that `#/definitions/NAME` means."""
    part, _, name = target.removeprefix("#/").partition("/")
    return part, name


def _names(
    whole: Json, document: Json, wanted: Sequence[tuple[str, str]]
) -> dict[tuple[str, str], str]:
    """Return how things are to be called: those that differ from a namesake get another name.

    They differ, too, if they refer to something that does.
    """
    others = {
        (part, name)
        for part, name in wanted
        if name in whole[part] and whole[part][name] != document[part][name]
    }
    is_complete = False
    while not is_complete:
        found = {
            (part, name)
            for part, name in wanted
            if others.intersection(_references(document[part][name]))
        }
        is_complete = found <= others
        others |= found
    return {
        (part, name): _free_name(whole[part], name) if (part, name) in others else name
        for part, name in wanted
    }


def _free_name(taken: Mapping[str, Any], name: str) -> str:
    given, number = name, 1
    while given in taken:
        number += 1
        given = f"{name}_v{number}"
    return given


def _renamed(tree: Any, names: Mapping[tuple[str, str], str]) -> Any:
    """Return a copy that refers to things by the names that they have got."""
    if isinstance(tree, list):
        return [_renamed(each, names) for each in tree]
    if not isinstance(tree, dict):
        return tree
    found = {key: _renamed(value, names) for key, value in tree.items()}
    target = tree.get("$ref")
    if isinstance(target, str):
        part, name = _split(target)
        found["$ref"] = f"#/{part}/{names.get((part, name), name)}"
    return found
