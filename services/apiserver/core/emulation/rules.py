"""The `rules` of the release table: validation that later releases have relaxed.

Source: Kubernetes pkg/apis/*/validation, as of the releases that had each rule.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from pybernetes.machinery import names, quantity
from pybernetes.machinery.resource import Json

from .. import trees
from ..resources.jobs import without_scheduling
from ..resources.security import CONTAINER_LISTS
from ..rules import checks
from ..rules.checks import Causes

Rule = Callable[[Json, str], Causes]
"""Checks a part of an object, given its path."""
UpdateRule = Callable[[Json, Json], Causes]
"""Checks the new object against the old one."""

_SCOPE: Final = "VolumeAttributesClass"


def _containers(spec: Json, path: str, *lists: str) -> Iterator[tuple[str, Json]]:
    for key in lists or CONTAINER_LISTS:
        yield from trees.indexed(spec, key, f"{path}.")


def _variable_names(spec: Json, path: str) -> Causes:
    for at, container in _containers(spec, path):
        for key, member in (("env", "name"), ("envFrom", "prefix")):
            for field, item in trees.indexed(container, key, f"{at}."):
                if name := item.get(member):
                    yield from checks.named(f"{field}.{member}", name, names.legacy_env_var_name)


def _zero_sleep(spec: Json, path: str) -> Causes:
    grace_s = trees.count(spec, "terminationGracePeriodSeconds")
    detail = (
        f"must be greater than 0 and less than terminationGracePeriodSeconds ({grace_s})."
        " Enable AllowPodLifecycleSleepActionZeroValue feature gate for zero sleep."
    )
    for at, container in _containers(spec, path):
        for hook in ("lifecycle.postStart.sleep", "lifecycle.preStop.sleep"):
            if trees.at(container, f"{hook}.seconds") == 0:
                yield checks.invalid(f"{at}.{hook}", 0, detail)


def _search_domains(config: Json, path: str) -> Causes:
    for field, domain in trees.indexed(config, "searches", f"{path}."):
        yield from checks.named(field, domain.removesuffix("."), names.dns1123_subdomain)


def _restart_policies(spec: Json, path: str) -> Causes:
    for at, container in _containers(spec, path, "initContainers"):
        if (policy := container.get("restartPolicy", "Always")) != "Always":
            yield checks.not_supported(f"{at}.restartPolicy", policy, ("Always",))
    for at, container in _containers(spec, path, "containers"):
        if "restartPolicy" in container:
            yield checks.forbidden(f"{at}.restartPolicy", "may not be set for non-init containers")


def _restart_all_containers(spec: Json, path: str) -> Causes:
    for at, container in _containers(spec, path, "initContainers"):
        if container.get("restartPolicy") == "Always" and container.get("restartPolicyRules"):
            text = "restartPolicyRules are not allowed for init containers with restart policy"
            yield checks.forbidden(f"{at}.restartPolicyRules", f"{text} Always")
    for at, container in _containers(spec, path):
        for field, rule in trees.indexed(container, "restartPolicyRules", f"{at}."):
            yield from checks.one_of(f"{field}.action", rule.get("action"), ("Restart",))


def _spread_label_keys(constraint: Json, path: str) -> Causes:
    expressions = trees.items(constraint, "labelSelector.matchExpressions")
    selected = {each.get("key") for each in expressions}
    selected.update(trees.members(constraint, "labelSelector.matchLabels"))
    for field, key in trees.indexed(constraint, "matchLabelKeys", f"{path}."):
        if key in selected:
            yield checks.invalid(field, key, "exists in both matchLabelKeys and labelSelector")


def _name_at(key: str) -> Rule:
    def rule(part: Json, path: str) -> Causes:
        if name := trees.text(part, key):
            yield from checks.named(f"{path}.{key}".lstrip("."), name, names.dns1035_label)

    return rule


def _only(key: str, *values: str) -> Rule:
    return lambda part, path: iter(checks.one_of(f"{path}.{key}", part.get(key), values))


def _match_attribute(constraint: Json, path: str) -> Causes:
    if not constraint.keys() & {"matchAttribute", "distinctAttribute"}:
        yield checks.required(f"{path}.matchAttribute")


def _quota_scopes(spec: Json, path: str) -> Causes:
    if _SCOPE in trees.items(spec, "scopes"):
        yield checks.invalid(f"{path}.scopes", spec["scopes"], "unsupported scope")
    field = "scopeSelector.matchExpressions"
    if any(each.get("scopeName") == _SCOPE for each in trees.items(spec, field)):
        yield checks.invalid(f"{path}.{field}.scopeName", _SCOPE, "unsupported scope")


def _pairs(new: Json, old: Json, path: str) -> Iterator[tuple[str, Json, Json]]:
    """Yield the path and both versions of the list items that keep their name."""
    before = {item.get("name"): item for item in trees.items(old, path)}
    for field, item in trees.indexed(new, path):
        if item.get("name") in before:
            yield field, item, before[item.get("name")]


def _revision_history_limit(new: Json, old: Json) -> Causes:
    if trees.at(new, "spec.revisionHistoryLimit") != trees.at(old, "spec.revisionHistoryLimit"):
        yield checks.forbidden(
            "spec",
            "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template',"
            " 'updateStrategy', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are"
            " forbidden",
        )


def _csi_node_drivers(new: Json, old: Json) -> Causes:
    for _, after, before in _pairs(new, old, "spec.drivers"):
        if after.get("allocatable") != before.get("allocatable"):
            yield checks.invalid("spec.drivers", after, checks.IMMUTABLE)


def _smaller_storage_request(new: Json, old: Json) -> Causes:
    field = "spec.resources.requests.storage"
    after, before = (quantity.parse(trees.text(each, field) or "0") for each in (new, old))
    if after < before:
        yield checks.forbidden(field, "field can not be less than previous value")


def _job_resources(new: Json, old: Json) -> Causes:
    after, before = (trees.members(each, "spec.template") for each in (new, old))
    if without_scheduling(after) != without_scheduling(before):
        yield checks.invalid("spec.template", after, checks.IMMUTABLE)


def _started_job_template(new: Json, old: Json) -> Causes:
    if trees.text(old, "status.startTime") or not trees.at(old, "spec.suspend"):
        after, before = (trees.members(each, "spec.template") for each in (new, old))
        yield from checks.immutable("spec.template", after, before)
    elif trees.count(old, "status.active"):
        yield from _job_resources(new, old)


def _memory_limit_decrease(new: Json, old: Json) -> Causes:
    restarts = {"resourceName": "memory", "restartPolicy": "RestartContainer"}
    for key in ("initContainers", "containers"):
        for at, after, before in _pairs(new, old, f"spec.{key}"):
            limit, previous = (trees.text(it, "resources.limits.memory") for it in (after, before))
            if not limit or restarts in trees.items(after, "resizePolicy"):
                continue
            if not previous or quantity.parse(limit) < quantity.parse(previous):
                verb = "decreased" if previous else "added"
                text = f"memory limits cannot be {verb} unless resizePolicy is RestartContainer"
                yield checks.forbidden(f"{at}.resources.limits[memory]", text)


def _init_container_resize(new: Json, old: Json) -> Causes:
    for _, after, before in _pairs(new, old, "spec.initContainers"):
        is_resized = after.get("resources") != before.get("resources")
        if is_resized and after.get("restartPolicy") != "Always":
            text = "resources for non-sidecar init containers are immutable"
            yield checks.forbidden("spec", text)


RULES: Final[Mapping[str, tuple[str, Rule]]] = {
    "backend_name": ("networking.v1.IngressServiceBackend", _name_at("name")),
    "device_taint_effects": ("resource.v1.DeviceTaint", _only("effect", "NoExecute", "NoSchedule")),
    "match_attribute": ("resource.v1.DeviceConstraint", _match_attribute),
    "quota_scopes": ("core.v1.ResourceQuotaSpec", _quota_scopes),
    "restart_all_containers": ("core.v1.PodSpec", _restart_all_containers),
    "restart_policies": ("core.v1.PodSpec", _restart_policies),
    "search_domains": ("core.v1.PodDNSConfig", _search_domains),
    "service_name": ("core.v1.Service", _name_at("metadata.name")),
    "spread_label_keys": ("core.v1.TopologySpreadConstraint", _spread_label_keys),
    "traffic_distribution": ("core.v1.ServiceSpec", _only("trafficDistribution", "PreferClose")),
    "variable_names": ("core.v1.PodSpec", _variable_names),
    "zero_sleep": ("core.v1.PodSpec", _zero_sleep),
}
"""Each rule, and the type that it checks."""

UPDATE_RULES: Final[Mapping[str, tuple[str, UpdateRule]]] = {
    "csi_node_drivers": ("csinodes", _csi_node_drivers),
    "init_container_resize": ("pods/resize", _init_container_resize),
    "job_resources": ("jobs", _job_resources),
    "memory_limit_decrease": ("pods/resize", _memory_limit_decrease),
    "revision_history_limit": ("statefulsets", _revision_history_limit),
    "smaller_storage_request": ("persistentvolumeclaims", _smaller_storage_request),
    "started_job_template": ("jobs", _started_job_template),
}
"""Each rule, and the resource whose updates it checks."""
