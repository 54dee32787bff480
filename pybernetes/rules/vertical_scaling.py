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
    controlled_amounts = {name: amount for name, amount in amounts.items() if name in controlled}
    for name in controlled_amounts:
        if name in minimum and quantity.parse(controlled_amounts[name]) < quantity.parse(
            minimum[name]
        ):
            controlled_amounts[name] = minimum[name]
        if name in maximum and 0 < quantity.parse(maximum[name]) < quantity.parse(
            controlled_amounts[name]
        ):
            controlled_amounts[name] = maximum[name]
    return controlled_amounts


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
                limits[resource] = _in_proportion(limit, requests.get(resource), amount, resource)
        requests[resource] = amount
    for bounds in _bounds(ranges):
        for resource in _targets(vpa)[name]:
            _fit(requests, limits, resource, bounds)
    return {**current, "requests": requests, **({"limits": limits} if limits else {})}


def _targets(vpa: Json) -> dict[str, dict[str, str]]:
    recommendation = (vpa.get("status") or {}).get("recommendation") or {}
    return {
        entry["containerName"]: entry["target"]
        for entry in _container_recommendations(recommendation)
    }


def _container_recommendations(recommendation: Json) -> Iterator[Json]:
    for entry in recommendation.get("containerRecommendations") or ():
        if entry.get("containerName") and entry.get("target"):
            yield entry


def _bounds(ranges: Iterable[Json]) -> Iterator[Json]:
    for limit_range in ranges:
        for bounds in limit_range["spec"].get("limits") or ():
            if bounds.get("type") == "Container":
                yield bounds


def _fit(requests: dict[str, str], limits: dict[str, str], resource: str, bounds: Json) -> None:
    """Clamp a request to a LimitRange, and scale its limit proportionally."""
    request = requests.get(resource)
    limit = limits.get(resource)
    if request is None:
        return
    maximum, minimum = ((bounds.get(key) or {}).get(resource) for key in ("max", "min"))
    if maximum is not None and quantity.parse(limit or request) > quantity.parse(maximum):
        if limit is not None:
            requests[resource] = _in_proportion(request, limit, maximum, resource)
            limits[resource] = maximum
        else:
            requests[resource] = maximum
    elif minimum is not None and quantity.parse(request) < quantity.parse(minimum):
        requests[resource] = minimum
        if limit is not None:
            limits[resource] = _in_proportion(limit, request, minimum, resource)


def _in_proportion(limit: str, request: str | None, new_request: str, resource: str) -> str:
    """Return the limit that preserves the limit-to-request ratio for `new_request`."""
    before = quantity.parse(request) if request else Decimal(0)
    if not before or before == quantity.parse(limit):
        return new_request
    unit = Decimal("0.001") if resource == "cpu" else Decimal(1)
    exact = quantity.parse(limit) * quantity.parse(new_request) / before
    return quantity.format_like(exact.quantize(unit, rounding=ROUND_FLOOR), limit)
