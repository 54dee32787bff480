"""Validation rules of older Kubernetes releases, which later ones have relaxed.

The release table lists the keys of RULES and UPDATE_RULES under `rules`. `writes.py` runs those
that apply to the emulated release, in addition to the regular validation.

Source: Kubernetes pkg/apis/*/validation, as of the releases that had each rule.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from pybernetes.machinery import names, quantity
from pybernetes.machinery.resource import Json

from .. import trees
from ..resources.container_lists import containers_with_paths
from ..resources.jobs import without_scheduling
from ..rules import checks
from ..rules.checks import Causes

Rule = Callable[[Json, str], Causes]
"""Checks a part of an object, given its path."""
UpdateRule = Callable[[Json, Json], Causes]
"""Checks the new object against the old one."""

_NEWER_QUOTA_SCOPE: Final = "VolumeAttributesClass"


def _validate_variable_names(spec: Json, path: str) -> Causes:
    for item_path, container in containers_with_paths(spec, path):
        for key, member in (("env", "name"), ("envFrom", "prefix")):
            for field, item in trees.indexed(container, key, f"{item_path}."):
                if name := item.get(member):
                    yield from checks.named(
                        f"{field}.{member}", name, names.legacy_env_var_name_errors
                    )


def _forbid_zero_sleep(spec: Json, path: str) -> Causes:
    grace_s = trees.int_at(spec, "terminationGracePeriodSeconds")
    detail = (
        f"must be greater than 0 and less than terminationGracePeriodSeconds ({grace_s})."
        " Enable AllowPodLifecycleSleepActionZeroValue feature gate for zero sleep."
    )
    for item_path, container in containers_with_paths(spec, path):
        for hook in ("lifecycle.postStart.sleep", "lifecycle.preStop.sleep"):
            if trees.at(container, f"{hook}.seconds") == 0:
                yield checks.invalid(f"{item_path}.{hook}", 0, detail)


def _validate_search_domains(config: Json, path: str) -> Causes:
    for field, domain in trees.indexed(config, "searches", f"{path}."):
        yield from checks.named(field, domain.removesuffix("."), names.dns1123_subdomain_errors)


def _validate_restart_policies(spec: Json, path: str) -> Causes:
    for item_path, container in trees.indexed(spec, "initContainers", f"{path}."):
        if (policy := container.get("restartPolicy", "Always")) != "Always":
            yield checks.not_supported(f"{item_path}.restartPolicy", policy, ("Always",))
    for item_path, container in trees.indexed(spec, "containers", f"{path}."):
        if "restartPolicy" in container:
            yield checks.forbidden(
                f"{item_path}.restartPolicy", "may not be set for non-init containers"
            )


def _forbid_restart_all_containers(spec: Json, path: str) -> Causes:
    for item_path, container in trees.indexed(spec, "initContainers", f"{path}."):
        if container.get("restartPolicy") == "Always" and container.get("restartPolicyRules"):
            text = "restartPolicyRules are not allowed for init containers with restart policy"
            yield checks.forbidden(f"{item_path}.restartPolicyRules", f"{text} Always")
    for item_path, container in containers_with_paths(spec, path):
        for field, rule in trees.indexed(container, "restartPolicyRules", f"{item_path}."):
            yield from checks.one_of(f"{field}.action", rule.get("action"), ("Restart",))


def _validate_spread_label_keys(constraint: Json, path: str) -> Causes:
    expressions = trees.list_at(constraint, "labelSelector.matchExpressions")
    selected_keys = {expression.get("key") for expression in expressions}
    selected_keys.update(trees.dict_at(constraint, "labelSelector.matchLabels"))
    for field, key in trees.indexed(constraint, "matchLabelKeys", f"{path}."):
        if key in selected_keys:
            yield checks.invalid(field, key, "exists in both matchLabelKeys and labelSelector")


def _dns1035_rule(key: str) -> Rule:
    """Return the rule that the name at `key` is an RFC 1035 label, which starts with a letter."""

    def rule(part: Json, path: str) -> Causes:
        if name := trees.text_at(part, key):
            yield from checks.named(f"{path}.{key}".lstrip("."), name, names.dns1035_label_errors)

    return rule


def _one_of_rule(key: str, *values: str) -> Rule:
    """Return the rule that the field `key` has one of these values."""
    return lambda part, path: iter(checks.one_of(f"{path}.{key}", part.get(key), values))


def _require_match_attribute(constraint: Json, path: str) -> Causes:
    if not constraint.keys() & {"matchAttribute", "distinctAttribute"}:
        yield checks.required(f"{path}.matchAttribute")


def _validate_quota_scopes(spec: Json, path: str) -> Causes:
    if _NEWER_QUOTA_SCOPE in trees.list_at(spec, "scopes"):
        yield checks.invalid(f"{path}.scopes", spec["scopes"], "unsupported scope")
    field = "scopeSelector.matchExpressions"
    if any(
        expression.get("scopeName") == _NEWER_QUOTA_SCOPE
        for expression in trees.list_at(spec, field)
    ):
        yield checks.invalid(f"{path}.{field}.scopeName", _NEWER_QUOTA_SCOPE, "unsupported scope")


def _pair_by_name(new: Json, old: Json, path: str) -> Iterator[tuple[str, Json, Json]]:
    """Yield the path and both versions of the list items that keep their name."""
    old_by_name = {item.get("name"): item for item in trees.list_at(old, path)}
    for field, item in trees.indexed(new, path):
        if item.get("name") in old_by_name:
            yield field, item, old_by_name[item.get("name")]


def _forbid_history_limit_change(new: Json, old: Json) -> Causes:
    if trees.at(new, "spec.revisionHistoryLimit") != trees.at(old, "spec.revisionHistoryLimit"):
        yield checks.forbidden(
            "spec",
            "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template',"
            " 'updateStrategy', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are"
            " forbidden",
        )


def _forbid_allocatable_change(new: Json, old: Json) -> Causes:
    for _, after, before in _pair_by_name(new, old, "spec.drivers"):
        if after.get("allocatable") != before.get("allocatable"):
            yield checks.invalid("spec.drivers", after, checks.IMMUTABLE)


def _forbid_smaller_storage_request(new: Json, old: Json) -> Causes:
    field = "spec.resources.requests.storage"
    after = quantity.parse(trees.text_at(new, field) or "0")
    before = quantity.parse(trees.text_at(old, field) or "0")
    if after < before:
        yield checks.forbidden(field, "field can not be less than previous value")


def _forbid_job_resources_change(new: Json, old: Json) -> Causes:
    """Allow only the scheduling directives of a Job's template to change, not its resources."""
    after = trees.dict_at(new, "spec.template")
    before = trees.dict_at(old, "spec.template")
    if without_scheduling(after) != without_scheduling(before):
        yield checks.invalid("spec.template", after, checks.IMMUTABLE)


