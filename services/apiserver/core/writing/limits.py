"""Applies a namespace's LimitRanges to a new object: defaults and violations.

Source: Kubernetes plugin/pkg/admission/limitranger/admission.go.
"""

from collections.abc import Iterable, Iterator, Mapping

from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json
from pybernetes.rules import quota

from .. import trees

ANNOTATION = "kubernetes.io/limit-ranger"


def complete(pod: Json, ranges: Iterable[Json]) -> None:
    """Set each container's missing requests and limits from the LimitRange defaults."""
    for limit_range in ranges:
        requests, limits = _defaults(limit_range)
        messages: list[str] = []
        for key, container_kind in (
            ("containers", "container"),
            ("initContainers", "init container"),
        ):
            for container in trees.list_at(pod, f"spec.{key}"):
                messages.extend(_set_defaults(container, requests, limits, container_kind))
        if messages:
            annotations = trees.ensure(trees.ensure(pod, "metadata"), "annotations")
            annotations[ANNOTATION] = f"LimitRanger plugin set: {'; '.join(messages)}"


def _defaults(limit_range: Json) -> tuple[dict[str, str], dict[str, str]]:
    """Return a LimitRange's default requests and default limits for containers."""
    requests: dict[str, str] = {}
    limits: dict[str, str] = {}
    for item in trees.list_at(limit_range, "spec.limits"):
        if item.get("type") == "Container":
            requests |= trees.dict_at(item, "defaultRequest")
            limits |= trees.dict_at(item, "default")
    return requests, limits


def _set_defaults(
    container: Json, requests: Mapping[str, str], limits: Mapping[str, str], container_kind: str
) -> Iterator[str]:
    """Apply defaults in place, and yield notes such as "cpu request for container web".

    A missing request defaults to the container's own limit, and only otherwise to the LimitRange's
    default.
    """
    resources = trees.ensure(container, "resources")
    if own_limits := trees.dict_at(resources, "limits"):
        resources["requests"] = {**own_limits, **trees.dict_at(resources, "requests")}
    for key, defaults in (("requests", requests), ("limits", limits)):
        current = trees.dict_at(resources, key)
        missing = {name: amount for name, amount in defaults.items() if name not in current}
        if missing:
            resources[key] = {**current, **missing}
            names = ", ".join(sorted(missing))
            yield f"{names} {key.removesuffix('s')} for {container_kind} {container.get('name')}"


def problems(group_resource: quota.GroupResource, obj: Json, ranges: Iterable[Json]) -> list[str]:
    """Return an object's violations of the first LimitRange that it violates."""
    for limit_range in ranges:
        messages: list[str] = []
        for item in trees.list_at(limit_range, "spec.limits"):
            for requests, limits in _amounts_limited_by(group_resource, obj, item):
                messages.extend(_item_violations(item, requests, limits))
        if messages:
            return list(dict.fromkeys(messages))
    return []


Requests = Mapping[str, str]
Limits = Mapping[str, str] | None
"""None for PVCs, which only have requests."""


def _amounts_limited_by(
    group_resource: quota.GroupResource, obj: Json, item: Json
) -> Iterator[tuple[Requests, Limits]]:
    """Yield the (requests, limits) pairs that a LimitRange item applies to."""
    match group_resource, item.get("type"):
        case quota.CLAIMS, "PersistentVolumeClaim":
            yield trees.dict_at(obj, "spec.resources.requests"), None
        case quota.PODS, "Container":
            for key in ("containers", "initContainers"):
                for container in trees.list_at(obj, f"spec.{key}"):
                    resources = trees.dict_at(container, "resources")
                    yield trees.dict_at(resources, "requests"), trees.dict_at(resources, "limits")
        case quota.PODS, "Pod":
            pod = {"spec": trees.without(trees.dict_at(obj, "spec"), "overhead")}
            yield quota.pod_total(pod, "requests"), quota.pod_total(pod, "limits")


def _item_violations(item: Json, requests: Requests, limits: Limits) -> Iterator[str]:
    """Yield the violations of one LimitRange item's minimums, maximums and ratios."""
    type_ = item["type"]
    for name, minimum in sorted(trees.dict_at(item, "min").items()):
        detail = _below_min(minimum, requests.get(name), (limits or {}).get(name))
        if detail:
            yield f"minimum {name} usage per {type_} is {minimum}{detail}"
    for name, maximum in sorted(trees.dict_at(item, "max").items()):
        if limits is None:
            detail = _above_max(maximum, "request", requests.get(name))
        else:
            detail = _above_max(maximum, "limit", limits.get(name))
            if not detail and requests.get(name) is not None:
                detail = _above_max(maximum, "request", requests[name])
        if detail:
            yield f"maximum {name} usage per {type_} is {maximum}{detail}"
    if limits is None:
        return
    for name, ratio in sorted(trees.dict_at(item, "maxLimitRequestRatio").items()):
        detail = _above_ratio(ratio, requests.get(name), limits.get(name))
        if detail:
            yield f"{name} max limit to request ratio per {type_} is {ratio}, but {detail}"


def _below_min(minimum: str, request: str | None, limit: str | None) -> str:
    """Return the end of the message for a violated minimum, or "" if it is met."""
    if request is None:
        return ".  No request is specified"
    for title, amount in (("request", request), ("limit", limit)):
        if amount is not None and quantity.parse(amount) < quantity.parse(minimum):
            return f", but {title} is {amount}"
    return ""


def _above_max(maximum: str, title: str, amount: str | None) -> str:
    """Return the end of the message if an amount is missing or above the maximum, or else ""."""
    if amount is None:
        return f".  No {title} is specified"
    if quantity.parse(amount) > quantity.parse(maximum):
        return f", but {title} is {amount}"
    return ""


def _above_ratio(ratio: str, request: str | None, limit: str | None) -> str:
    """Return the end of the message for a violated limit-to-request ratio, or "" if it is met."""
    for title, amount in (("request", request), ("limit", limit)):
        if amount is None or not quantity.parse(amount):
            return f"no {title} is specified or {title} is 0"
    actual_ratio = quantity.parse(limit or "0") / quantity.parse(request or "0")
    if actual_ratio > quantity.parse(ratio):
        return f"provided ratio is {float(actual_ratio):.6f}"
    return ""
