"""Validation of the rules, selectors and matchConditions of webhooks and policies.

Source: Kubernetes pkg/apis/admissionregistration/validation.
"""

from collections.abc import Sequence
from typing import Any, Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import trees
from . import checks
from .checks import Causes

CONDITIONS_MAX: Final = 64

FAILURE_POLICIES: Final = ("Fail", "Ignore")
MATCH_POLICIES: Final = ("Equivalent", "Exact")
REINVOCATION_POLICIES: Final = ("IfNeeded", "Never")

_OPERATIONS: Final = ("*", "CONNECT", "CREATE", "DELETE", "UPDATE")
_SCOPES: Final = ("*", "Cluster", "Namespaced")


def rule(path: str, found: Json) -> Causes:
    """Validate a rule's operations, API groups, versions, resources and scope."""
    field, operations = f"{path}.operations", trees.items(found, "operations")
    yield from checks.all_or_some(field, operations, "operations")
    for index, operation in enumerate(operations):
        if operation not in _OPERATIONS:
            yield checks.not_supported(f"{field}[{index}]", operation, _OPERATIONS)
    yield from checks.all_or_some(
        f"{path}.apiGroups", trees.items(found, "apiGroups"), "API groups"
    )
    versions = trees.items(found, "apiVersions")
    yield from checks.all_or_some(f"{path}.apiVersions", versions, "API versions")
    for index, version in enumerate(versions):
        if not version:
            yield checks.required(f"{path}.apiVersions[{index}]")
    yield from _resources(f"{path}.resources", trees.items(found, "resources"))
    yield from checks.one_of(f"{path}.scope", found.get("scope"), _SCOPES)


def match_resources(path: str, found: Json) -> Causes:
    """Validate a policy's matchResources: selectors, resourceRules and excludeResourceRules."""
    yield from checks.chosen(f"{path}.matchPolicy", found.get("matchPolicy"), MATCH_POLICIES)
    for key in ("namespaceSelector", "objectSelector"):
        if found.get(key) is None:
            yield checks.required(f"{path}.{key}")
        yield from checks.label_selector(f"{path}.{key}", found.get(key))
    for key in ("resourceRules", "excludeResourceRules"):
        for place, each in trees.indexed(found, key, f"{path}."):
            listed = trees.items(each, "resourceNames")
            for index, name in enumerate(listed):
                field = f"{place}.resourceNames[{index}]"
                yield from checks.named(field, name, names.path_segment)
                if name in listed[:index]:
                    yield checks.duplicate(field, name)
            yield from rule(place, each)


def conditions(path: str, listed: Sequence[Any], *, params: bool = False) -> Causes:
    """Require each matchCondition to have a unique name and a boolean expression.

    `params`: whether expressions may use the `params` variable.
    """
    if len(listed) > CONDITIONS_MAX:
        yield checks.too_many(path, len(listed), CONDITIONS_MAX)
    seen: set[str] = set()
    for index, found in enumerate(listed):
        place, name = f"{path}[{index}]", found.get("name") or ""
        if text := (found.get("expression") or "").strip():
            yield from _condition(f"{place}.expression", text, params=params)
        else:
            yield checks.required(f"{place}.expression")
        yield from checks.unless_empty(f"{place}.name", name, names.qualified_name)
        if name and name in seen:
            yield checks.duplicate(f"{place}.name", name)
        seen.add(name)


def _condition(field: str, text: str, *, params: bool) -> Causes:
    from ..admission import expressions  # lazy: CEL is slow to import

    if fault := expressions.condition_fault(text, params=params):
        yield checks.invalid(field, text, fault)


def _resources(field: str, listed: Sequence[str]) -> Causes:
    """Forbid overlapping resources: `pods/*` covers `pods/log`, and `*/*` covers everything."""
    if not listed:
        yield checks.required(field)
    whole: set[str] = set()  # resources listed as `resource/*`
    everywhere: set[str] = set()  # subresources listed as `*/subresource`
    for index, text in enumerate(listed):
        resource, slash, subresource = text.partition("/")
        if not text:
            yield checks.required(f"{field}[{index}]")
        if not slash:
            continue
        for is_covered, cover in (
            (resource in whole, f"{resource}/*"),
            (subresource in everywhere, f"*/{subresource}"),
        ):
            if is_covered:
                detail = f"if '{cover}' is present, must not specify {text}"
                yield checks.invalid(f"{field}[{index}]", text, detail)
        if subresource == "*":
            whole.add(resource)
        if resource == "*":
            everywhere.add(subresource)
    if len(listed) > 1 and "*/*" in listed:
        detail = "if '*/*' is present, must not specify other resources"
        yield checks.invalid(field, listed, detail)
    plain = [text for text in listed if text and "/" not in text]
    if "*" in plain and plain[-1] != "*":
        detail = "if '*' is present, must not specify other resources without subresources"
        yield checks.invalid(field, listed, detail)
