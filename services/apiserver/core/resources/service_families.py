"""Defaults a Service's ipFamilyPolicy and ipFamilies from the cluster's IP families.

Source: Kubernetes pkg/registry/core/service/storage/alloc.go, initIPFamilies.
"""

from collections.abc import Sequence

from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks, ips
from ..rules.checks import Causes
from .service_rules import FAMILIES, is_headless, type_of, validate_cluster_ips

_POLICY_PATH = "spec.ipFamilyPolicy"
_DUAL_STACK_FIELDS = {
    "clusterIPs": ("cluster IP", "cluster IPs"),
    "ipFamilies": ("IP family", "IP families"),
}
"""The fields with a value for each IP family, and their singular and plural in error messages."""


def default_ip_families(service: Json, old: Json, cluster_families: Sequence[str]) -> Causes:
    """Default a Service's IP families in place, and yield errors for what the cluster lacks.

    `cluster_families` starts with the primary family. `old` is empty for a create.

    Differs: an update that changes no family setting passes, even if the cluster lacks one of the
    Service's families. Kubernetes allows that only if the request names `PreferDualStack`.
    """
    spec = trees.ensure(service, "spec")
    old_spec = trees.dict_at(old, "spec")
    if type_of(service) == "ExternalName":
        return
    names_prefer_dual_stack = spec.get("ipFamilyPolicy") == "PreferDualStack"
    if spec.get("ipFamilyPolicy") is None and "ipFamilyPolicy" in old_spec:
        spec["ipFamilyPolicy"] = old_spec["ipFamilyPolicy"]
    allows_any_family = _allows_any_family(service)
    keeps_settings = bool(old) and _family_settings(service) == _family_settings(old)
    # Kubernetes: `isMatchingPreferDualStackClusterIPFields`, which ignores the selector.
    if keeps_settings and (names_prefer_dual_stack or allows_any_family == _allows_any_family(old)):
        return
    default_policy = "RequireDualStack" if allows_any_family else "SingleStack"
    policy = spec.setdefault("ipFamilyPolicy", default_policy)
    causes = list(validate_cluster_ips(spec))
    if not causes:
        causes += _fit_to_policy(spec, old_spec)
        causes += _infer_families(spec, cluster_families)
    if causes:
        yield from causes
        return
    available = (*cluster_families, *FAMILIES) if allows_any_family else cluster_families
    if policy == "RequireDualStack" and len(available) == 1:
        detail = "this cluster is not configured for dual-stack services"
        yield checks.invalid(_POLICY_PATH, policy, detail)
    for path, family in trees.indexed(spec, "ipFamilies", base="spec."):
        if family not in available:
            yield checks.invalid(path, family, "not configured on this cluster")
    # The requested families come first, then the other available ones.
    families = [*dict.fromkeys((*trees.list_at(spec, "ipFamilies"), *available))]
    spec["ipFamilies"] = families[:1] if policy == "SingleStack" else families


def _allows_any_family(service: Json) -> bool:
    """Whether a Service has no addresses of the cluster, and so is not bound to its families."""
    return is_headless(service) and not trees.dict_at(service, "spec.selector")


def _family_settings(service: Json) -> list[object]:
    """Return the fields that decide a Service's IP families, apart from the selector."""
    spec = trees.dict_at(service, "spec")
    return [spec.get(key) for key in ("type", "ipFamilyPolicy", "clusterIP", *_DUAL_STACK_FIELDS)]


def _fit_to_policy(spec: Json, old_spec: Json) -> Causes:
    """Make clusterIPs and ipFamilies fit the policy, in place, or yield an error.

    Only a change to SingleStack releases the secondary cluster IP and IP family.
    """
    policy = spec["ipFamilyPolicy"]
    for key, (singular, plural) in _DUAL_STACK_FIELDS.items():
        values = trees.list_at(spec, key)
        old_values = trees.list_at(old_spec, key)
        if policy != "SingleStack":
            if 0 < len(values) < len(old_values):
                detail = f"must be 'SingleStack' to release the secondary {singular}"
                yield checks.invalid(_POLICY_PATH, policy, detail)
        elif values and values == old_values:  # unchanged by the client: drop any secondary one
            spec[key] = values[:1]
        elif len(values) > 1:
            detail = f"must be 'RequireDualStack' or 'PreferDualStack' when multiple {plural}"
            yield checks.invalid(_POLICY_PATH, policy, f"{detail} are specified")


def _infer_families(spec: Json, cluster_families: Sequence[str]) -> Causes:
    """Add the families of the requested cluster IPs to ipFamilies, if the cluster has them."""
    addresses = trees.list_at(spec, "clusterIPs")
    for index, family in enumerate(filter(None, map(ips.family, addresses))):
        families = trees.list_at(spec, "ipFamilies")
        if index < len(families):  # the spec already names a family for this address
            continue
        if family in cluster_families:
            spec["ipFamilies"] = [*families, family]
        else:
            detail = f"{family} is not configured on this cluster"
            yield checks.invalid(f"spec.clusterIPs[{index}]", addresses, detail)
