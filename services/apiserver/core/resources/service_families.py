"""Defaults a Service's ipFamilyPolicy and ipFamilies from the cluster's IP families.

Source: Kubernetes pkg/registry/core/service/storage/alloc.go, initIPFamilies.
"""

from collections.abc import Sequence

from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks, ips
from ..rules.checks import Causes
from .service_rules import FAMILIES, is_headless, type_of, validate_addresses

_POLICY = "spec.ipFamilyPolicy"
_LISTS = {"clusterIPs": ("cluster IP", "cluster IPs"), "ipFamilies": ("IP family", "IP families")}


def default(service: Json, old: Json, configured: Sequence[str]) -> Causes:
    """Default in place, and yield what the cluster cannot provide. `old` is empty for a create.

    An update that changes none of these fields passes, whatever the cluster's families are now.
    """
    spec = trees.ensure(service, "spec")
    before = trees.members(old, "spec")
    if type_of(service) == "ExternalName" or (old and _request(service) == _request(old)):
        return
    has_any_family = is_headless(service) and not spec.get("selector")
    usual = "RequireDualStack" if has_any_family else "SingleStack"
    policy = spec.setdefault("ipFamilyPolicy", usual)
    if causes := [*validate_addresses(spec)] or [
        *_apply_policy(spec, before),
        *_infer(spec, configured),
    ]:
        yield from causes
        return
    available = (*configured, *FAMILIES) if has_any_family else configured
    if policy == "RequireDualStack" and len(available) == 1:
        text = "this cluster is not configured for dual-stack services"
        yield checks.invalid(_POLICY, policy, text)
    for path, family in trees.indexed(spec, "ipFamilies", "spec."):
        if family not in available:
            yield checks.invalid(path, family, "not configured on this cluster")
    families = [*dict.fromkeys((*trees.items(spec, "ipFamilies"), *available))]
    spec["ipFamilies"] = families[:1] if policy == "SingleStack" else families


def _request(service: Json) -> tuple[object, ...]:
    spec = trees.members(service, "spec")
    values = map(spec.get, ("type", "ipFamilyPolicy", "clusterIP", *_LISTS))
    is_preferred = spec.get("ipFamilyPolicy") == "PreferDualStack"
    return (*values, is_preferred or not is_headless(service) or bool(spec.get("selector")))


def _apply_policy(spec: Json, before: Json) -> Causes:
    """SingleStack releases the secondary values, and nothing else does."""
    policy = spec["ipFamilyPolicy"]
    for key, (one, several) in _LISTS.items():
        values = trees.items(spec, key)
        old_values = trees.items(before, key)
        if policy != "SingleStack":
            if 0 < len(values) < len(old_values):
                text = f"must be 'SingleStack' to release the secondary {one}"
                yield checks.invalid(_POLICY, policy, text)
        elif values and values == old_values:
            spec[key] = values[:1]
        elif len(values) > 1:
            text = f"must be 'RequireDualStack' or 'PreferDualStack' when multiple {several}"
            yield checks.invalid(_POLICY, policy, f"{text} are specified")


def _infer(spec: Json, configured: Sequence[str]) -> Causes:
    """Add the families of the requested addresses."""
    addresses = trees.items(spec, "clusterIPs")
    for index, family in enumerate(filter(None, map(ips.family, addresses))):
        if index < len(families := trees.items(spec, "ipFamilies")):
            continue
        if family in configured:
            spec["ipFamilies"] = [*families, family]
        else:
            text = f"{family} is not configured on this cluster"
            yield checks.invalid(f"spec.clusterIPs[{index}]", addresses, text)
