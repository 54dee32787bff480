"""Charges an object to its namespace's ResourceQuotas before it is stored.

Usage and limits map quota names to quantities, as in `{"requests.cpu": "500m", "pods": "1"}`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/resourcequota/controller.go.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime

from pybernetes.machinery import quantity
from pybernetes.machinery.resource import Json
from pybernetes.rules import quota

from .. import trees

_REQUIRED_OF_CONTAINERS = frozenset(
    f"{prefix}{name}" for prefix in ("", "requests.", "limits.") for name in ("cpu", "memory")
)
"""If a quota tracks one of these, every container must specify it."""


class RefusedError(Exception):
    """A ResourceQuota rejects the object; the message is returned to the client."""


class ExceededError(RefusedError):
    """A ResourceQuota has no room for the object."""


def affects_quota(verb: str, group_resource: quota.GroupResource, subresource: str) -> bool:
    """Return whether this kind of write can increase quota usage."""
    if not quota.is_counted(group_resource):
        return False
    if verb == "create":
        return not subresource
    # Only these updates can increase usage. "" is the object itself, and CLAIMS are PVCs.
    charged_subresources = {
        quota.PODS: ("", "resize"),
        quota.SERVICES: ("",),
        quota.CLAIMS: ("", "status"),
    }
    return verb == "update" and subresource in charged_subresources.get(group_resource, ())


def charge(
    quotas: Sequence[Json],
    group_resource: quota.GroupResource,
    new: Json,
    old: Json | None,
    now: datetime,
    subresource: str = "",
    usage: quota.Amounts | None = None,
) -> list[Json]:
    """Return the quotas whose usage grows, with the new usage. Raises RefusedError.

    `old` is None on create. The caller passes `usage` if the usage of `new` depends on other
    objects; otherwise it is computed here. A status update is charged even beyond a hard limit.
    """
    is_pod_itself = (group_resource, subresource) == (quota.PODS, "")
    # Except through `resize`, an update of a pod matters only if it moves the pod into or out of
    # the Terminating scope, which has the pods with activeDeadlineSeconds.
    if old is not None and is_pod_itself:
        keeps_scope = quota.is_terminating(old) == quota.is_terminating(new)
        if keeps_scope:
            return []
    matching_quotas = [
        resource_quota for resource_quota in quotas if _matches(resource_quota, group_resource, new)
    ]
    for resource_quota in matching_quotas:
        _check_chargeable(resource_quota, group_resource, new)
    if not matching_quotas:
        return []
    usage = usage or quota.usage(group_resource, new, now)
    _check_not_negative(usage)
    old_usage = {} if old is None else quota.usage(group_resource, old, now)
    charged_quotas = []
    for resource_quota in matching_quotas:
        charged_before = bool(old_usage) and _matches(resource_quota, group_resource, old or {})
        increase = _increase(usage, old_usage if charged_before else {})
        hard_limits = trees.dict_at(resource_quota, "status.hard")
        delta = {name: amount for name, amount in increase.items() if name in hard_limits}
        if delta:
            charged_quotas.append(
                _with_added_usage(resource_quota, delta, is_forced=subresource == "status")
            )
    return charged_quotas


def _matches(resource_quota: Json, group_resource: quota.GroupResource, obj: Json) -> bool:
    """Return whether a quota limits this resource, and the object is in its scopes."""
    if not _limited_names(resource_quota, group_resource):
        return False
    return quota.is_in_scope(trees.dict_at(resource_quota, "spec"), group_resource, obj)


def _limited_names(resource_quota: Json, group_resource: quota.GroupResource) -> list[str]:
    """Return the names in a quota's hard limits that the resource consumes."""
    return sorted(
        name
        for name in trees.dict_at(resource_quota, "status.hard")
        if group_resource in quota.consumers(name)
    )


def _check_chargeable(resource_quota: Json, group_resource: quota.GroupResource, new: Json) -> None:
    """Raise RefusedError if a pod omits a limited resource, or the quota's usage is unknown."""
    limited = _limited_names(resource_quota, group_resource)
    if group_resource == quota.PODS:
        missing = _missing_resources(new, _REQUIRED_OF_CONTAINERS.intersection(limited))
        if missing:
            quota_name = trees.name_of(resource_quota)
            raise RefusedError(f"failed quota: {quota_name}: must specify {missing}")
    used = trees.dict_at(resource_quota, "status.used")
    if any(name not in used for name in limited):
        names = ",".join(limited)
        raise RefusedError(
            f"status unknown for quota: {trees.name_of(resource_quota)}, resources: {names}"
        )


def _missing_resources(pod: Json, required: Iterable[str]) -> str:
    """Describe which containers lack required requests or limits; "" if none do."""
    spec = trees.dict_at(pod, "spec")
    if trees.dict_at(spec, "resources.requests") or trees.dict_at(spec, "resources.limits"):
        return ""  # with pod-level resources, the containers need none of their own
    missing: dict[str, set[str]] = {}
    for container in (*trees.list_at(spec, "containers"), *trees.list_at(spec, "initContainers")):
        resources = trees.dict_at(container, "resources")
        limits = trees.dict_at(resources, "limits")
        requests = trees.dict_at(resources, "requests")
        specified = quota.compute_usage(requests, limits)
        for name in required:
            if name not in specified:
                missing.setdefault(name, set()).add(container["name"])
    return "; ".join(f"{name} for: {','.join(sorted(missing[name]))}" for name in sorted(missing))


def _check_not_negative(usage: Mapping[str, str]) -> None:
    negative = sorted(name for name, amount in usage.items() if quantity.parse(amount) < 0)
    if negative:
        raise RefusedError(f"quota usage is negative for resource(s): {','.join(negative)}")


def _increase(usage: Mapping[str, str], old_usage: Mapping[str, str]) -> dict[str, str]:
    """Return the increase in usage since `old_usage`."""
    increases = {}
    for name, amount in usage.items():
        delta = quantity.parse(amount) - quantity.parse(old_usage.get(name, "0"))
        if delta > 0:
            increases[name] = quantity.format_like(delta, amount)
    return increases


def _with_added_usage(resource_quota: Json, delta: Mapping[str, str], *, is_forced: bool) -> Json:
    """Add usage to a quota. Raises RefusedError if that exceeds a hard limit, unless forced."""
    hard_limits = trees.dict_at(resource_quota, "status.hard")
    used = trees.dict_at(resource_quota, "status.used")
    new_totals = {
        name: quota.total((used.get(name, "0"), amount)) for name, amount in delta.items()
    }
    exceeded = [
        name
        for name in delta
        if quantity.parse(new_totals[name]) > quantity.parse(hard_limits[name])
    ]
    if exceeded and not is_forced:
        details = ", ".join(
            f"{title}: {_format_amounts(amounts, exceeded)}"
            for title, amounts in (("requested", delta), ("used", used), ("limited", hard_limits))
        )
        raise ExceededError(f"exceeded quota: {trees.name_of(resource_quota)}, {details}")
    status = {**trees.dict_at(resource_quota, "status"), "used": {**used, **new_totals}}
    return {**resource_quota, "status": status}


def _format_amounts(amounts: Mapping[str, str], names: Iterable[str]) -> str:
    return ",".join(f"{name}={amounts[name]}" for name in sorted(names))
