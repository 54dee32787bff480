"""Defaulting and validation of v1 ResourceQuota and LimitRange.

Source: Kubernetes pkg/apis/core/validation.
"""

from collections.abc import Iterable
from typing import Any

from pybernetes.machinery import names, quantity
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Strategy
from ..rules import checks
from ..rules.checks import Causes
from .requirements import (
    OBJECT_COUNT_RESOURCES,
    may_overcommit,
    validate_container_resource_name,
    validate_quantity,
    validate_resource_name,
)

_COMPUTE_RESOURCES = frozenset(
    f"{prefix}{name}" for prefix in ("", "requests.", "limits.") for name in ("cpu", "memory")
)
_STANDARD_RESOURCES = (
    _COMPUTE_RESOURCES
    | OBJECT_COUNT_RESOURCES
    | {
        "ephemeral-storage",
        "requests.ephemeral-storage",
        "limits.ephemeral-storage",
        "requests.storage",
    }
)
_POD_RESOURCES = _COMPUTE_RESOURCES | {"pods"}
_TRACKED_RESOURCES_BY_SCOPE = {
    "BestEffort": frozenset({"pods"}),
    "NotBestEffort": _POD_RESOURCES,
    "Terminating": _POD_RESOURCES,
    "NotTerminating": _POD_RESOURCES,
    "PriorityClass": _POD_RESOURCES,
    "CrossNamespacePodAffinity": _POD_RESOURCES,
    "VolumeAttributesClass": frozenset({"persistentvolumeclaims", "requests.storage"}),
}
_CONFLICTING_SCOPES = ({"BestEffort", "NotBestEffort"}, {"Terminating", "NotTerminating"})
_HUGEPAGES_PREFIXES = ("hugepages-", "requests.hugepages-")
_EXISTS_ONLY_SCOPES = (
    "BestEffort",
    "NotBestEffort",
    "Terminating",
    "NotTerminating",
    "CrossNamespacePodAffinity",
)
_EXISTS_ONLY_DETAIL = (
    "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, "
    "ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, "
    "ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity"
)

# The keys of an item in a LimitRange. Under each is a map from resources to quantities.
_BOUND_KEYS = ("max", "min")
_DEFAULT_KEYS = ("default", "defaultRequest")
_RATIO_KEY = "maxLimitRequestRatio"
_LIMIT_TYPES = ("Container", "PersistentVolumeClaim", "Pod")


class LimitRanges(Strategy):
    """v1 LimitRange."""

    skips_schema_validation = True
    creates_on_update = True

    def default(self, obj: Json) -> None:
        """Fill in a container's missing default limits and requests.

        The field `default` falls back to `max`. `defaultRequest` falls back to `default`, then
        `min`.
        """
        for item in trees.list_at(obj, "spec.limits"):
            if item.get("type") != "Container":
                continue
            for missing_key, fallback_key in (
                ("default", "max"),
                ("defaultRequest", "default"),
                ("defaultRequest", "min"),
            ):
                for name, amount in trees.dict_at(item, fallback_key).items():
                    trees.ensure(item, missing_key).setdefault(name, amount)

    def validate(self, obj: Json) -> Causes:
        """Require unique types, and min <= defaultRequest <= default <= max."""
        seen_types: set[str] = set()
        for field, item in trees.indexed(obj, "spec.limits"):
            type_ = item.get("type") or ""
            yield from _validate_item_type(type_, f"{field}.type")
            if type_ in seen_types:
                yield checks.duplicate(f"{field}.type", type_)
            seen_types.add(type_)
            yield from _validate_resource_names(item, type_, field)
            is_pvc = type_ == "PersistentVolumeClaim"
            if is_pvc and all(trees.at(item, f"{key}.storage") is None for key in _BOUND_KEYS):
                detail = (
                    "either minimum or maximum storage value is required, but neither was provided"
                )
                yield checks.required(f"{field}.limits", detail)
            yield from _validate_item_consistency(field, item)


def _validate_item_type(type_: str, field: str) -> Causes:
    problems = names.qualified_name_errors(type_)
    for problem in problems:
        yield checks.invalid(field, type_, problem)
    if not problems and "/" not in type_ and type_ not in _LIMIT_TYPES:
        detail = "must be a standard limit type or fully qualified"
        yield checks.invalid(field, type_, detail)


