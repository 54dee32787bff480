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


def rule(path: str, rule_spec: Json) -> Causes:
    """Validate a rule's operations, API groups, versions, resources and scope.

    Each of the first three lists must be "all or some": either just `*`, or values without `*`.
    """
    field = f"{path}.operations"
    operations = trees.list_at(rule_spec, "operations")
    yield from checks.all_or_some(field, operations, "operations")
    for index, operation in enumerate(operations):
        if operation not in _OPERATIONS:
            yield checks.not_supported(f"{field}[{index}]", operation, _OPERATIONS)
    yield from checks.all_or_some(
        f"{path}.apiGroups", trees.list_at(rule_spec, "apiGroups"), "API groups"
    )
    versions = trees.list_at(rule_spec, "apiVersions")
    yield from checks.all_or_some(f"{path}.apiVersions", versions, "API versions")
    for index, version in enumerate(versions):
        if not version:
            yield checks.required(f"{path}.apiVersions[{index}]")
    yield from _validate_resources(f"{path}.resources", trees.list_at(rule_spec, "resources"))
    yield from checks.unset_or_one_of(f"{path}.scope", rule_spec.get("scope"), _SCOPES)


def match_resources(path: str, match_spec: Json) -> Causes:
    """Validate a policy's matchResources: selectors, resourceRules and excludeResourceRules."""
    yield from checks.unset_or_one_of(
        f"{path}.matchPolicy", match_spec.get("matchPolicy"), MATCH_POLICIES
    )
    for key in ("namespaceSelector", "objectSelector"):
        if match_spec.get(key) is None:
            yield checks.required(f"{path}.{key}")
        yield from checks.label_selector(f"{path}.{key}", match_spec.get(key))
    for key in ("resourceRules", "excludeResourceRules"):
        for item_path, resource_rule in trees.indexed(match_spec, key, f"{path}."):
            resource_names = trees.list_at(resource_rule, "resourceNames")
            for index, name in enumerate(resource_names):
                field = f"{item_path}.resourceNames[{index}]"
                yield from checks.named(field, name, names.path_segment_errors)
                if name in resource_names[:index]:
                    yield checks.duplicate(field, name)
            yield from rule(item_path, resource_rule)


def conditions(path: str, items: Sequence[Any], *, params: bool = False) -> Causes:
    """Require each matchCondition to have a unique name and a boolean expression.

    `params`: whether expressions may use the `params` variable.
    """
    if len(items) > CONDITIONS_MAX:
        yield checks.too_many(path, len(items), CONDITIONS_MAX)
    seen_names: set[str] = set()
    for index, condition in enumerate(items):
        item_path = f"{path}[{index}]"
        name = condition.get("name") or ""
        if text := (condition.get("expression") or "").strip():
            yield from _validate_condition(f"{item_path}.expression", text, params=params)
        else:
            yield checks.required(f"{item_path}.expression")
        yield from checks.required_name(f"{item_path}.name", name, names.qualified_name_errors)
        if name and name in seen_names:
            yield checks.duplicate(f"{item_path}.name", name)
        seen_names.add(name)


def _validate_condition(field: str, text: str, *, params: bool) -> Causes:
    from . import expressions  # lazy: CEL is slow to import

    if error := expressions.condition_fault(text, params=params):
        yield checks.invalid(field, text, error)


def _validate_resources(field: str, resources: Sequence[str]) -> Causes:
    """Forbid overlapping resources: `pods/*` covers `pods/log`, and `*/*` covers everything."""
    if not resources:
        yield checks.required(field)
    wildcard_resources: set[str] = set()  # resources listed as `resource/*`
    wildcard_subresources: set[str] = set()  # subresources listed as `*/subresource`
    for index, entry in enumerate(resources):
        resource, slash, subresource = entry.partition("/")
        if not entry:
            yield checks.required(f"{field}[{index}]")
        if not slash:
            continue
        covering_patterns = []
        if resource in wildcard_resources:
            covering_patterns.append(f"{resource}/*")
        if subresource in wildcard_subresources:
            covering_patterns.append(f"*/{subresource}")
        for pattern in covering_patterns:
            detail = f"if '{pattern}' is present, must not specify {entry}"
            yield checks.invalid(f"{field}[{index}]", entry, detail)
        if subresource == "*":
            wildcard_resources.add(resource)
        if resource == "*":
            wildcard_subresources.add(subresource)
    if len(resources) > 1 and "*/*" in resources:
        detail = "if '*/*' is present, must not specify other resources"
        yield checks.invalid(field, resources, detail)
    top_level_resources = [entry for entry in resources if entry and "/" not in entry]
    # As in Kubernetes, only the last one is checked: ["pods", "*"] passes, ["*", "pods"] fails.
    if "*" in top_level_resources and top_level_resources[-1] != "*":
        detail = "if '*' is present, must not specify other resources without subresources"
        yield checks.invalid(field, resources, detail)