def _validate_started_job_template(new: Json, old: Json) -> Causes:
    """Forbid any change of a Job's template, unless it is suspended and has never started."""
    if trees.text_at(old, "status.startTime") or not trees.at(old, "spec.suspend"):
        after = trees.dict_at(new, "spec.template")
        before = trees.dict_at(old, "spec.template")
        yield from checks.immutable("spec.template", after, before)
    elif trees.int_at(old, "status.active"):
        yield from _forbid_job_resources_change(new, old)


def _forbid_memory_limit_decrease(new: Json, old: Json) -> Causes:
    restart_policy = {"resourceName": "memory", "restartPolicy": "RestartContainer"}
    for key in ("initContainers", "containers"):
        for item_path, after, before in _pair_by_name(new, old, f"spec.{key}"):
            limit = trees.text_at(after, "resources.limits.memory")
            previous = trees.text_at(before, "resources.limits.memory")
            if not limit or restart_policy in trees.list_at(after, "resizePolicy"):
                continue
            if not previous or quantity.parse(limit) < quantity.parse(previous):
                verb = "decreased" if previous else "added"
                text = f"memory limits cannot be {verb} unless resizePolicy is RestartContainer"
                yield checks.forbidden(f"{item_path}.resources.limits[memory]", text)


def _forbid_init_container_resize(new: Json, old: Json) -> Causes:
    for _, after, before in _pair_by_name(new, old, "spec.initContainers"):
        is_resized = after.get("resources") != before.get("resources")
        if is_resized and after.get("restartPolicy") != "Always":
            text = "resources for non-sidecar init containers are immutable"
            yield checks.forbidden("spec", text)


RULES: Final[Mapping[str, tuple[str, Rule]]] = {
    "backend_name": ("networking.v1.IngressServiceBackend", _dns1035_rule("name")),
    "device_taint_effects": (
        "resource.v1.DeviceTaint",
        _one_of_rule("effect", "NoExecute", "NoSchedule"),
    ),
    "match_attribute": ("resource.v1.DeviceConstraint", _require_match_attribute),
    "quota_scopes": ("core.v1.ResourceQuotaSpec", _validate_quota_scopes),
    "restart_all_containers": ("core.v1.PodSpec", _forbid_restart_all_containers),
    "restart_policies": ("core.v1.PodSpec", _validate_restart_policies),
    "search_domains": ("core.v1.PodDNSConfig", _validate_search_domains),
    "service_name": ("core.v1.Service", _dns1035_rule("metadata.name")),
    "spread_label_keys": ("core.v1.TopologySpreadConstraint", _validate_spread_label_keys),
    "traffic_distribution": (
        "core.v1.ServiceSpec",
        _one_of_rule("trafficDistribution", "PreferClose"),
    ),
    "variable_names": ("core.v1.PodSpec", _validate_variable_names),
    "zero_sleep": ("core.v1.PodSpec", _forbid_zero_sleep),
}
"""Each rule, and the type that it checks."""

UPDATE_RULES: Final[Mapping[str, tuple[str, UpdateRule]]] = {
    "csi_node_drivers": ("csinodes", _forbid_allocatable_change),
    "init_container_resize": ("pods/resize", _forbid_init_container_resize),
    "job_resources": ("jobs", _forbid_job_resources_change),
    "memory_limit_decrease": ("pods/resize", _forbid_memory_limit_decrease),
    "revision_history_limit": ("statefulsets", _forbid_history_limit_change),
    "smaller_storage_request": ("persistentvolumeclaims", _forbid_smaller_storage_request),
    "started_job_template": ("jobs", _validate_started_job_template),
}
"""Each rule, and the resource whose updates it checks."""