def _validate_resource_names(item: Json, type_: str, field: str) -> Causes:
    """Validate the resource names in an item of a LimitRange."""
    validate_name = (
        validate_container_resource_name
        if type_ in ("Container", "Pod")
        else validate_resource_name
    )
    for key in (*_BOUND_KEYS, *_DEFAULT_KEYS, _RATIO_KEY):
        quantities = trees.dict_at(item, key)
        if quantities and type_ == "Pod" and key in _DEFAULT_KEYS:
            detail = "may not be specified when `type` is 'Pod'"
            yield checks.forbidden(f"{field}.{key}", detail)
            continue
        for name in quantities:
            yield from validate_name(name, f"{field}.{key}[{name}]")


def _validate_item_consistency(field: str, item: Json) -> Causes:
    """Require the quantities of each resource in an item of a LimitRange to be consistent."""
    quantities_by_key = {
        key: trees.dict_at(item, key) for key in (*_BOUND_KEYS, *_DEFAULT_KEYS, _RATIO_KEY)
    }
    if item.get("type") == "Pod":
        # A Pod item may have no defaults, which `_validate_resource_names` has reported.
        quantities_by_key |= {key: {} for key in _DEFAULT_KEYS}
    for resource in sorted(
        {resource for quantities in quantities_by_key.values() for resource in quantities}
    ):
        amount_by_key = {
            key: quantities.get(resource) for key, quantities in quantities_by_key.items()
        }
        yield from _validate_ascending(field, resource, amount_by_key)
        if (ratio := quantities_by_key[_RATIO_KEY].get(resource)) is not None:
            minimum = quantities_by_key["min"].get(resource)
            maximum = quantities_by_key["max"].get(resource)
            yield from _validate_ratio(f"{field}.{_RATIO_KEY}[{resource}]", ratio, minimum, maximum)
        default_limit = quantities_by_key["default"].get(resource)
        default_request = quantities_by_key["defaultRequest"].get(resource)
        if None in (default_limit, default_request) or may_overcommit(resource):
            continue
        # A resource that cannot be overcommitted, such as a GPU, needs request == limit.
        if quantity.parse(str(default_limit)) != quantity.parse(str(default_request)):
            detail = (
                f"default value {default_limit} must equal to "
                f"defaultRequest value {default_request} in {resource}"
            )
            yield checks.invalid(f"{field}.defaultRequest[{resource}]", default_request, detail)


def _validate_ascending(field: str, resource: str, amount_by_key: Json) -> Causes:
    """Require min <= defaultRequest <= default <= max for a resource. Unset values are None."""
    minimum = amount_by_key["min"]
    default_request = amount_by_key["defaultRequest"]
    default_limit = amount_by_key["default"]
    maximum = amount_by_key["max"]
    if _exceeds(minimum, maximum):
        detail = f"min value {minimum} is greater than max value {maximum}"
        yield checks.invalid(f"{field}.min[{resource}]", minimum, detail)
    request_field = f"{field}.defaultRequest[{resource}]"
    if _exceeds(minimum, default_request):
        detail = f"min value {minimum} is greater than default request value {default_request}"
        yield checks.invalid(request_field, default_request, detail)
    if _exceeds(default_request, maximum):
        detail = f"default request value {default_request} is greater than max value {maximum}"
        yield checks.invalid(request_field, default_request, detail)
    if _exceeds(default_request, default_limit):
        detail = (
            f"default request value {default_request} is greater than "
            f"default limit value {default_limit}"
        )
        yield checks.invalid(request_field, default_request, detail)
    # For `default`, the error shows the violated bound.
    default_field = f"{field}.default[{resource}]"
    if _exceeds(minimum, default_limit):
        detail = f"min value {minimum} is greater than default value {default_limit}"
        yield checks.invalid(default_field, minimum, detail)
    if _exceeds(default_limit, maximum):
        detail = f"default value {default_limit} is greater than max value {maximum}"
        yield checks.invalid(default_field, maximum, detail)


def _exceeds(amount: str | None, bound: str | None) -> bool:
    if amount is None or bound is None:
        return False
    return quantity.parse(amount) > quantity.parse(bound)


def _validate_ratio(field: str, ratio: str, minimum: str | None, maximum: str | None) -> Causes:
    if quantity.parse(ratio) < 1:
        yield checks.invalid(field, ratio, f"ratio {ratio} is less than 1")
    if minimum is None or maximum is None or quantity.parse(minimum) == 0:
        return
    ratio_max = quantity.parse(maximum) / quantity.parse(minimum)
    if quantity.parse(ratio) > ratio_max:
        detail = f"ratio {ratio} is greater than max/min = {float(ratio_max):.6f}"
        yield checks.invalid(field, ratio, detail)


