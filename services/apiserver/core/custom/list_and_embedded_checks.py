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
from pybernetes.machinery.json_values import without_nulls
from pybernetes.machinery.resource import Json, Resource

from .. import meta
from ..resource import Strategy
from ..rules import checks
from ..rules.checks import Causes
from .coercion import EMBEDDED_RESOURCE

Check = Callable[[Any, str, list[Cause]], None]
"""A check function: takes a value, its path, and a list to which it appends its field errors."""
CheckFactory = Callable[[Json], Check | None]
"""Builds the check for one schema node, without its subschemas."""

_LIST_TYPE: Final = "x-kubernetes-list-type"


class _Embedded(Strategy):
    """The strategy for embedded resources: a name may be any valid URL path segment."""

    allows_unqualified_finalizers = True
    name_rule = staticmethod(names.path_segment_errors)


_EMBEDDED_STRATEGY: Final = _Embedded()


def compile_uniqueness(schema: Json) -> Check | None:
    """Compile the uniqueness check for sets and map lists, or return None if there are none."""
    return _compile(schema, _make_uniqueness_check)


def compile_embedded(schema: Json) -> Check | None:
    """Compile the check for embedded resources, or return None if there are none."""
    return _compile(schema, lambda node: _check_embedded if node.get(EMBEDDED_RESOURCE) else None)


def _compile(schema: Json, make_check: CheckFactory) -> Check | None:
    """Compile a check that applies `make_check` at every depth; None if it applies nowhere."""
    properties = schema.get("properties") or {}
    property_checks = {
        name: child_check
        for name, child in properties.items()
        if (child_check := _compile(child, make_check))
    }
    additional = schema.get("additionalProperties")
    items = schema.get("items")
    additional_check = _compile(additional, make_check) if isinstance(additional, dict) else None
    item_check = _compile(items, make_check) if isinstance(items, dict) else None
    node_check = make_check(schema)
    if not (property_checks or additional_check or item_check or node_check):
        return None

    def check(value: Any, path: str, causes: list[Cause]) -> None:
        if node_check is not None:
            node_check(value, path, causes)
        if value.__class__ is dict:
            for name, child_check in property_checks.items():
                if name in value:
                    child_check(value[name], f"{path}.{name}" if path else name, causes)
            if additional_check is not None:
                for name, item in value.items():
                    if name not in properties:
                        additional_check(item, f"{path}[{name}]", causes)
        elif value.__class__ is list and item_check is not None:
            for index, item in enumerate(value):
                item_check(item, f"{path}[{index}]", causes)

    return check


def _make_uniqueness_check(schema: Json) -> Check | None:
    list_type = schema.get(_LIST_TYPE)
    keys = tuple(schema.get("x-kubernetes-list-map-keys") or ())
    if list_type not in ("set", "map"):
        return None

    def check_set(value: Any, path: str, causes: list[Cause]) -> None:
        if value.__class__ is list and len(value) > 1:
            causes += [
                checks.duplicate(f"{path}[{index}]", value[index])
                for index in _duplicate_indexes(value)
            ]

    def check_map(value: Any, path: str, causes: list[Cause]) -> None:
        if value.__class__ is not list:
            return
        for index, item in enumerate(value):
            if item is not None and item.__class__ is not dict:
                detail = "must be an object for an array of list-type map"
                causes.append(checks.invalid(f"{path}[{index}]", item, detail))
                return
        if len(value) > 1:
            item_keys = [
                {key: item[key] for key in keys if key in item} if item else {} for item in value
            ]
            causes += [
                checks.duplicate(f"{path}[{index}]", item_keys[index])
                for index in _duplicate_indexes(item_keys)
            ]

    return check_set if list_type == "set" else check_map


def _duplicate_indexes(items: list[Any]) -> Iterator[int]:
    """Yield the index of the first duplicate of each repeated item."""
    counts: dict[Any, int] = {}
    for index, item in enumerate(items):
        is_tree = item.__class__ is dict or item.__class__ is list
        # Dicts and lists are unhashable, so their JSON is the key. For a scalar, the type keeps
        # `True` apart from `1`.
        key = orjson.dumps(item, option=orjson.OPT_SORT_KEYS) if is_tree else (item.__class__, item)
        counts[key] = counts.get(key, 0) + 1
        if counts[key] == 2:
            yield index


def _check_embedded(value: Any, path: str, causes: list[Cause]) -> None:
    """Require apiVersion, kind and well-formed metadata on an embedded resource."""
    if value.__class__ is not dict:
        return
    prefix = f"{path}." if path else ""
    for key, find_error in (("apiVersion", _api_version_error), ("kind", _kind_error)):
        if key not in value:
            causes.append(checks.required(f"{prefix}{key}"))
        elif value[key].__class__ is not str:
            causes.append(checks.invalid(f"{prefix}{key}", value[key], "must be a string"))
        elif not value[key]:
            causes.append(checks.invalid(f"{prefix}{key}", "", "must not be empty"))
        elif detail := find_error(value[key]):
            causes.append(checks.invalid(f"{prefix}{key}", value[key], detail))
    if value.get("metadata").__class__ is dict:
        causes += _validate_metadata(without_nulls(value["metadata"]), prefix)  # an apply has them


def _api_version_error(version: str) -> str:
    return f"unexpected GroupVersion string: {version}" if version.count("/") > 1 else ""


def _kind_error(kind: str) -> str:
    errors = names.dns1035_label_errors(kind.lower())
    detail = "may have mixed case, but should otherwise match: "
    return detail + ",".join(errors) if errors else ""


def _validate_metadata(metadata: Json, prefix: str) -> Causes:
    """Validate ObjectMeta as for any object, except that the name is optional."""
    namespaced = bool(metadata.get("namespace"))
    obj = {"metadata": {**metadata, "name": metadata.get("name") or "fakename"}}
    resource = Resource(group="", version="", kind="", plural="", namespaced=namespaced)
    for cause in meta.validate_metadata(obj, resource, _EMBEDDED_STRATEGY):
        yield Cause(f"{prefix}{cause.field}", cause.reason, cause.message)
