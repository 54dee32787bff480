"""Charges an object to its namespace's ResourceQuotas before it is stored.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/resourcequota/controller.go.
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime

from pybernetes.machinery import quantity, quota
from pybernetes.machinery.resource import Json

from .. import trees

_REQUIRED = frozenset(
    f"{prefix}{name}" for prefix in ("", "requests.", "limits.") for name in ("cpu", "memory")
)
"""If a quota tracks one of these, every container must specify it."""


class RefusedError(Exception):
    """A ResourceQuota rejects the object; the message is returned to the client."""


def concerns(verb: str, which: quota.GroupResource, subresource: str) -> bool:
    """Return whether this kind of write can increase quota usage."""
    if not quota.is_counted(which):
        return False
    if verb == "create":
        return not subresource
    changing = {
        quota.PODS: ("", "resize"),
        quota.SERVICES: ("",),
        quota.CLAIMS: ("", "status"),
    }
    return verb == "update" and subresource in changing.get(which, ())


def charge(
    quotas: Sequence[Json],
    which: quota.GroupResource,
    new: Json,
    old: Json | None,
    now: datetime,
    subresource: str = "",
    usage: quota.Amounts | None = None,
) -> list[Json]:
    """Return the quotas whose usage grows, with the new usage. Raises RefusedError.

    `usage` is the usage of `new`, if it depends on other objects.
    """
    is_plain = (which, subresource) == (quota.PODS, "")
    if old is not None and is_plain and quota.is_terminating(old) == quota.is_terminating(new):
        return []  # no other change in a plain pod update affects quota
    concerned = [found for found in quotas if _concerned(found, which, new)]
    for found in concerned:
        _check_counted(found, which, new)
    if not concerned:
        return []
    usage = usage or quota.usage(which, new, now)
    _check_positive(usage)
    before = {} if old is None else quota.usage(which, old, now)
    changed = []
    for found in concerned:
        charged_before = bool(before) and _concerned(found, which, old or {})
        more = _more(usage, before if charged_before else {})
        more = {name: more[name] for name in more if name in trees.members(found, "status.hard")}
        if more:
            changed.append(_charged(found, more, is_forced=subresource == "status"))
    return changed


def _concerned(found: Json, which: quota.GroupResource, obj: Json) -> bool:
    return bool(_limited(found, which)) and quota.is_in_scope(
        trees.members(found, "spec"), which, obj
    )


def _limited(found: Json, which: quota.GroupResource) -> list[str]:
    """Return the names in a quota's hard limits that the resource consumes."""
    return sorted(
        name for name in trees.members(found, "status.hard") if which in quota.consumers(name)
    )


def _check_counted(found: Json, which: quota.GroupResource, new: Json) -> None:
    limited = _limited(found, which)
    if which == quota.PODS and (missing := _unstated(new, _REQUIRED.intersection(limited))):
        raise RefusedError(f"failed quota: {trees.name_of(found)}: must specify {missing}")
    used = trees.members(found, "status.used")
    if any(name not in used for name in limited):
        names = ",".join(limited)
        raise RefusedError(f"status unknown for quota: {trees.name_of(found)}, resources: {names}")


def _unstated(pod: Json, required: Iterable[str]) -> str:
    """Describe which containers lack required requests or limits; "" if none do."""
    spec = trees.members(pod, "spec")
    if trees.members(spec, "resources.requests") or trees.members(spec, "resources.limits"):
        return ""
    missing: dict[str, set[str]] = {}
    for container in (*trees.items(spec, "containers"), *trees.items(spec, "initContainers")):
        resources = trees.members(container, "resources")
        limits, requests = trees.members(resources, "limits"), trees.members(resources, "requests")
        said = quota.compute_usage(requests, limits)
        for name in required:
            if name not in said:
                missing.setdefault(name, set()).add(container["name"])
    return "; ".join(f"{name} for: {','.join(sorted(missing[name]))}" for name in sorted(missing))


def _check_positive(usage: Mapping[str, str]) -> None:
    negative = sorted(name for name, amount in usage.items() if quantity.parse(amount) < 0)
    if negative:
        raise RefusedError(f"quota usage is negative for resource(s): {','.join(negative)}")


def _more(usage: Mapping[str, str], before: Mapping[str, str]) -> dict[str, str]:
    """Return the increase in usage since `before`."""
    found = {}
    for name, amount in usage.items():
        more = quantity.parse(amount) - quantity.parse(before.get(name, "0"))
        if more > 0:
            found[name] = quantity.format_like(more, amount)
    return found


def _charged(found: Json, more: Mapping[str, str], *, is_forced: bool) -> Json:
    """Add usage to a quota. Raises RefusedError if that exceeds a hard limit, unless forced."""
    hard, used = trees.members(found, "status.hard"), trees.members(found, "status.used")
    new = {name: quota.total((used.get(name, "0"), amount)) for name, amount in more.items()}
    exceeded = [name for name in more if quantity.parse(new[name]) > quantity.parse(hard[name])]
    if exceeded and not is_forced:
        said = ", ".join(
            f"{title}: {_listed(amounts, exceeded)}"
            for title, amounts in (("requested", more), ("used", used), ("limited", hard))
        )
        raise RefusedError(f"exceeded quota: {trees.name_of(found)}, {said}")
    status = {**trees.members(found, "status"), "used": {**used, **new}}
    return {**found, "status": status}


def _listed(amounts: Mapping[str, str], names: Iterable[str]) -> str:
    return ",".join(f"{name}={amounts[name]}" for name in sorted(names))