def _usage_cell(obj: Json, *, shows_limits: bool) -> str:
    """Format the `limits.*` quotas, or all others, for `kubectl get`: "cpu: 1/4, pods: 2/10"."""
    hard = trees.dict_at(obj, "status.hard")
    used = trees.dict_at(obj, "status.used")
    return ", ".join(
        f"{name}: {used.get(name, '0')}/{amount}"
        for name, amount in sorted(hard.items())
        if name.startswith("limits.") == shows_limits
    )


class ResourceQuotas(Strategy):
    """v1 ResourceQuota."""

    skips_schema_validation = True
    has_status = True
    columns = (
        cols.NAME,
        cols.computed(
            "Request",
            lambda obj: _usage_cell(obj, shows_limits=False),
            "Usage and hard limit of each request quota.",
        ),
        cols.computed(
            "Limit",
            lambda obj: _usage_cell(obj, shows_limits=True),
            "Usage and hard limit of each limit quota.",
        ),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Validate the resources and quantities, and require scopes that can track them."""
        hard = trees.dict_at(obj, "spec.hard")
        yield from _validate_quota_amounts("spec.hard", hard)
        scopes = trees.list_at(obj, "spec.scopes")
        yield from _validate_scopes(scopes, sorted(hard))
        yield from _validate_scope_selector(
            trees.dict_at(obj, "spec.scopeSelector"), scopes, sorted(hard)
        )

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The scopes are immutable, apart from their order."""
        if subresource == "status":
            for key in ("hard", "used"):
                yield from _validate_quota_amounts(
                    f"status.{key}", trees.dict_at(new, f"status.{key}")
                )
            return
        new_scopes = trees.list_at(new, "spec.scopes")
        old_scopes = trees.list_at(old, "spec.scopes")
        if set(new_scopes) != set(old_scopes):
            yield checks.invalid("spec.scopes", new_scopes, checks.IMMUTABLE)


def _validate_quota_amounts(amounts_field: str, amounts: Json) -> Causes:
    for name, amount in sorted(amounts.items()):
        field = f"{amounts_field}[{name}]"
        yield from validate_resource_name(name, field)
        if "/" not in name and not _is_standard_resource(name):
            yield checks.invalid(field, name, "must be a standard resource for quota")
        yield from validate_quantity(name, str(amount), field)


def _is_standard_resource(name: str) -> bool:
    return name in _STANDARD_RESOURCES or name.startswith(_HUGEPAGES_PREFIXES)


def _can_track(scope: Any, resources: Iterable[str]) -> bool:
    """Return whether a scope applies to all standard `resources`. An unknown scope passes."""
    tracked = _TRACKED_RESOURCES_BY_SCOPE.get(scope)
    return tracked is None or all(
        name in tracked for name in resources if _is_standard_resource(name)
    )


def _validate_scopes(scopes: list[Any], resources: Iterable[str]) -> Causes:
    for scope in scopes:
        if scope not in _TRACKED_RESOURCES_BY_SCOPE:
            yield checks.invalid("spec.scopes", scopes, "unsupported scope")
        if not _can_track(scope, resources):
            yield checks.invalid("spec.scopes", scopes, "unsupported scope applied to resource")
    if any(pair <= set(scopes) for pair in _CONFLICTING_SCOPES):
        yield checks.invalid("spec.scopes", scopes, "conflicting scopes")


def _validate_scope_selector(selector: Json, scopes: list[Any], resources: Iterable[str]) -> Causes:
    field = "spec.scopeSelector.matchExpressions"
    expressions = trees.list_at(selector, "matchExpressions")
    for expression in expressions:
        scope = expression.get("scopeName") or ""
        operator = expression.get("operator") or ""
        values = trees.list_at(expression, "values")
        if scope not in _TRACKED_RESOURCES_BY_SCOPE:
            yield checks.invalid(f"{field}.scopeName", scope, "unsupported scope")
        if not _can_track(scope, resources):
            yield checks.invalid(field, selector, "unsupported scope applied to resource")
        if scope in _EXISTS_ONLY_SCOPES and operator != "Exists":
            yield checks.invalid(f"{field}.operator", operator, _EXISTS_ONLY_DETAIL)
        if operator in ("In", "NotIn"):
            if not values:
                detail = (
                    "must be at least one value when `operator` is 'In' or 'NotIn' for scope "
                    "selector"
                )
                yield checks.required(f"{field}.values", detail)
        elif operator not in ("Exists", "DoesNotExist"):
            yield checks.invalid(f"{field}.operator", operator, "not a valid selector operator")
        elif values:
            detail = (
                "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector"
            )
            yield checks.invalid(f"{field}.values", values, detail)
    scope_names = {expression.get("scopeName") for expression in expressions}
    if any(pair <= scope_names for pair in _CONFLICTING_SCOPES):
        yield checks.invalid(field, scopes, "conflicting scopes")
