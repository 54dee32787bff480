"""Defaulting and validation of v1 ResourceQuota and LimitRange.

A `Strategy` holds the API server's rules for one kind. Each validator yields its field errors
(`Causes`). `trees` reads JSON by dotted path: `items` a list, and `members` a map.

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
    COUNTED,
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
    | COUNTED  # the numbers of objects, such as "pods" and "services"
    | {
        "ephemeral-storage",
        "requests.ephemeral-storage",
        "limits.ephemeral-storage",
        "requests.storage",
    }
)
_POD_RESOURCES = _COMPUTE_RESOURCES | {"pods"}
_SCOPES = {
    "BestEffort": frozenset({"pods"}),
    "NotBestEffort": _POD_RESOURCES,
    "Terminating": _POD_RESOURCES,
    "NotTerminating": _POD_RESOURCES,
    "PriorityClass": _POD_RESOURCES,
    "CrossNamespacePodAffinity": _POD_RESOURCES,
    "VolumeAttributesClass": frozenset({"persistentvolumeclaims", "requests.storage"}),
}
"""The resources that each scope can track."""
_CONFLICTING_SCOPES = ({"BestEffort", "NotBestEffort"}, {"Terminating", "NotTerminating"})
_HUGE_PAGES = ("hugepages-", "requests.hugepages-")
_EXISTS_ONLY_SCOPES = (
    "BestEffort",
    "NotBestEffort",
    "Terminating",
    "NotTerminating",
    "CrossNamespacePodAffinity",
)
_EXISTS_ONLY_MESSAGE = (
    "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, "
    "ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, "
    "ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity"
)

# The parts of an item in a LimitRange, each of which maps resources to quantities.
_BOUNDS = ("max", "min")
_DEFAULTS = ("default", "defaultRequest")
_RATIO = "maxLimitRequestRatio"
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
        for limit in trees.items(obj, "spec.limits"):
            if limit.get("type") != "Container":
                continue
            for target, source in (
                ("default", "max"),
                ("defaultRequest", "default"),
                ("defaultRequest", "min"),
            ):
                for name, amount in trees.members(limit, source).items():
                    trees.ensure(limit, target).setdefault(name, amount)

    def validate(self, obj: Json) -> Causes:
        """Require unique types, and min <= defaultRequest <= default <= max."""
        types: set[str] = set()
        for field, limit in trees.indexed(obj, "spec.limits"):
            type_ = limit.get("type") or ""
            yield from _validate_type(type_, f"{field}.type")
            if type_ in types:
                yield checks.duplicate(f"{field}.type", type_)
            types.add(type_)
            yield from _validate_resource_names(limit, type_, field)
            is_pvc = type_ == "PersistentVolumeClaim"
            if is_pvc and all(trees.at(limit, f"{part}.storage") is None for part in _BOUNDS):
                text = "either minimum or maximum storage value is required, but neither was "
                yield checks.required(f"{field}.limits", f"{text}provided")
            yield from _validate_quantities(field, limit)


def _validate_type(type_: str, field: str) -> Causes:
    problems = names.qualified_name(type_)
    for problem in problems:
        yield checks.invalid(field, type_, problem)
    if not problems and "/" not in type_ and type_ not in _LIMIT_TYPES:
        text = "must be a standard limit type or fully qualified"
        yield checks.invalid(field, type_, text)


def _validate_resource_names(limit: Json, type_: str, field: str) -> Causes:
    """Validate the resource names in an item of a LimitRange."""
    rule = (
        validate_container_resource_name
        if type_ in ("Container", "Pod")
        else validate_resource_name
    )
    for part in (*_BOUNDS, *_DEFAULTS, _RATIO):
        quantities = trees.members(limit, part)
        if quantities and type_ == "Pod" and part in _DEFAULTS:
            text = "may not be specified when `type` is 'Pod'"
            yield checks.forbidden(f"{field}.{part}", text)
            continue
        for name in quantities:
            yield from rule(name, f"{field}.{part}[{name}]")


def _validate_quantities(field: str, limit: Json) -> Causes:
    """Require the quantities of each resource in an item of a LimitRange to be consistent."""
    amounts = {part: trees.members(limit, part) for part in (*_BOUNDS, *_DEFAULTS, _RATIO)}
    if limit.get("type") == "Pod":
        # A Pod item may have no defaults, which `_validate_resource_names` has reported.
        amounts |= {part: {} for part in _DEFAULTS}
    for name in sorted({name for quantities in amounts.values() for name in quantities}):
        values = {part: quantities.get(name) for part, quantities in amounts.items()}
        yield from _validate_ascending(field, name, values)
        if (ratio := amounts[_RATIO].get(name)) is not None:
            minimum = amounts["min"].get(name)
            maximum = amounts["max"].get(name)
            yield from _validate_ratio(f"{field}.{_RATIO}[{name}]", ratio, minimum, maximum)
        default = amounts["default"].get(name)
        request = amounts["defaultRequest"].get(name)
        if None in (default, request) or may_overcommit(name):
            continue
        # A resource that cannot be overcommitted, such as a GPU, needs request == limit.
        if quantity.parse(str(default)) != quantity.parse(str(request)):
            text = f"default value {default} must equal to defaultRequest value {request} in {name}"
            yield checks.invalid(f"{field}.defaultRequest[{name}]", request, text)


def _validate_ascending(field: str, name: str, values: Json) -> Causes:
    """Require min <= defaultRequest <= default <= max for a resource. Unset values are None."""
    minimum = values["min"]
    request = values["defaultRequest"]
    default = values["default"]
    maximum = values["max"]
    if _exceeds(minimum, maximum):
        text = f"min value {minimum} is greater than max value {maximum}"
        yield checks.invalid(f"{field}.min[{name}]", minimum, text)
    request_field = f"{field}.defaultRequest[{name}]"
    if _exceeds(minimum, request):
        text = f"min value {minimum} is greater than default request value {request}"
        yield checks.invalid(request_field, request, text)
    if _exceeds(request, maximum):
        text = f"default request value {request} is greater than max value {maximum}"
        yield checks.invalid(request_field, request, text)
    if _exceeds(request, default):
        text = f"default request value {request} is greater than default limit value {default}"
        yield checks.invalid(request_field, request, text)
    # For `default`, the error shows the violated bound.
    default_field = f"{field}.default[{name}]"
    if _exceeds(minimum, default):
        text = f"min value {minimum} is greater than default value {default}"
        yield checks.invalid(default_field, minimum, text)
    if _exceeds(default, maximum):
        text = f"default value {default} is greater than max value {maximum}"
        yield checks.invalid(default_field, maximum, text)


def _exceeds(amount: str | None, bound: str | None) -> bool:
    if amount is None or bound is None:
        return False
    return quantity.parse(amount) > quantity.parse(bound)


def _validate_ratio(field: str, ratio: str, minimum: str | None, maximum: str | None) -> Causes:
    if quantity.parse(ratio) < 1:
        yield checks.invalid(field, ratio, f"ratio {ratio} is less than 1")
    if minimum is None or maximum is None or not quantity.parse(minimum):
        return
    ratio_max = quantity.parse(maximum) / quantity.parse(minimum)
    if quantity.parse(ratio) > ratio_max:
        text = f"ratio {ratio} is greater than max/min = {float(ratio_max):.6f}"
        yield checks.invalid(field, ratio, text)


def _usage_cell(obj: Json, *, is_limits: bool) -> str:
    """Format the `limits.*` quotas, or all others, for `kubectl get`: "cpu: 1/4, pods: 2/10"."""
    hard = trees.members(obj, "status.hard")
    used = trees.members(obj, "status.used")
    return ", ".join(
        f"{name}: {used.get(name, '0')}/{amount}"
        for name, amount in sorted(hard.items())
        if name.startswith("limits.") == is_limits
    )


class ResourceQuotas(Strategy):
    """v1 ResourceQuota."""

    skips_schema_validation = True
    has_status = True
    columns = (
        cols.NAME,
        cols.computed(
            "Request",
            lambda obj: _usage_cell(obj, is_limits=False),
            "Usage and hard limit of each request quota.",
        ),
        cols.computed(
            "Limit",
            lambda obj: _usage_cell(obj, is_limits=True),
            "Usage and hard limit of each limit quota.",
        ),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Validate the resources and quantities, and require scopes that can track them."""
        hard = trees.members(obj, "spec.hard")
        yield from _validate_amounts("spec.hard", hard)
        scopes = trees.items(obj, "spec.scopes")
        yield from _validate_scopes(scopes, sorted(hard))
        yield from _validate_scope_selector(
            trees.members(obj, "spec.scopeSelector"), scopes, sorted(hard)
        )

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The scopes are immutable, apart from their order."""
        if subresource == "status":
            for part in ("hard", "used"):
                yield from _validate_amounts(f"status.{part}", trees.members(new, f"status.{part}"))
            return
        after = trees.items(new, "spec.scopes")
        before = trees.items(old, "spec.scopes")
        if set(after) != set(before):
            yield checks.invalid("spec.scopes", after, checks.IMMUTABLE)


def _validate_amounts(path: str, hard: Json) -> Causes:
    for name, amount in sorted(hard.items()):
        field = f"{path}[{name}]"
        yield from validate_resource_name(name, field)
        if "/" not in name and not _is_standard(name):
            yield checks.invalid(field, name, "must be a standard resource for quota")
        yield from validate_quantity(name, str(amount), field)


def _is_standard(name: str) -> bool:
    return name in _STANDARD_RESOURCES or name.startswith(_HUGE_PAGES)


def _can_track(scope: Any, resources: Iterable[str]) -> bool:
    """Return whether a scope applies to all standard `resources`. An unknown scope passes."""
    tracked = _SCOPES.get(scope)
    return tracked is None or all(name in tracked for name in resources if _is_standard(name))


def _validate_scopes(scopes: list[Any], resources: Iterable[str]) -> Causes:
    for scope in scopes:
        if scope not in _SCOPES:
            yield checks.invalid("spec.scopes", scopes, "unsupported scope")
        if not _can_track(scope, resources):
            yield checks.invalid("spec.scopes", scopes, "unsupported scope applied to resource")
    if any(pair <= set(scopes) for pair in _CONFLICTING_SCOPES):
        yield checks.invalid("spec.scopes", scopes, "conflicting scopes")


def _validate_scope_selector(selector: Json, scopes: list[Any], resources: Iterable[str]) -> Causes:
    field = "spec.scopeSelector.matchExpressions"
    expressions = trees.items(selector, "matchExpressions")
    for expression in expressions:
        scope = expression.get("scopeName") or ""
        operator = expression.get("operator") or ""
        values = trees.items(expression, "values")
        if scope not in _SCOPES:
            yield checks.invalid(f"{field}.scopeName", scope, "unsupported scope")
        if not _can_track(scope, resources):
            yield checks.invalid(field, selector, "unsupported scope applied to resource")
        if scope in _EXISTS_ONLY_SCOPES and operator != "Exists":
            yield checks.invalid(f"{field}.operator", operator, _EXISTS_ONLY_MESSAGE)
        if operator in ("In", "NotIn"):
            if not values:
                text = "must be at least one value when `operator` is 'In' or 'NotIn' for scope "
                yield checks.required(f"{field}.values", f"{text}selector")
        elif operator not in ("Exists", "DoesNotExist"):
            yield checks.invalid(f"{field}.operator", operator, "not a valid selector operator")
        elif values:
            text = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope "
            yield checks.invalid(f"{field}.values", values, f"{text}selector")
    scope_names = {expression.get("scopeName") for expression in expressions}
    if any(pair <= scope_names for pair in _CONFLICTING_SCOPES):
        yield checks.invalid(field, scopes, "conflicting scopes")
