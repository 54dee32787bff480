"""Validates the list types (set, map) and embedded resources of a custom resource.

Items of sets and map lists must be unique; embedded resources need apiVersion and kind. Only
schemas that contain such a construct are compiled to a closure; other values are not visited.
Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/{listtype,
objectmeta}/validation.go.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final

import orjson

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json, Resource

from .. import meta
from ..resource import Strategy
from ..rules import checks
from ..rules.checks import Causes
from .coercion import EMBEDDED

Check = Callable[[Any, str, list[Cause]], None]
"""A check function: takes a value, its path and the causes so far."""
CheckFactory = Callable[[Json], Check | None]
"""Builds the check for one schema node, without its subschemas."""

_LIST_TYPE: Final = "x-kubernetes-list-type"


class _Embedded(Strategy):
    """The strategy for embedded resources: a name may be any valid URL path segment."""

    allows_unqualified_finalizers = True
    name_rule = staticmethod(names.path_segment)


_PLAIN: Final = _Embedded()


def unique(schema: Json) -> Check | None:
    """Compile the uniqueness check for sets and map lists, or return None if there are none."""
    return _compiled(schema, _list)


def embedded(schema: Json) -> Check | None:
    """Compile the check for embedded resources, or return None if there are none."""
    return _compiled(schema, lambda each: _object if each.get(EMBEDDED) else None)


def _compiled(schema: Json, make_check: CheckFactory) -> Check | None:
    properties = schema.get("properties") or {}
    members = {
        name: child_check
        for name, child in properties.items()
        if (child_check := _compiled(child, make_check))
    }
    additional = schema.get("additionalProperties")
    items = schema.get("items")
    others = _compiled(additional, make_check) if isinstance(additional, dict) else None
    of_item = _compiled(items, make_check) if isinstance(items, dict) else None
    node_check = make_check(schema)
    if not (members or others or of_item or node_check):
        return None

    def check(value: Any, path: str, causes: list[Cause]) -> None:
        if node_check is not None:
            node_check(value, path, causes)
        if value.__class__ is dict:
            for name, child_check in members.items():
                if name in value:
                    child_check(value[name], f"{path}.{name}" if path else name, causes)
            if others is not None:
                for name, item in value.items():
                    if name not in properties:
                        others(item, f"{path}[{name}]", causes)
        elif value.__class__ is list and of_item is not None:
            for index, item in enumerate(value):
                of_item(item, f"{path}[{index}]", causes)

    return check


def _list(schema: Json) -> Check | None:
    kind = schema.get(_LIST_TYPE)
    keys = tuple(schema.get("x-kubernetes-list-map-keys") or ())
    if kind not in ("set", "map"):
        return None

    def of_set(value: Any, path: str, causes: list[Cause]) -> None:
        if value.__class__ is list and len(value) > 1:
            causes += [
                checks.duplicate(f"{path}[{at}]", value[at]) for at in _duplicate_indexes(value)
            ]

    def of_map(value: Any, path: str, causes: list[Cause]) -> None:
        if value.__class__ is not list:
            return
        for at, item in enumerate(value):
            if item is not None and item.__class__ is not dict:
                detail = "must be an object for an array of list-type map"
                causes.append(checks.invalid(f"{path}[{at}]", item, detail))
                return
        if len(value) > 1:
            item_keys = [
                {key: item[key] for key in keys if key in item} if item else {} for item in value
            ]
            causes += [
                checks.duplicate(f"{path}[{at}]", item_keys[at])
                for at in _duplicate_indexes(item_keys)
            ]

    return of_set if kind == "set" else of_map


def _duplicate_indexes(items: list[Any]) -> Iterator[int]:
    """Yield the index of the first duplicate of each repeated item."""
    seen: dict[Any, int] = {}
    for at, item in enumerate(items):
        is_tree = item.__class__ is dict or item.__class__ is list
        key = orjson.dumps(item, option=orjson.OPT_SORT_KEYS) if is_tree else (item.__class__, item)
        seen[key] = seen.get(key, 0) + 1
        if seen[key] == 2:
            yield at


def _object(value: Any, path: str, causes: list[Cause]) -> None:
    """Require apiVersion, kind and well-formed metadata on an embedded resource."""
    if value.__class__ is not dict:
        return
    at = f"{path}." if path else ""
    for key, validate in (("apiVersion", _version), ("kind", _kind)):
        if key not in value:
            causes.append(checks.required(f"{at}{key}"))
        elif value[key].__class__ is not str:
            causes.append(checks.invalid(f"{at}{key}", value[key], "must be a string"))
        elif not value[key]:
            causes.append(checks.invalid(f"{at}{key}", "", "must not be empty"))
        elif detail := validate(value[key]):
            causes.append(checks.invalid(f"{at}{key}", value[key], detail))
    if value.get("metadata").__class__ is dict:
        causes += _metadata(value["metadata"], at)


def _version(version: str) -> str:
    return f"unexpected GroupVersion string: {version}" if version.count("/") > 1 else ""


def _kind(kind: str) -> str:
    errors = names.dns1035_label(kind.lower())
    detail = "may have mixed case, but should otherwise match: "
    return detail + ",".join(errors) if errors else ""


def _metadata(metadata: Json, at: str) -> Causes:
    """Validate ObjectMeta as for any object, except that the name is optional."""
    namespaced = bool(metadata.get("namespace"))
    obj = {"metadata": {**metadata, "name": metadata.get("name") or "fakename"}}
    for cause in meta.validate_metadata(obj, Resource("", "", "", "", namespaced), _PLAIN):
        yield Cause(f"{at}{cause.field}", cause.reason, cause.message)
