"""Applies the resource policy of a VerticalPodAutoscaler (VPA) to its recommendation.

The API server applies the result to new pods, and a controller to running ones. Objects are JSON
trees. Source: kubernetes/autoscaler, vertical-pod-autoscaler/pkg/utils/vpa.
"""

from collections.abc import Iterable, Iterator, Mapping
from decimal import ROUND_FLOOR, Decimal

from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json

ALL = "*"
"""The `containerName` of the default container policy."""

CONTROLLED = ("cpu", "memory")
"""The resources that are scaled if a policy has no `controlledResources`."""


def mode_of(vpa: Json) -> str:
    """Return the update mode: Off, Initial, Recreate or InPlaceOrRecreate."""
    mode = (vpa["spec"].get("updatePolicy") or {}).get("updateMode") or "Recreate"
    return "Recreate" if mode == "Auto" else str(mode)


def policy_of(vpa: Json, container: str) -> Json:
    """Return the policy of a container; empty if there is none."""
    policies = (vpa["spec"].get("resourcePolicy") or {}).get("containerPolicies") or ()
    by_container = {policy.get("containerName", ""): policy for policy in policies}
    policy: Json = by_container.get(container) or by_container.get(ALL) or {}
    return policy


def is_scaled(policy: Json) -> bool:
    """Return whether a container policy enables recommendations."""
    return policy.get("mode") != "Off"


def clamp(amounts: Mapping[str, str], policy: Json) -> dict[str, str]:
    """Return the controlled resources of `amounts`, clamped to minAllowed and maxAllowed."""
    minimum = policy.get("minAllowed") or {}
    maximum = policy.get("maxAllowed") or {}
    controlled = policy.get("controlledResources") or CONTROLLED
    clamped = {}
    for name, amount in amounts.items():
        if name not in controlled:
            continue
        if name in minimum and quantity.parse(amount) < quantity.parse(minimum[name]):
            amount = minimum[name]
        # A maximum of 0 means that there is none.
        if name in maximum and 0 < quantity.parse(maximum[name]) < quantity.parse(amount):
            amount = maximum[name]
        clamped[name] = amount
    return clamped


def resources_of(container: Json, vpa: Json, ranges: Iterable[Json] = ()) -> Json | None:
    """Return the `resources` that a container should have; None if nothing is recommended.

    The result satisfies `ranges`, the namespace's LimitRanges, so that admission accepts it.
    """
    name = container["name"]
    policy = policy_of(vpa, name)
    recommended = _targets(vpa).get(name)
    if recommended is None or not is_scaled(policy):
        return None
    current = container.get("resources") or {}
    requests = dict(current.get("requests") or {})
    limits = dict(current.get("limits") or {})
    for resource, amount in clamp(recommended, policy).items():
        if resource in limits:
            limit = limits[resource]
            if policy.get("controlledValues") == "RequestsOnly":
                amount = min(amount, limit, key=quantity.parse)
            else:
                limits[resource] = _scale(limit, requests.get(resource), amount, resource)
        requests[resource] = amount
    for bounds in _container_bounds(ranges):
        for resource in recommended:
            _fit_to_limit_range(requests, limits, resource, bounds)
    resources = {**current, "requests": requests}
    if limits:
        resources["limits"] = limits
    return resources


def _targets(vpa: Json) -> dict[str, dict[str, str]]:
    """Return the recommended requests, by container name."""
    recommendation = (vpa.get("status") or {}).get("recommendation") or {}
    return {
        entry["containerName"]: entry["target"]
        for entry in _container_recommendations(recommendation)
    }


def _container_recommendations(recommendation: Json) -> Iterator[Json]:
    for entry in recommendation.get("containerRecommendations") or ():
        if entry.get("containerName") and entry.get("target"):
            yield entry


def _container_bounds(ranges: Iterable[Json]) -> Iterator[Json]:
    for limit_range in ranges:
        for bounds in limit_range["spec"].get("limits") or ():
            if bounds.get("type") == "Container":
                yield bounds


def _fit_to_limit_range(
    requests: dict[str, str], limits: dict[str, str], resource: str, bounds: Json
) -> None:
    """Clamp a request to a LimitRange, and scale its limit proportionally."""
    request = requests.get(resource)
    limit = limits.get(resource)
    if request is None:
        return
    maximum = (bounds.get("max") or {}).get(resource)
    minimum = (bounds.get("min") or {}).get(resource)
    if maximum is not None and quantity.parse(limit or request) > quantity.parse(maximum):
        if limit is not None:
            requests[resource] = _scale(request, limit, maximum, resource)
            limits[resource] = maximum
        else:
            requests[resource] = maximum
    elif minimum is not None and quantity.parse(request) < quantity.parse(minimum):
        requests[resource] = minimum
        if limit is not None:
            limits[resource] = _scale(limit, request, minimum, resource)


def _scale(amount: str, old_base: str | None, new_base: str, resource: str) -> str:
    """Return `amount * new_base / old_base`, rounded down.

    For example, a limit of 200m becomes 300m when its request, the base, grows from 100m to 150m.
    Without an old base, the result is the new base.
    """
    old_value = quantity.parse(old_base) if old_base else Decimal(0)
    if not old_value or old_value == quantity.parse(amount):
        return new_base
    unit = Decimal("0.001") if resource == "cpu" else Decimal(1)
    exact = quantity.parse(amount) * quantity.parse(new_base) / old_value
    return quantity.format_like(exact.quantize(unit, rounding=ROUND_FLOOR), amount)
