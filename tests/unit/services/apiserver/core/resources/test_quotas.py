"""Validation of ResourceQuotas and LimitRanges."""

from typing import Any

from pybernetes.services.apiserver.core.resources.quotas import LimitRanges, ResourceQuotas
from tests.support.writes import format_causes

QUOTAS = ResourceQuotas()
LIMITS = LimitRanges()


def quota_errors(hard: dict[str, str], *scopes: str) -> list[str]:
    quota = {"spec": {"hard": hard, "scopes": list(scopes)}}
    return format_causes(QUOTAS.validate(quota))


def limit_errors(**limit: Any) -> list[str]:
    limit_range = {"spec": {"limits": [{"type": "Container", **limit}]}}
    return format_causes(LIMITS.validate(limit_range))


def test_quota_accepts_standard_and_qualified_resource_names() -> None:
    assert (
        quota_errors({"pods": "2", "requests.cpu": "1500m", "count/things.example.com": "3"}) == []
    )
    assert quota_errors({"colour": "1", "pods": "1500m", "cpu": "-1"}) == [
        'spec.hard[colour]: Invalid value: "colour": must be a standard resource type or fully '
        "qualified",
        'spec.hard[colour]: Invalid value: "colour": must be a standard resource for quota',
        'spec.hard[cpu]: Invalid value: "-1": must be greater than or equal to 0',
        'spec.hard[pods]: Invalid value: "1500m": must be an integer',
    ]


def test_scopes_must_suit_the_resources_and_not_conflict() -> None:
    assert quota_errors({"pods": "2"}, "BestEffort") == []
    assert quota_errors({"cpu": "2"}, "BestEffort") == [
        'spec.scopes: Invalid value: ["BestEffort"]: unsupported scope applied to resource'
    ]
    assert quota_errors({"pods": "2"}, "Terminating", "NotTerminating") == [
        'spec.scopes: Invalid value: ["Terminating","NotTerminating"]: conflicting scopes'
    ]
    assert quota_errors({}, "Odd") == ['spec.scopes: Invalid value: ["Odd"]: unsupported scope']


def test_quota_scopes_are_immutable() -> None:
    def quota(*scopes: str) -> dict[str, Any]:
        return {"spec": {"scopes": list(scopes)}}

    assert list(QUOTAS.validate_update(quota("A", "B"), quota("B", "A"))) == []
    [cause] = QUOTAS.validate_update(quota("A"), quota())
    assert cause.message == 'Invalid value: ["A"]: field is immutable'


def test_limit_range_min_default_and_max_must_be_ordered() -> None:
    assert limit_errors(min={"cpu": "1"}, default={"cpu": "2"}, max={"cpu": "2000m"}) == []
    assert limit_errors(min={"cpu": "2"}, max={"cpu": "1"}) == [
        'spec.limits[0].min[cpu]: Invalid value: "2": min value 2 is greater than max value 1'
    ]
    assert limit_errors(defaultRequest={"cpu": "3"}, default={"cpu": "2"}) == [
        'spec.limits[0].defaultRequest[cpu]: Invalid value: "3": '
        "default request value 3 is greater than default limit value 2"
    ]


def test_limit_types_are_unique_and_pod_type_forbids_defaults() -> None:
    limit_range = {"spec": {"limits": [{"type": "Pod", "default": {"cpu": "1"}}, {"type": "Pod"}]}}
    assert format_causes(LIMITS.validate(limit_range)) == [
        "spec.limits[0].default: Forbidden: may not be specified when `type` is 'Pod'",
        'spec.limits[1].type: Duplicate value: "Pod"',
    ]


def test_max_limit_request_ratio_is_validated() -> None:
    assert limit_errors(maxLimitRequestRatio={"cpu": "2"}, min={"cpu": "1"}, max={"cpu": "2"}) == []
    path = "spec.limits[0].maxLimitRequestRatio[cpu]"
    assert limit_errors(maxLimitRequestRatio={"cpu": "500m"}) == [
        f'{path}: Invalid value: "500m": ratio 500m is less than 1'
    ]
    assert limit_errors(maxLimitRequestRatio={"cpu": "3"}, min={"cpu": "1"}, max={"cpu": "2"}) == [
        f'{path}: Invalid value: "3": ratio 3 is greater than max/min = 2.000000'
    ]


def test_scope_selector_is_validated() -> None:
    def selected(**expression: Any) -> list[str]:
        selector = {"matchExpressions": [expression]}
        return format_causes(
            QUOTAS.validate({"spec": {"hard": {"pods": "1"}, "scopeSelector": selector}})
        )

    path = "spec.scopeSelector.matchExpressions"
    assert selected(scopeName="PriorityClass", operator="In", values=["high"]) == []
    assert selected(scopeName="PriorityClass", operator="In") == [
        f"{path}.values: Required value: must be at least one value when `operator` is 'In' or "
        "'NotIn' for scope selector"
    ]
    [error] = selected(scopeName="BestEffort", operator="DoesNotExist")
    assert error.startswith(f"{path}.operator: Invalid value: \"DoesNotExist\": must be 'Exists'")
